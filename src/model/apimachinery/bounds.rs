//! Limits on what client input may grow into. A request body is at most 3 MiB, but aliases, copies and error messages can
//! multiply it: these limits apply to the result.

/// Largest request body, in bytes.
pub const MAX_BODY_BYTES: usize = 3 * 1024 * 1024;

/// Largest stored object, in bytes: what one Raft entry can hold.
pub const MAX_OBJECT_BYTES: usize = 8 * 1024 * 1024;

/// Maximum number of unknown fields, duplicate fields or type errors reported for one object.
pub const MAX_REPORTED: usize = 100;

/// Longest client-chosen name or path that is repeated in a message, in bytes. Every valid label key fits.
pub const MAX_QUOTED_BYTES: usize = 512;

/// How many bytes of JSON the YAML aliases or JSON patch copies of an input of this size may produce.
pub fn expansion_limit(input_bytes: usize) -> usize {
    input_bytes.saturating_mul(100).saturating_add(64 * 1024).min(MAX_BODY_BYTES)
}

/// The first [`MAX_QUOTED_BYTES`] of a name or path. Without this, one long key is copied once for each field below it.
pub fn truncated(text: &str) -> &str {
    (0..=MAX_QUOTED_BYTES.min(text.len())).rev().find_map(|end| text.get(..end)).unwrap_or_default()
}

/// The path of field `name` below `path`, for messages; the root's path is empty.
pub fn child_path(path: &str, name: &str) -> String {
    let dot = if path.is_empty() { "" } else { "." };
    [truncated(path), dot, truncated(name)].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_names_are_cut_at_a_character_boundary() {
        assert_eq!(truncated("spec"), "spec");
        assert_eq!(truncated(&format!("a{}", "é".repeat(1000))).len(), MAX_QUOTED_BYTES - 1);
        assert_eq!([child_path("", "a"), child_path("a", "b")], ["a", "a.b"]);
    }
}
