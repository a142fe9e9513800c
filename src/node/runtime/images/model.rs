//! The parts of OCI image JSON that are read here (OCI image-spec: index, manifest, configuration).

use crate::images::layout::digest_hex;
use crate::interface::{ImageConfig, RuntimeError};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Descriptor {
    #[serde(default)]
    pub media_type: String,
    /// `sha256:…`.
    pub digest: String,
    #[serde(default)]
    pub size: u64,
    /// In an index, carries the image's names.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, String>,
    /// Set only in an index.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub platform: Option<Platform>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Platform {
    /// As in `GOARCH`.
    #[serde(default)]
    pub architecture: String,
    /// As in `GOOS`.
    #[serde(default)]
    pub os: String,
}

impl Platform {
    /// Whether containers for this platform can run on this host.
    pub(crate) fn matches_host(&self) -> bool {
        let architecture = match std::env::consts::ARCH {
            "x86_64" => "amd64",
            "aarch64" => "arm64",
            other => other,
        };
        self.os == "linux" && self.architecture == architecture
    }
}

impl Descriptor {
    /// Whether this index entry is for the host's platform. `None` if the index does not specify one; the image
    /// configuration then decides.
    pub(crate) fn matches_host(&self) -> Option<bool> {
        self.platform.as_ref().map(Platform::matches_host)
    }
}

impl Index {
    /// Entries that may be for the host's platform: explicit matches first, then those without a platform.
    pub(crate) fn candidates(&self) -> Vec<Descriptor> {
        let matching = |wanted| self.manifests.iter().filter(move |entry| entry.matches_host() == wanted);
        matching(Some(true)).chain(matching(None)).cloned().collect()
    }
}

/// An OCI index or Docker manifest list.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Index {
    #[serde(default)]
    pub manifests: Vec<Descriptor>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Manifest {
    /// Always 2.
    #[serde(default)]
    pub schema_version: u32,
    #[serde(default)]
    pub media_type: String,
    pub config: Descriptor,
    /// The layers, lowest first.
    pub layers: Vec<Descriptor>,
}

#[derive(Debug, Clone, Default, Deserialize)]
pub(crate) struct Config {
    #[serde(default)]
    pub config: Option<RunConfig>,
    pub rootfs: RootFs,
    #[serde(flatten)]
    pub platform: Platform,
}

/// The layers' digests when unpacked.
#[derive(Debug, Clone, Default, Deserialize)]
pub(crate) struct RootFs {
    /// SHA-256 of each uncompressed layer, lowest first.
    #[serde(default)]
    pub diff_ids: Vec<String>,
}

/// The `config` object.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(crate) struct RunConfig {
    user: Option<String>,
    env: Option<Vec<String>>,
    entrypoint: Option<Vec<String>>,
    cmd: Option<Vec<String>>,
    working_dir: Option<String>,
    stop_signal: Option<String>,
    volumes: Option<serde_json::Value>,
}

impl Config {
    /// Whether the image is for the host's platform or specifies none.
    pub(crate) fn matches_host(&self) -> bool {
        self.platform.architecture.is_empty() || self.platform.matches_host()
    }

    pub(crate) fn to_image_config(&self) -> ImageConfig {
        let run = self.config.clone().unwrap_or_default();
        ImageConfig {
            entrypoint: run.entrypoint.unwrap_or_default(),
            cmd: run.cmd.unwrap_or_default(),
            env: run.env.unwrap_or_default(),
            working_dir: run.working_dir.unwrap_or_default(),
            user: run.user.unwrap_or_default(),
            stop_signal: run.stop_signal.unwrap_or_default(),
            volumes: run.volumes.iter().filter_map(|set| set.as_object()).flat_map(|set| set.keys().cloned()).collect(),
        }
    }

    /// Chain IDs in hexadecimal (OCI image-spec, "Layer ChainID"). Each identifies a layer together with all layers
    /// below it.
    ///
    /// They are used as directory names, so a diff ID that is not a valid digest is an error.
    pub(crate) fn chain_ids(&self) -> Result<Vec<String>, RuntimeError> {
        let mut chain: Vec<String> = Vec::with_capacity(self.rootfs.diff_ids.len());
        for diff in &self.rootfs.diff_ids {
            let diff_hex = digest_hex(diff)?;
            let hex = match chain.last() {
                None => diff_hex.to_owned(),
                Some(parent) => crate::hex::sha256(format!("sha256:{parent} {diff}").as_bytes()),
            };
            chain.push(hex);
        }
        Ok(chain)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(ids: &[&str]) -> Config {
        let diff_ids = ids.iter().map(|id| (*id).to_owned()).collect();
        Config { rootfs: RootFs { diff_ids }, ..Config::default() }
    }

    #[test]
    fn chain_ids_depend_on_lower_layers() {
        let [a, b, c] = ["a", "b", "c"].map(|digit| format!("sha256:{}", digit.repeat(64)));
        let one = config(&[&a]).chain_ids().unwrap();
        assert_eq!(one, ["a".repeat(64)]);
        let two = config(&[&a, &b]).chain_ids().unwrap();
        assert_eq!(two[0], "a".repeat(64));
        assert_eq!(two[1], crate::hex::sha256(format!("{a} {b}").as_bytes()));
        assert_ne!(two[1], config(&[&c, &b]).chain_ids().unwrap()[1]);
    }

    #[test]
    fn index_entries_may_omit_platform() {
        let entry = |digest: &str, platform: Option<(&str, &str)>| Descriptor {
            digest: digest.to_owned(),
            platform: platform.map(|(os, architecture)| Platform { os: os.into(), architecture: architecture.into() }),
            ..Descriptor::default()
        };

        let arch = if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" };
        let entries = [("a", None), ("b", Some(("linux", "s390x"))), ("c", Some(("linux", arch))), ("d", None)];
        let index = Index { manifests: entries.map(|(digest, platform)| entry(digest, platform)).into() };
        let digests: Vec<String> = index.candidates().into_iter().map(|entry| entry.digest).collect();
        assert_eq!(digests, ["c", "a", "d"]);

        let config = |text: &str| serde_json::from_str::<Config>(text).unwrap();
        let text = format!(r#"{{"os":"linux","architecture":"{arch}","config":{{}},"rootfs":{{"diff_ids":[]}}}}"#);
        assert!(config(&text).matches_host());
        assert!(!config(&text.replace(arch, "s390x")).matches_host());
    }

    #[test]
    fn rejects_diff_ids_that_are_not_digests() {
        let good = format!("sha256:{}", "a".repeat(64));

        for bad in [
            "sha256:../../..",
            "sha256:/etc",
            "../../..",
            "",
            "sha256:",
            "sha256:aa",
            &format!("sha256:sha256:{}", "a".repeat(64)),
            &format!("sha512:{}", "a".repeat(64)),
            &"a".repeat(64),
            &format!("sha256:{}/", "a".repeat(63)),
            &format!("sha256:{}", "A".repeat(64)),
        ] {
            assert!(config(&[bad]).chain_ids().is_err(), "{bad}");
            assert!(config(&[&good, bad]).chain_ids().is_err(), "{bad} on top");
        }
    }
}
