//! `create secret`: generic, TLS and docker-registry secrets.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/kubectl/pkg/cmd/create/create_secret.go`.

use crate::create::data::{DataSources, add, add_files, read_bytes};
use crate::create::hash::{HashedName, escape_like_go};
use anyhow::{Context, bail};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clap::{Args, Subcommand};
use serde::Serialize;
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;
use std::path::PathBuf;

/// Data key of the registry credentials.
const DOCKER_CONFIG_KEY: &str = ".dockerconfigjson";

/// `create secret`.
#[derive(Debug, Subcommand)]
pub(super) enum Secret {
    /// Create a secret from literal values and files
    Generic {
        #[command(flatten)]
        name: HashedName,
        /// Type of the secret [default: Opaque]
        #[arg(long, value_name = "TYPE")]
        r#type: Option<String>,
        #[command(flatten)]
        data: DataSources,
    },
    /// Create a TLS secret from a certificate and its key
    Tls {
        #[command(flatten)]
        name: HashedName,
        /// Path to the certificate
        #[arg(long, value_name = "FILE")]
        cert: PathBuf,
        /// Path to the private key
        #[arg(long, value_name = "FILE")]
        key: PathBuf,
    },
    /// Create a secret with credentials for an image registry
    #[command(name = "docker-registry")]
    Registry {
        #[command(flatten)]
        name: HashedName,
        #[command(flatten)]
        login: RegistryLogin,
    },
}

/// Credentials for an image registry.
#[derive(Debug, Args)]
pub(super) struct RegistryLogin {
    /// Registry server
    #[arg(long, default_value = "https://index.docker.io/v1/", value_name = "SERVER")]
    docker_server: String,
    /// Username for the registry
    #[arg(long, value_name = "NAME", required_unless_present = "from_file")]
    docker_username: Option<String>,
    /// Password for the registry
    #[arg(long, value_name = "PASSWORD", required_unless_present = "from_file")]
    docker_password: Option<String>,
    /// Email address for the registry
    #[arg(long, value_name = "ADDRESS")]
    docker_email: Option<String>,
    /// Read the credentials from a Docker config file instead, such as ~/.docker/config.json
    #[arg(long, value_name = "[KEY=]FILE", value_delimiter = ',', conflicts_with_all = ["docker_username", "docker_password"])]
    from_file: Vec<String>,
}

/// One registry in a Docker config file, with the fields in Docker's order.
#[derive(Serialize)]
struct DockerConfigEntry<'a> {
    username: &'a str,
    password: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    email: Option<&'a str>,
    auth: String,
}

impl RegistryLogin {
    fn read(&self) -> anyhow::Result<BTreeMap<String, Vec<u8>>> {
        let mut data = BTreeMap::new();
        for source in &self.from_file {
            match source.split_once('=') {
                Some((key, path)) if !key.is_empty() && !path.is_empty() => {
                    add(&mut data, key, read_bytes(path.as_ref())?)?
                }
                Some(_) => bail!("--from-file {source:?}: expected [KEY=]FILE"),
                None if PathBuf::from(source).is_dir() => add_files(&mut data, source.as_ref())?,
                None => add(&mut data, DOCKER_CONFIG_KEY, read_bytes(source.as_ref())?)?,
            }
        }

        if let (Some(username), Some(password)) = (&self.docker_username, &self.docker_password) {
            let auth = STANDARD.encode(format!("{username}:{password}"));
            let entry = DockerConfigEntry { username, password, email: self.docker_email.as_deref(), auth };
            let text = serde_json::to_string(&entry).context("failed to serialize the registry credentials")?;
            let text = format!("{{\"auths\":{{{}:{text}}}}}", json!(self.docker_server));
            add(&mut data, DOCKER_CONFIG_KEY, escape_like_go(&text).into_bytes())?;
        }

        Ok(data)
    }
}

impl Secret {
    pub(super) fn object(&self) -> anyhow::Result<Value> {
        let (name, kind, data) = match self {
            Self::Generic { name, r#type, data } => (name, r#type.as_deref(), data.read()?),
            Self::Tls { name, cert, key } => {
                let data = [("tls.crt".to_owned(), read_bytes(cert)?), ("tls.key".to_owned(), read_bytes(key)?)];
                (name, Some("kubernetes.io/tls"), data.into())
            }
            Self::Registry { name, login } => (name, Some("kubernetes.io/dockerconfigjson"), login.read()?),
        };

        let mut object = json!({"apiVersion": "v1", "kind": "Secret"});
        if let Some(kind) = kind {
            object["type"] = kind.into();
        }
        if !data.is_empty() {
            let data: Map<String, Value> =
                data.iter().map(|(key, value)| (key.clone(), STANDARD.encode(value).into())).collect();
            object["data"] = data.into();
        }

        Ok(name.set_on(object))
    }
}
