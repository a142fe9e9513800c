//! `create configmap`, and the data sources it shares with secrets: literals, files and env files.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/kubectl/pkg/cmd/create/create_configmap.go`.

use crate::create::hash::HashedName;
use anyhow::{Context, bail};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clap::Args;
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// Sources of keys and values.
#[derive(Debug, Default, Args)]
pub(super) struct DataSources {
    /// A key and a literal value
    #[arg(long, value_name = "KEY=VALUE")]
    from_literal: Vec<String>,
    /// A file, with its name or KEY as the key; or a directory, with one key for each file
    #[arg(long, value_name = "[KEY=]FILE", value_delimiter = ',')]
    from_file: Vec<String>,
    /// A file of KEY=VALUE lines
    #[arg(long, value_name = "FILE", value_delimiter = ',')]
    from_env_file: Vec<PathBuf>,
}

impl DataSources {
    pub(super) fn read(&self) -> anyhow::Result<BTreeMap<String, Vec<u8>>> {
        let has_other_sources = !self.from_file.is_empty() || !self.from_literal.is_empty();
        if has_other_sources && !self.from_env_file.is_empty() {
            bail!("--from-env-file cannot be combined with --from-file or --from-literal");
        }

        let mut data = BTreeMap::new();
        for literal in &self.from_literal {
            let pair = literal.split_once('=').filter(|(key, _)| !key.is_empty());
            let (key, value) = pair.with_context(|| format!("--from-literal {literal:?}: expected KEY=VALUE"))?;
            add(&mut data, key, value.as_bytes().to_vec())?;
        }

        for source in &self.from_file {
            match source.split_once('=') {
                Some((key, path)) if !key.is_empty() && !path.is_empty() => {
                    add(&mut data, key, read_bytes(path.as_ref())?)?
                }
                Some(_) => bail!("--from-file {source:?}: expected [KEY=]FILE"),
                None => add_files(&mut data, source.as_ref())?,
            }
        }

        for path in &self.from_env_file {
            let text = std::fs::read_to_string(path).with_context(|| path.display().to_string())?;
            for (key, value) in parse_env_file(&text, |name| std::env::var(name).ok()) {
                add(&mut data, &key, value.into_bytes())?;
            }
        }

        Ok(data)
    }
}

pub(super) fn read_bytes(path: &Path) -> anyhow::Result<Vec<u8>> {
    std::fs::read(path).with_context(|| path.display().to_string())
}

/// Adds a file, or the files directly in a directory, keyed by file name.
pub(super) fn add_files(data: &mut BTreeMap<String, Vec<u8>>, path: &Path) -> anyhow::Result<()> {
    let name = |path: &Path| path.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
    if !path.is_dir() {
        return add(data, &name(path), read_bytes(path)?);
    }

    for entry in std::fs::read_dir(path).with_context(|| path.display().to_string())? {
        let file = entry.with_context(|| path.display().to_string())?.path();
        // As in kubectl, skip subdirectories and files whose name is not a valid key.
        if file.is_file() && is_valid_key(&name(&file)) {
            add(data, &name(&file), read_bytes(&file)?)?;
        }
    }

    Ok(())
}

fn is_valid_key(name: &str) -> bool {
    !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte))
}

pub(super) fn add(data: &mut BTreeMap<String, Vec<u8>>, key: &str, value: Vec<u8>) -> anyhow::Result<()> {
    if !is_valid_key(key) {
        bail!("{key:?} is not a valid key: use letters, digits, '-', '_' and '.'");
    }
    if data.insert(key.to_owned(), value).is_some() {
        bail!("cannot add key {key}: another key by that name already exists");
    }
    Ok(())
}

/// Parses one `KEY=VALUE` per line. A bare `KEY` takes its value from `getenv`.
fn parse_env_file(text: &str, getenv: impl Fn(&str) -> Option<String>) -> Vec<(String, String)> {
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    let lines = text.lines().map(str::trim_start).filter(|line| !line.is_empty() && !line.starts_with('#'));
    lines
        .filter_map(|line| match line.split_once('=') {
            Some((key, value)) => Some((key.to_owned(), value.to_owned())),
            None => Some((line.to_owned(), getenv(line)?)),
        })
        .collect()
}

/// `create configmap`.
#[derive(Debug, Args)]
pub(super) struct ConfigMap {
    #[command(flatten)]
    name: HashedName,
    #[command(flatten)]
    data: DataSources,
}

impl ConfigMap {
    pub(super) fn object(&self) -> anyhow::Result<Value> {
        let mut texts = Map::new();
        let mut binaries = Map::new();
        for (key, value) in self.data.read()? {
            match String::from_utf8(value) {
                Ok(text) => {
                    texts.insert(key, text.into());
                }
                Err(error) => {
                    binaries.insert(key, STANDARD.encode(error.as_bytes()).into());
                }
            }
        }

        let mut object = json!({"apiVersion": "v1", "kind": "ConfigMap"});
        for (field, map) in [("data", texts), ("binaryData", binaries)] {
            if !map.is_empty() {
                object[field] = map.into();
            }
        }

        Ok(self.name.set_on(object))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_env_files_like_kubectl() {
        let getenv = |name: &str| (name == "HOME").then(|| "/root".to_owned());
        let read = parse_env_file("# words\nA=b=c\n\n  B=\nHOME\nNONE\n", getenv);
        let pair = |key: &str, value: &str| (key.to_owned(), value.to_owned());
        assert_eq!(read, [pair("A", "b=c"), pair("B", ""), pair("HOME", "/root")]);
    }
}
