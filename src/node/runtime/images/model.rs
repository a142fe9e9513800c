//! The parts of OCI image JSON that are read here (OCI image-spec: index, manifest, configuration).

use crate::images::layout::digest_hex;
use crate::interface::{ImageConfig, RuntimeError};
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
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
    /// The generation of processors, such as `v3`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub variant: String,
}

/// How well a build suits this host, best first.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Fit {
    /// Every processor of the architecture runs it.
    Baseline,
    /// The index does not say; the image's configuration decides.
    Unspecified,
    /// A 32-bit build, to which containerd falls back too.
    Narrow,
    /// A build for newer processors, which this one may not be. The oldest variant sorts first.
    Variant(String),
}

impl Platform {
    /// `None` if containers for this platform cannot run on `host`, a value of [`std::env::consts::ARCH`]. The aliases are those of
    /// containerd's `platforms.Normalize`.
    fn fit(&self, host: &str) -> Option<Fit> {
        if !self.os.is_empty() && !self.os.eq_ignore_ascii_case("linux") {
            return None;
        }

        let architecture = self.architecture.to_ascii_lowercase();
        let variant = self.variant.to_ascii_lowercase();
        let baseline: &[&str] = match (host, architecture.as_str()) {
            ("x86_64", "amd64" | "x86_64" | "x86-64") => &["", "v1"],
            ("aarch64", "arm64" | "aarch64") => &["", "8", "v8", "v8.0"],
            ("x86_64", "386" | "i386") => return Some(Fit::Narrow),
            _ if host == architecture => &[""],
            _ => return None,
        };

        Some(if baseline.contains(&variant.as_str()) { Fit::Baseline } else { Fit::Variant(variant) })
    }

    /// Whether containers for this platform can run on this host.
    pub(crate) fn matches_host(&self) -> bool {
        self.fit(std::env::consts::ARCH).is_some()
    }
}

impl Descriptor {
    fn fit(&self, host: &str) -> Option<Fit> {
        self.platform.as_ref().map_or(Some(Fit::Unspecified), |platform| platform.fit(host))
    }

    /// Whether this index entry is for the host's platform. `None` if the index does not specify one; the image
    /// configuration then decides.
    pub(crate) fn matches_host(&self) -> Option<bool> {
        self.platform.as_ref().map(Platform::matches_host)
    }
}

impl Index {
    /// Entries that may be for the host's platform, best first.
    pub(crate) fn candidates(&self) -> Vec<Descriptor> {
        self.candidates_for(std::env::consts::ARCH)
    }

    /// Like [`Self::candidates`], but best last. Entries that fit equally well keep their order.
    pub(crate) fn candidates_worst_first(&self) -> Vec<Descriptor> {
        let mut entries = self.candidates();
        entries.sort_by_cached_key(|entry| Reverse(entry.fit(std::env::consts::ARCH)));
        entries
    }

    fn candidates_for(&self, host: &str) -> Vec<Descriptor> {
        let fit = |entry: &Descriptor| entry.fit(host);

        let mut entries: Vec<Descriptor> =
            self.manifests.iter().filter(|entry| fit(entry).is_some()).cloned().collect();
        entries.sort_by_cached_key(fit);
        entries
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
    #[serde(default)]
    architecture: String,
    #[serde(default)]
    os: String,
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
        let platform =
            Platform { architecture: self.architecture.clone(), os: self.os.clone(), variant: String::new() };

        self.architecture.is_empty() || platform.matches_host()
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
            platform: platform.map(|(os, architecture)| Platform {
                os: os.into(),
                architecture: architecture.into(),
                ..Platform::default()
            }),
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
    fn plain_build_is_preferred_whatever_the_order() {
        let entry = |platform: &str| {
            let (architecture, variant) = platform.split_once('/').unwrap_or((platform, ""));
            let fields = Platform { architecture: architecture.into(), os: "linux".into(), variant: variant.into() };
            Descriptor { digest: platform.to_owned(), platform: Some(fields), ..Descriptor::default() }
        };
        let platforms = ["amd64/v9", "arm64/v9", "amd64/v2", "386", "X86_64", "arm64/v8", "s390x"];
        let index = Index { manifests: platforms.map(entry).into() };
        let order = |host| index.candidates_for(host).into_iter().map(|entry| entry.digest).collect::<Vec<_>>();

        assert_eq!(order("x86_64"), ["X86_64", "386", "amd64/v2", "amd64/v9"]);
        assert_eq!(order("aarch64"), ["arm64/v8", "arm64/v9"]);
    }

    #[test]
    fn keys_of_a_configuration_may_have_any_case() {
        let json = br#"{"Architecture": "s390x", "Config": {"user": "1000"}, "config": {"Env": null}, 
            "RootFS": {"diff_ids": null}}"#;
        let config: Config = crate::images::layout::parse(json, "config").unwrap();

        assert_eq!(config.to_image_config().user, "1000");
        assert!(!config.matches_host());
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
