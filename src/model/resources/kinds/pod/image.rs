//! The default pull policy of an image, which upstream derives from a parsed reference.
//!
//! Mirrors Kubernetes' `pkg/util/parsers/parsers.go`.

use regex::Regex;
use std::sync::LazyLock;

const MAX_PATH_LEN: usize = 255;
const OFFICIAL_IMAGE_PREFIX: &str = "library/";

/// Matches the valid references that have the tag `latest`, or neither a tag nor a digest.
static LATEST_REFERENCE: LazyLock<Option<Regex>> = LazyLock::new(|| {
    let label = "[a-zA-Z0-9](?:[a-zA-Z0-9-]*[a-zA-Z0-9])?";
    let registry = format!(r"(?:{label}(?:\.{label})*|\[[a-fA-F0-9:]+\])(?::[0-9]+)?");
    let component = "[a-z0-9]+(?:(?:[._]|__|-+)[a-z0-9]+)*";
    let digest = "sha256:[a-f0-9]{64}|sha384:[a-f0-9]{96}|sha512:[a-f0-9]{128}";

    Regex::new(&format!("^(?:{registry}/)?{component}(?:/{component})*(?::latest(?:@(?:{digest}))?)?$")).ok()
});

/// `Always` for the tag `latest`, explicit or implied. `IfNotPresent` for other tags and for malformed references.
pub fn default_pull_policy(image: &str) -> &'static str {
    if is_latest(image) { "Always" } else { "IfNotPresent" }
}

fn without_digest(image: &str) -> &str {
    image.split_once('@').map_or(image, |(rest, _)| rest)
}

fn tag(image: &str) -> Option<&str> {
    let last_component = without_digest(image).rsplit('/').next()?;
    last_component.split_once(':').map(|(_, tag)| tag)
}

fn is_latest(image: &str) -> bool {
    let is_image_id = image.len() == 64 && image.bytes().all(|byte| byte.is_ascii_hexdigit());
    if is_image_id || !matches!(tag(image), None | Some("latest")) {
        return false;
    }

    let name = without_digest(image).trim_end_matches(":latest");
    path_len(name) <= MAX_PATH_LEN && LATEST_REFERENCE.as_ref().is_some_and(|pattern| pattern.is_match(image))
}

/// The length of a repository's name without its registry.
fn path_len(name: &str) -> usize {
    match name.split_once('/') {
        None => OFFICIAL_IMAGE_PREFIX.len() + name.len(),
        Some((first, path)) if first == "localhost" || first.contains(['.', ':']) => path.len(),
        Some(_) => name.len(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_valid_reference_to_latest_is_always_pulled() {
        let digest = format!("sha256:{}", "0".repeat(64));

        for image in ["a", "a:latest", "Host:5000/a__b/c", "[::1]/a", &format!("a:latest@{digest}")] {
            assert_eq!(default_pull_policy(image), "Always", "{image}");
        }
        for image in [
            "",
            "A",
            "a b",
            "/a",
            "a:1",
            "a:latest@sha256:0",
            &format!("a@{digest}"),
            &"a".repeat(64),
            &"g".repeat(248),
        ] {
            assert_eq!(default_pull_policy(image), "IfNotPresent", "{image}");
        }
    }
}
