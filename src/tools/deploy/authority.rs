//! The CA that signs for new hosts and the administrator.

use crate::remote::{Remote, Script};
use anyhow::Context;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use raftsman_client::kubeconfig::admin_kubeconfig;
use raftsman_pki::{CaKeys, CertificateAuthority, HostProfile};
use std::collections::BTreeMap;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

/// A file of a PKI directory.
pub struct KeyFile {
    pub mode: u32,
    pub content: String,
}

/// The files of a CA, by name.
pub struct Authority(BTreeMap<String, KeyFile>);

impl Authority {
    pub fn from_dir(dir: &Path) -> anyhow::Result<Self> {
        CertificateAuthority::load(dir)?;
        read_files(dir).map(Self)
    }

    /// Reads a master's CA.
    pub async fn from_master(master: &dyn Remote, pki_dir: &Path) -> anyhow::Result<Self> {
        let mut script = Script::default();
        script.set_path("dir", pki_dir).code(
            r#"cd "$dir"; for file in ca.* sa.*; do [ ! -f "$file" ] || echo "$file $(base64 <"$file" | tr -d '\n')"; done"#,
        );

        let mut files = BTreeMap::new();
        for (name, encoded) in master.run(&script).await?.lines().filter_map(|line| line.split_once(' ')) {
            // The name becomes a local path.
            if Path::new(name).file_name().is_some_and(|base| base == name) {
                let content = String::from_utf8(STANDARD.decode(encoded)?)?;
                files.insert(name.to_owned(), KeyFile { mode: 0o600, content });
            }
        }

        Ok(Self(files))
    }

    fn load(&self) -> anyhow::Result<CertificateAuthority> {
        let dir = private_temp_dir()?;
        for (name, file) in &self.0 {
            std::fs::write(dir.path().join(name), &file.content)?;
        }
        Ok(CertificateAuthority::load(dir.path())?)
    }

    /// The PKI directory of a new host. Its certificate is dated after `revoked_until` (Unix milliseconds).
    pub fn host_files(&self, host: &HostProfile, revoked_until: i64) -> anyhow::Result<BTreeMap<String, KeyFile>> {
        let dir = private_temp_dir()?;
        self.load()?.issuing_after(revoked_until).write_host(dir.path(), host)?;
        read_files(dir.path())
    }

    /// The keys that sign the inventory.
    pub fn keys(&self) -> anyhow::Result<CaKeys> {
        Ok(self.load()?.keys().clone())
    }

    /// Brings the local copy of this CA up to date after a rotation.
    pub fn update_copy(&self, dir: &Path) -> anyhow::Result<()> {
        Ok(self.load()?.update_copy(dir)?)
    }

    /// An admin kubeconfig with a new certificate. `masters` are names and URLs.
    pub fn kubeconfig(&self, cluster: &str, vip: Option<&str>, masters: &[(String, String)]) -> anyhow::Result<String> {
        let ca = self.load()?.signing_with_newest();
        let admin = ca.issue_client("kubernetes-admin", &["system:masters"])?;
        Ok(serde_yaml::to_string(&admin_kubeconfig(cluster, vip, masters, ca.certificate(), &admin))?)
    }
}

fn private_temp_dir() -> anyhow::Result<tempfile::TempDir> {
    let dir = tempfile::Builder::new().permissions(std::fs::Permissions::from_mode(0o700)).tempdir();
    dir.context("failed to create a temporary directory")
}

fn read_files(dir: &Path) -> anyhow::Result<BTreeMap<String, KeyFile>> {
    let mut files = BTreeMap::new();
    for entry in std::fs::read_dir(dir).with_context(|| dir.display().to_string())? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if ["ca.", "sa.", "host."].iter().any(|prefix| name.starts_with(prefix)) {
            let content = std::fs::read_to_string(entry.path()).with_context(|| entry.path().display().to_string())?;
            files.insert(name, KeyFile { mode: entry.metadata()?.permissions().mode() & 0o777, content });
        }
    }
    Ok(files)
}
