//! Reads the cluster file's `files`, and renders its `proxy` as two more.

use crate::remote::paths;
use anyhow::{Context, ensure};
use raftsman_config::{ClusterFile, HostFile, ProxyConfig, Role};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Component, Path, PathBuf};

const MAX_FILE_BYTES: u64 = 1 << 20;

/// A file to install on hosts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CarriedFile {
    pub path: PathBuf,
    pub mode: u32,
    pub content: String,
    pub roles: Vec<Role>,
}

impl CarriedFile {
    pub fn is_for(&self, roles: &[Role]) -> bool {
        self.roles.iter().any(|role| roles.contains(role))
    }
}

pub fn read(base: &Path, cluster: &ClusterFile) -> anyhow::Result<Vec<CarriedFile>> {
    let mut files: Vec<CarriedFile> = Vec::new();
    for (index, entry) in cluster.files.iter().enumerate() {
        let file = read_entry(base, cluster, entry).with_context(|| format!("files[{index}]"))?;
        ensure!(files.iter().all(|other| other.path != file.path), "files[{index}]: {:?} is used twice", file.path);

        files.push(file);
    }

    if let Some(proxy) = &cluster.proxy {
        files.extend(proxy_files(cluster, proxy)?);
    }

    Ok(files)
}

fn read_entry(base: &Path, cluster: &ClusterFile, entry: &HostFile) -> anyhow::Result<CarriedFile> {
    let path = &entry.path;
    let is_plain = super::check_dir("path", path).is_none()
        && !path.to_string_lossy().ends_with('/')
        && path.components().all(|part| part != Component::ParentDir);
    ensure!(is_plain, "path: {path:?} must be a file's absolute path, of letters, digits and any of \"/._-\"");
    ensure!(!is_reserved(cluster, path), "path: raftsman manages {path:?} itself; choose another");
    ensure!(!entry.roles.is_empty(), "roles: at least one of master, node is required");

    let source = base.join(&entry.source);
    let metadata = std::fs::metadata(&source).with_context(|| format!("source: {source:?}"))?;
    ensure!(metadata.is_file() && metadata.len() <= MAX_FILE_BYTES, "source: {source:?} must be a file of up to 1 MiB");

    let content = std::fs::read_to_string(&source).with_context(|| format!("source: {source:?}"))?;
    ensure!(!content.contains('\0'), "source: {source:?} must be UTF-8 text");

    let mode = 0o600 | (metadata.permissions().mode() & 0o100);
    Ok(CarriedFile { path: path.clone(), mode, content, roles: entry.roles.clone() })
}

fn is_reserved(cluster: &ClusterFile, path: &Path) -> bool {
    let in_config_dir = ["pki", paths::CONFIG, paths::DEPLOYED_SETTINGS, paths::DEPLOYED_UNIT];
    let fixed = [paths::BINARY, paths::UNIT, paths::ROUTES_UNIT, paths::PROXY_DROP_IN, paths::PROXY_ENVIRONMENT];

    path.starts_with(&cluster.data_dir)
        || in_config_dir.iter().any(|name| path.starts_with(cluster.config_dir.join(name)))
        || fixed.iter().any(|own| path.starts_with(own))
}

/// The variables have their own file, because every user can read a unit's `Environment`, and a URL may hold a password.
fn proxy_files(cluster: &ClusterFile, proxy: &ProxyConfig) -> anyhow::Result<[CarriedFile; 2]> {
    let is_word = |text: &String| text.chars().all(|character| character.is_ascii_graphic() && character != '\'');
    let url = &proxy.url;
    let is_url = url.parse::<http::Uri>().is_ok_and(|uri| matches!(uri.scheme_str(), Some("http" | "https")));
    ensure!(is_url && is_word(url), "proxy.url: must be a URL such as http://proxy.example.com:3128");
    ensure!(proxy.no_proxy.iter().all(is_word), "proxy.noProxy: an entry contains a space or a quote");

    let mut direct = vec![format!("localhost,127.0.0.1,::1,.svc,.{}", cluster.network.domain)];
    for ranges in [cluster.network.pod_cidr, cluster.network.service_cidr] {
        direct.extend(std::iter::once(ranges.first).chain(ranges.second).map(|range| range.to_string()));
    }
    direct.extend(proxy.no_proxy.iter().cloned());

    let variables = format!("HTTP_PROXY='{url}'\nHTTPS_PROXY='{url}'\nNO_PROXY='{}'\n", direct.join(","));
    let drop_in = format!("[Service]\nEnvironmentFile={}\n", paths::PROXY_ENVIRONMENT);
    let roles = vec![Role::Master, Role::Node];

    Ok([
        CarriedFile { path: paths::PROXY_ENVIRONMENT.into(), mode: 0o600, content: variables, roles: roles.clone() },
        CarriedFile { path: paths::PROXY_DROP_IN.into(), mode: 0o644, content: drop_in, roles },
    ])
}
