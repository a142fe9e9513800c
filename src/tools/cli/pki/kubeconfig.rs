//! Changes values in the kubeconfig in use. Replacing the text keeps the file's comments and layout.

use anyhow::{Context, bail};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use raftsman_client::kubeconfig::{Access, KubeconfigFiles, Target};
use raftsman_pki::CaBundle;
use raftsman_util::atomic_file::{self, Durability};
use raftsman_util::tls::parse_certificates;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

/// Brings the CA certificates of the selected cluster up to date.
pub(super) async fn update_trust(target: &Target, bundle: &CaBundle) -> anyhow::Result<()> {
    let roots = Access::find(target).await?.config.root_cert.unwrap_or_default();
    let trusted: String = roots.iter().map(|der| pem::encode(&pem::Pem::new("CERTIFICATE", der.as_slice()))).collect();
    let Some(updated) = bundle.update_client(&trusted)? else { return Ok(()) };

    let files = KubeconfigFiles::find(target.kubeconfig.as_deref())?;
    let is_selected = |data: &String| {
        let all = STANDARD.decode(data).ok().and_then(|pem| parse_certificates(&pem).ok());
        all.is_some_and(|all| all.iter().map(|der| der.to_vec()).eq(roots.iter().cloned()))
    };
    let clusters = files.read()?.clusters.into_iter();
    let Some(old) = clusters.filter_map(|entry| entry.cluster?.certificate_authority_data).find(is_selected) else {
        bail!(
            "kubeconfig {}: the CA is not embedded; replace its file with a master's ca.crt, or embed it with `kubectl \
             config view --flatten`",
            files.names()
        );
    };

    let (path, text) = find_file(&files, &[&old], "certificate-authority-data")?;
    replace_file(&path, &text.replace(&old, &STANDARD.encode(updated)))?;
    raftsman_client::outln!("{}: CA certificates updated", path.display());

    Ok(())
}

/// The first file that contains all values of these fields, and its text.
pub(super) fn find_file(files: &KubeconfigFiles, values: &[&str], fields: &str) -> anyhow::Result<(PathBuf, String)> {
    for path in &files.paths {
        let text =
            std::fs::read_to_string(path).with_context(|| format!("failed to read {} as UTF-8", path.display()))?;
        if values.iter().all(|value| !value.is_empty() && text.contains(value)) {
            return Ok((path.clone(), text));
        }
    }
    bail!("kubeconfig {}: {fields} must be on one line", files.names())
}

/// Keeps the file's mode and owner, and a symbolic link to it.
pub(super) fn replace_file(path: &Path, text: &str) -> anyhow::Result<()> {
    let replace = || -> std::io::Result<()> {
        let path = path.canonicalize()?;
        let before = path.metadata()?;
        atomic_file::write(&path, text.as_bytes(), before.mode() & 0o777, Durability::Durable)?;
        // Fails only for a user who is not root and then owns the file.
        let _ = std::os::unix::fs::chown(&path, Some(before.uid()), Some(before.gid()));
        Ok(())
    };
    replace().with_context(|| format!("failed to write {}", path.display()))
}
