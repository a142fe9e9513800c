//! Signatures of the entries in the inventory of `raftsman deploy`. They are made with the CA's key, so masters renew
//! them before they delete a retired key.

use crate::CaKeys;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ring::hmac;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// The inventory's ConfigMap in `kube-system`.
pub const INVENTORY_CONFIG_MAP: &str = "raftsman-deploy";

#[derive(Serialize, Deserialize)]
struct Entry {
    host: Value,
    /// Base64.
    signature: String,
}

impl CaKeys {
    /// The entry for a host, signed with the first key. `None` if there is no key.
    pub fn sign_inventory_entry(&self, name: &str, host: Value) -> Option<String> {
        let signature = STANDARD.encode(hmac::sign(&hmac_key(self.pems().next()?), &signed_bytes(name, &host)));
        Some(json!(Entry { host, signature }).to_string())
    }

    /// The entry's host, if any of the keys has signed it under this name.
    pub fn verify_inventory_entry(&self, name: &str, entry: &str) -> Option<Value> {
        let Entry { host, signature } = serde_json::from_str(entry).ok()?;
        let signed = signed_bytes(name, &host);
        let signature = STANDARD.decode(signature).ok()?;
        self.pems().any(|key| hmac::verify(&hmac_key(key), &signed, &signature).is_ok()).then_some(host)
    }
}

fn hmac_key(pem: &str) -> hmac::Key {
    hmac::Key::new(hmac::HMAC_SHA256, pem.as_bytes())
}

fn signed_bytes(name: &str, host: &Value) -> Vec<u8> {
    json!([INVENTORY_CONFIG_MAP, name, host]).to_string().into_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::CertificateAuthority;

    #[test]
    fn entry_is_valid_only_unchanged_under_its_name_and_key() {
        let [own, other] = [(); 2].map(|()| CertificateAuthority::generate("c").unwrap().keys().clone());
        let host = json!({ "address": "192.0.2.1", "ssh": { "host": "one" } });
        let entry = own.sign_inventory_entry("n1", host.clone()).unwrap();
        assert_eq!(own.verify_inventory_entry("n1", &entry), Some(host.clone()));
        assert_eq!(other.with(&own).verify_inventory_entry("n1", &entry), Some(host));
        assert_eq!(own.verify_inventory_entry("n2", &entry), None);
        assert_eq!(other.verify_inventory_entry("n1", &entry), None);
        assert_eq!(own.verify_inventory_entry("n1", &entry.replace("\"one\"", "\"two\"")), None);
    }
}
