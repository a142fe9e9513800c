//! The local directory with a cluster's CA and admin kubeconfig, laid out as by `raftsman pki init`.

use anyhow::{Context, ensure};
use raftsman_pki::CertificateAuthority;
use std::path::{Path, PathBuf};

/// In the CA's directory.
const USED_MARKER: &str = "deployed";

/// The contents of the state directory. Empty for a user who did not create the cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LocalState {
    pub cluster_id: Option<String>,
    /// PEM.
    pub ca_certificate: Option<String>,
    /// A cluster with this CA and ID has run.
    pub is_used: bool,
}

pub struct StateDir(pub PathBuf);

impl StateDir {
    pub fn ca_dir(&self) -> PathBuf {
        self.0.join("ca")
    }

    pub fn kubeconfig(&self) -> PathBuf {
        self.0.join("admin.kubeconfig")
    }

    /// Fails if the directory belongs to a cluster of another name: two clusters must not share a CA.
    pub fn read(&self, cluster: &str) -> anyhow::Result<LocalState> {
        let ca_certificate = read_optional(&self.ca_dir().join("ca.crt"))?;
        let kubeconfig = read_optional(&self.kubeconfig())?;
        let owner = kubeconfig.as_deref().and_then(first_cluster).or_else(|| ca_cluster(ca_certificate.as_deref()?));
        if let Some(owner) = owner {
            let dir = self.0.display();
            ensure!(owner == cluster, "{dir} belongs to cluster {owner:?}; choose another directory with --out");
        }
        let cluster_id = read_optional(&self.ca_dir().join("cluster-id"))?.map(|id| id.trim().to_owned());
        Ok(LocalState { cluster_id, ca_certificate, is_used: self.ca_dir().join(USED_MARKER).exists() })
    }

    /// Records that the cluster has run, if this directory has its CA.
    pub fn mark_used(&self) -> anyhow::Result<()> {
        if self.ca_dir().is_dir() {
            raftsman_pki::write_public(&self.ca_dir().join(USED_MARKER), "")?;
        }
        Ok(())
    }

    /// Records the ID, and generates a CA unless there is one.
    pub fn create_ca(&self, cluster: &str, cluster_id: &str) -> anyhow::Result<()> {
        raftsman_pki::write_public(&self.ca_dir().join("cluster-id"), &format!("{cluster_id}\n"))?;
        CertificateAuthority::load_or_generate(&self.ca_dir(), cluster)?;
        Ok(())
    }
}

fn read_optional(path: &Path) -> anyhow::Result<Option<String>> {
    match std::fs::read_to_string(path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        content => content.map(Some).with_context(|| path.display().to_string()),
    }
}

fn first_cluster(kubeconfig: &str) -> Option<String> {
    let kubeconfig: serde_json::Value = serde_yaml::from_str(kubeconfig).ok()?;
    kubeconfig["clusters"][0]["name"].as_str().map(str::to_owned)
}

fn ca_cluster(certificate: &str) -> Option<String> {
    let (_, pem) = x509_parser::pem::parse_x509_pem(certificate.as_bytes()).ok()?;
    let certificate = pem.parse_x509().ok()?;
    let name = certificate.subject().iter_common_name().next()?.as_str().ok()?;
    name.strip_prefix("raftsman-ca:").map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_its_ca_and_serves_one_cluster() {
        let dir = tempfile::tempdir().unwrap();
        let state = StateDir(dir.path().join("pki"));
        assert_eq!(state.read("prod").unwrap(), LocalState::default());
        state.create_ca("prod", "c-1").unwrap();
        let first = state.read("prod").unwrap();
        state.create_ca("prod", "c-1").unwrap();
        assert!(first.ca_certificate.is_some() && first == state.read("prod").unwrap());
        assert!(state.read("test").unwrap_err().to_string().contains("belongs to cluster \"prod\""));
    }
}
