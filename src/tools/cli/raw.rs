//! `--raw`: sends a request to a path and prints the response verbatim.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/kubectl/pkg/rawhttp/raw.go`.

use crate::manifest::ManifestSources;
use anyhow::{Context, bail};
use http::{Method, Request};
use raftsman_client::connect::Cluster;
use raftsman_client::kubeconfig::Target;
use std::io::{Read as _, Write as _};
use std::path::Path;
use std::process::ExitCode;

/// Sends the `-f` file, if any, as the body, and prints the response.
///
/// # Errors
///
/// Fails if the path is invalid, the file cannot be read, or the server rejects the request.
pub async fn send(target: &Target, method: Method, path: &str, sources: &ManifestSources) -> anyhow::Result<ExitCode> {
    if !path.starts_with('/') {
        bail!("--raw {path}: the path must begin with a slash, such as /api/v1/nodes");
    }

    let body = match &sources.files[..] {
        [] => Vec::new(),
        [file] => read(file)?,
        _ => bail!("--raw accepts only one -f, whose content is sent verbatim"),
    };
    let request = Request::builder().method(method).uri(path).body(body).with_context(|| format!("--raw {path}"))?;

    let cluster = Cluster::open(target).await?;
    let response = cluster.send(request).await?.into_body().collect_bytes().await.with_context(|| path.to_owned())?;

    let mut out = std::io::stdout().lock();
    if let Err(error) = out.write_all(&response).and_then(|()| out.flush()) {
        raftsman_client::output::exit_on_write_error(&error);
    }

    Ok(ExitCode::SUCCESS)
}

fn read(file: &Path) -> anyhow::Result<Vec<u8>> {
    if file.as_os_str() != "-" {
        return std::fs::read(file).with_context(|| format!("-f {}", file.display()));
    }
    let mut body = Vec::new();
    std::io::stdin().read_to_end(&mut body).context("standard input")?;
    Ok(body)
}
