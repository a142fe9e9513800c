//! `raftsman pki renew-admin`: replaces the administrator's certificate and key in a kubeconfig, and updates its CA
//! certificates.

use super::ca::{BUNDLE_PATH, CaResponse};
use super::kubeconfig::{find_file, replace_file, update_trust};
use super::renew::post;
use crate::masters::ClusterChoice;
use anyhow::{Context, bail, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clap::Args;
use kube::config::AuthInfo;
use raftsman_client::connect::Cluster;
use raftsman_client::kubeconfig::{Access, KubeconfigFiles, Target};
use raftsman_pki::{CaBundle, CertificateAuthority, CertificateInfo, HostKey, RenewalResponse};
use secrecy::ExposeSecret as _;
use serde_json::json;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

/// The kubeconfig to renew, and the signer.
#[derive(Debug, Args)]
pub struct RenewAdminOptions {
    #[command(flatten)]
    choice: ClusterChoice,
    /// Sign with the CA in DIR instead of asking the cluster: raftsman-pki/ca, or a master's pki.dir. Needed once the
    /// certificate has expired, or its CA was retired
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
    renew(&options.choice.target()?, options.ca_dir.as_deref()).await.map(|()| ExitCode::SUCCESS)
}

pub(super) async fn renew(target: &Target, ca_dir: Option<&Path>) -> anyhow::Result<()> {
    let files = KubeconfigFiles::find(target.kubeconfig.as_deref())?;
    let access = Access::find(target).await?;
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
    let (path, text) = find_file(&files, &old_values, "each of client-certificate-data and client-key-data")?;

    let new = HostKey::generate(name)?;
    let (certificate, bundle) = match ca_dir {
        Some(dir) => {
            let ca =
                CertificateAuthority::load(dir).context("--ca-dir needs a directory with ca.crt, ca.key and sa.key")?;
            let bundle = ca.bundle().clone();

            // A retired CA's certificates can no longer be verified, and are recognized by its name.
            if bundle.has_retired(old.issuer_generation) && old.issuer_name == bundle.signer().info.common_name {
                let copy = PathBuf::from(format!("{}.old", path.display()));
                raftsman_pki::write_private(&copy, &text)?;
                eprintln!(
                    "Warning: the kubeconfig's CA was retired, so {} may belong to another cluster of the same name. The \
                     previous kubeconfig is in {}.",
                    dir.display(),
                    copy.display()
                );
            } else {
                let other = || format!("{} holds the CA of another cluster, or predates a rotation", dir.display());
                ca.verify_issued(&pem).with_context(other)?;
            }

            (ca.signing_with_newest().sign_client(&new.request, name, &["system:masters"])?, bundle)
        }
        None if old.not_after < jiff::Timestamp::now().as_second() => bail!(
            "the certificate has expired, so the cluster rejects it; add --ca-dir with raftsman-pki/ca or a master's pki.dir"
        ),
        None => {
            let cluster = Cluster::from_access(&access)?;
            let body = json!({ "request": new.request });
            let response = post(&cluster, "/raftsman/v1/certificates/admin", &body).await?;

            let CaResponse { bundle, .. } = serde_json::from_value(cluster.read(BUNDLE_PATH).await?)?;
            let bundle = CaBundle::parse(&bundle)?;

            (serde_json::from_value::<RenewalResponse>(response)?.certificate, bundle)
        }
    };

    let expiry = jiff::Timestamp::from_second(CertificateInfo::parse(&certificate)?.not_after)?;
    let text =
        text.replace(old_values[0], &STANDARD.encode(certificate)).replace(old_values[1], &STANDARD.encode(new.key));
    replace_file(&path, &text)?;
    raftsman_client::outln!("{}: certificate of {name:?} renewed until {}", path.display(), expiry.strftime("%F"));

    update_trust(target, &bundle).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftsman_client::kubeconfig::admin_kubeconfig;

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
        assert_eq!(run(&options("own")).await.unwrap(), ExitCode::SUCCESS);
        assert!(text().starts_with("# production\r\n") && path("link").is_symlink());
        let access = Access::find(&target).await.unwrap();
        let renewed = client_certificate(&access.config.auth_info).unwrap();
        assert!(renewed != admin.certificate && !text().contains(&STANDARD.encode(&admin.key)));
        assert_eq!(ca.verify_issued(&renewed).unwrap().common_name, "jane");
        Cluster::from_access(&access).expect("the key matches the certificate");

        let (second, keys) = raftsman_pki::generate_ca("raftsman-ca:c", 2).unwrap();
        keys.write(&path("own")).unwrap();
        std::fs::write(path("own/ca.crt"), second.to_string()).unwrap();
        assert_eq!(run(&options("own")).await.unwrap(), ExitCode::SUCCESS);
        let renewed = client_certificate(&Access::find(&target).await.unwrap().config.auth_info).unwrap();
        assert!(std::fs::read_to_string(path("link.old")).unwrap().contains(&STANDARD.encode(ca.certificate())));
        assert!(second.has_issued(&renewed) && text().contains(&STANDARD.encode(second.to_string())));
    }
}
