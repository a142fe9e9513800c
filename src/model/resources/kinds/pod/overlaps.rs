//! Warnings for overlapping file paths within a volume, in upstream's wording.
//!
//! Mirrors Kubernetes' `pkg/api/pod/warnings.go`.

use raftsman_apimachinery::value::At;
use serde_json::Value;

/// A file of a volume. `source` is set only in projected volumes, which have several.
#[derive(Clone, PartialEq)]
struct File {
    path: String,
    source: String,
}

impl File {
    fn display(&self) -> String {
        if self.source.is_empty() { format!("{:?}", self.path) } else { format!("{:?} ({})", self.path, self.source) }
    }

    /// Whether the paths are equal or one is a parent directory of the other.
    fn overlaps_with(&self, other: &File) -> bool {
        let own = format!("{}/", self.path);
        let other = format!("{}/", other.path);
        own.starts_with(&other) || other.starts_with(&own)
    }
}

fn files(items: &[Value], source: &str) -> Vec<File> {
    let path = |item: &Value| item.text("path").trim_end_matches('/').to_owned();
    items.iter().map(|item| File { path: path(item), source: source.to_owned() }).collect()
}

fn collisions(files: &[File]) -> Vec<String> {
    let mut warnings = Vec::new();
    for (index, file) in files.iter().enumerate().filter(|(_, file)| !file.path.is_empty()) {
        let before = files.iter().take(index).filter(|other| !other.path.is_empty());
        warnings.extend(
            before
                .filter(|other| file.overlaps_with(other))
                .map(|other| format!("{} with {}", file.display(), other.display())),
        );
    }
    warnings
}

fn projected_files(source: &Value) -> Vec<File> {
    let single_file = |path: &str, name: String| files(&[serde_json::json!({ "path": path })], &name);
    let name = |path: &str| format!("{:?}", source.text(path));

    if source.has("configMap") {
        files(source.list("configMap.items"), &format!("ConfigMap {}", name("configMap.name")))
    } else if source.has("secret") {
        files(source.list("secret.items"), &format!("Secret {}", name("secret.name")))
    } else if source.has("downwardAPI") {
        files(source.list("downwardAPI.items"), "DownwardAPI")
    } else if source.has("serviceAccountToken") {
        single_file(source.text("serviceAccountToken.path"), "ServiceAccountToken".to_owned())
    } else if source.has("clusterTrustBundle") {
        let field = if source.has("clusterTrustBundle.name") { "name" } else { "signerName" };
        let bundle = format!("ClusterTrustBundle {}", name(&format!("clusterTrustBundle.{field}")));
        single_file(source.text("clusterTrustBundle.path"), bundle)
    } else if source.has("podCertificate") {
        let fields =
            [("certificateChainPath", "chain"), ("keyPath", "key"), ("credentialBundlePath", "credential bundle")];
        let file = |(field, content)| {
            single_file(source.at("podCertificate").text(field), format!("PodCertificate {content}"))
        };
        fields.into_iter().flat_map(file).collect()
    } else {
        Vec::new()
    }
}

/// Returns the warnings for a pod's volumes.
pub fn overlap_warnings(volumes: &[Value]) -> Vec<String> {
    let mut warnings = Vec::new();
    for volume in volumes {
        let name = volume.text("name");
        let (source, volume_files) = if volume.has("configMap") {
            (format!("ConfigMap {:?}", volume.text("configMap.name")), files(volume.list("configMap.items"), ""))
        } else if volume.has("secret") {
            (format!("Secret {:?}", volume.text("secret.secretName")), files(volume.list("secret.items"), ""))
        } else if volume.has("downwardAPI") {
            ("DownwardAPI".to_owned(), files(volume.list("downwardAPI.items"), ""))
        } else {
            let sources = volume.list("projected.sources");
            let empty = sources.iter().filter(|source| source.as_object().is_some_and(serde_json::Map::is_empty));
            warnings.extend(empty.map(|_| format!("volume {name:?} (Projected) has no sources provided")));
            ("Projected".to_owned(), sources.iter().flat_map(projected_files).collect())
        };

        let overlaps = collisions(&volume_files).into_iter();
        warnings
            .extend(overlaps.map(|collision| format!("volume {name:?} ({source}): overlapping paths: {collision}")));
    }

    warnings
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn warns_about_overlapping_paths() {
        let volumes = json!([
            { "name": "a", "configMap": { "name": "m", "items": [{ "path": "x" }, { "path": "x/y" }, { "path": "xy" }] } },
            { "name": "b", "projected": { "sources": [
                { "secret": { "name": "s", "items": [{ "path": "t" }] } }, { "serviceAccountToken": { "path": "t" } }, {},
            ] } },
        ]);
        assert_eq!(
            overlap_warnings(volumes.as_array().unwrap_or(&Vec::new())),
            [
                r#"volume "a" (ConfigMap "m"): overlapping paths: "x/y" with "x""#,
                r#"volume "b" (Projected) has no sources provided"#,
                r#"volume "b" (Projected): overlapping paths: "t" (ServiceAccountToken) with "t" (Secret "s")"#,
            ]
        );
    }
}
