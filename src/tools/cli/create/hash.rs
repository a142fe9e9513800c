//! `--append-hash`: adds a content hash to the name, identical to kubectl's.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/kubectl/pkg/util/hash/hash.go`.

use clap::Args;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

/// Number of hash characters in a name.
const HASH_LEN: usize = 10;

/// The name of a config map or secret.
#[derive(Debug, Args)]
pub(super) struct HashedName {
    /// Name of the object
    name: String,
    /// Append a hash of the content to the name
    #[arg(long)]
    append_hash: bool,
}

impl HashedName {
    /// Sets the name in `object`.
    pub(super) fn set_on(&self, mut object: Value) -> Value {
        let name = if self.append_hash { format!("{}-{}", self.name, self.hash(&object)) } else { self.name.clone() };
        object["metadata"] = json!({ "name": name });
        object
    }

    fn hash(&self, object: &Value) -> String {
        let field_or = |field: &str, default: Value| object.get(field).cloned().unwrap_or(default);
        let mut content = json!({"kind": object["kind"], "name": self.name, "data": field_or("data", json!({}))});
        if object["kind"] == "Secret" {
            content["type"] = field_or("type", json!(""));
        }
        if let Some(data) = object.get("binaryData") {
            content["binaryData"] = data.clone();
        }

        let digest = Sha256::digest(escape_like_go(&content.to_string()));
        let hash: String = digest.iter().map(|byte| format!("{byte:02x}")).collect();

        // Replace vowels and their look-alikes, so that a hash never spells a word.
        let letter = |letter: char| match letter {
            '0' => 'g',
            '1' => 'h',
            '3' => 'k',
            'a' => 'm',
            'e' => 't',
            other => other,
        };
        hash.chars().take(HASH_LEN).map(letter).collect()
    }
}

/// Applies the extra escapes of Go's `encoding/json`. These characters occur only inside strings.
pub(super) fn escape_like_go(json: &str) -> String {
    let mut text = String::with_capacity(json.len());
    for ch in json.chars() {
        match ch {
            '<' | '>' | '&' | '\u{2028}' | '\u{2029}' => text.push_str(&format!("\\u{:04x}", u32::from(ch))),
            other => text.push(other),
        }
    }
    text
}
