//! `raftsman pki renew-admin`: replaces the administrator's certificate and key in a kubeconfig.

use super::renew::post;
use crate::masters::ClusterChoice;
use anyhow::{Context, bail, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clap::Args;
use kube::config::AuthInfo;
use raftsman_client::connect::Cluster;
use raftsman_client::kubeconfig::{Access, KubeconfigFiles};
use raftsman_pki::{CertificateAuthority, CertificateInfo, HostKey, RenewalResponse};
use raftsman_util::atomic_file::{self, Durability};
use secrecy::ExposeSecret as _;
use serde_json::json;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

/// The kubeconfig to renew, and the signer.
#[derive(Debug, Args)]
pub struct RenewAdminOptions {
    #[command(flatten)]
    choice: ClusterChoice,
    /// Sign with the CA in DIR instead of asking the cluster: raftsman-pki/ca, or a master's pki.dir. Needed once the
    /// certificate has expired
    #[arg(long, value_name = "DIR")]
    ca_dir: Option<PathBuf>,
}

/// The user's client certificate in PEM, if it is embedded or in a readable file.
pub(crate) fn client_certificate(user: &AuthInfo) -> Option<String> {
    match &user.client_certificate_data {
        Some(data) => String::from_utf8(STANDARD.decode(data).ok()?).ok(),
        None => std::fs::read_to_string(user.client_certificate.as_ref()?).ok(),
    }
}

pub(super) async fn run(options: &RenewAdminOptions) -> anyhow::Result<ExitCode> {
    let target = options.choice.target()?;
    let (files, access) = (KubeconfigFiles::find(target.kubeconfig.as_deref())?, Access::find(&target).await?);
    let user = &access.config.auth_info;
    let (Some(old_certificate), Some(old_key), Some(pem)) =
        (&user.client_certificate_data, &user.client_key_data, client_certificate(user))
    else {
        bail!(
            "kubeconfig {}: the user has no embedded client certificate; `kubectl config view --flatten` embeds files",
            files.names()
        );
    };
    let old = CertificateInfo::parse(&pem).with_context(|| format!("kubeconfig {}", files.names()))?;
    let name = &old.common_name;
    ensure!(
        old.organizations == ["system:masters"],
        "{name:?} is not an administrator; other users renew with a CertificateSigningRequest"
    );
    ensure!(user.impersonate.is_none(), "a certificate cannot be renewed while impersonating another user");
    let old_values = [old_certificate.as_str(), old_key.expose_secret()];
    let (path, text) = find_file(&files, old_values)?;

    let new = HostKey::generate(name)?;
    let certificate = match &options.ca_dir {
        Some(dir) => {
            let ca =
                CertificateAuthority::load(dir).context("--ca-dir needs a directory with ca.crt, ca.key and sa.key")?;
            ca.verify_issued(&pem).with_context(|| format!("{} holds the CA of another cluster", dir.display()))?;
            ca.sign_client(&new.request, name, &["system:masters"])?
        }
        None if old.not_after < jiff::Timestamp::now().as_second() => bail!(
            "the certificate has expired, so the cluster rejects it; add --ca-dir with raftsman-pki/ca or a master's pki.dir"
        ),
        None => {
            let body = json!({ "request": new.request });
            let response = post(&Cluster::from_access(&access)?, "/raftsman/v1/certificates/admin", &body).await?;
            serde_json::from_value::<RenewalResponse>(response)?.certificate
        }
    };
    let expiry = jiff::Timestamp::from_second(CertificateInfo::parse(&certificate)?.not_after)?;
    // Replacing the text keeps the file's comments and layout.
    let text =
        text.replace(old_values[0], &STANDARD.encode(certificate)).replace(old_values[1], &STANDARD.encode(new.key));
    replace_file(&path, &text).with_context(|| format!("failed to write {}", path.display()))?;
    raftsman_client::outln!("{}: certificate of {name:?} renewed until {}", path.display(), expiry.strftime("%F"));
    Ok(ExitCode::SUCCESS)
}

/// The first file that contains both values, and its text.
fn find_file(files: &KubeconfigFiles, values: [&str; 2]) -> anyhow::Result<(PathBuf, String)> {
    for path in &files.paths {
        let text =
            std::fs::read_to_string(path).with_context(|| format!("failed to read {} as UTF-8", path.display()))?;
        if values.iter().all(|value| !value.is_empty() && text.contains(value)) {
            return Ok((path.clone(), text));
        }
    }
    bail!("kubeconfig {}: client-certificate-data and client-key-data must each be on one line", files.names())
}

/// Keeps the file's mode and owner, and a symbolic link to it.
fn replace_file(path: &Path, text: &str) -> std::io::Result<()> {
    let path = path.canonicalize()?;
    let before = path.metadata()?;
    atomic_file::write(&path, text.as_bytes(), before.mode() & 0o777, Durability::Durable)?;
    // Fails only for a user who is not root and then owns the file.
    let _ = std::os::unix::fs::chown(&path, Some(before.uid()), Some(before.gid()));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftsman_client::kubeconfig::{Target, admin_kubeconfig};

    #[tokio::test]
    async fn renews_in_place_with_the_clusters_own_ca_only() {
        let dir = tempfile::tempdir().unwrap();
        let path = |name: &str| dir.path().join(name);
        let ca = CertificateAuthority::load_or_generate(&path("own"), "c").unwrap();
        CertificateAuthority::load_or_generate(&path("other"), "c").unwrap();
        let admin = ca.issue_client("jane", &["system:masters"]).unwrap();
        let config = admin_kubeconfig("c", Some("https://127.0.0.1:1"), &[], ca.certificate(), &admin);
        let before = format!("# production\n{}", serde_yaml::to_string(&config).unwrap()).replace('\n', "\r\n");
        std::fs::write(path("config"), &before).unwrap();
        std::os::unix::fs::symlink(path("config"), path("link")).unwrap();
        let target = Target { kubeconfig: Some(path("link")), ..Target::default() };
        let options = |ca: &str| RenewAdminOptions { choice: target.clone().into(), ca_dir: Some(path(ca)) };
        let text = || std::fs::read_to_string(path("config")).unwrap();

        assert!(run(&options("other")).await.unwrap_err().to_string().contains("another cluster"));
        assert_eq!(text(), before);
        run(&options("own")).await.unwrap();
        assert!(text().starts_with("# production\r\n") && path("link").is_symlink());
        let access = Access::find(&target).await.unwrap();
        let renewed = client_certificate(&access.config.auth_info).unwrap();
        assert!(renewed != admin.certificate && !text().contains(&STANDARD.encode(&admin.key)));
        assert_eq!(ca.verify_issued(&renewed).unwrap().common_name, "jane");
        Cluster::from_access(&access).expect("the key matches the certificate");
    }
}
