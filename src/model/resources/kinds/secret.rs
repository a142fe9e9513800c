//! `v1 Secret`.
//!
//! Mirrors these files of Kubernetes:
//! - strategy: `pkg/registry/core/secret/strategy.go`
//! - defaults: `pkg/apis/core/v1/defaults.go`
//! - validation: `pkg/apis/core/validation/validation.go`

use super::config_map::MAX_DATA_SIZE;
use crate::kind::{Column, Kind, KindInfo, Subresource};
use crate::kinds::columns::{self, AGE, NAME, text};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use k8s_openapi::api::core::v1 as core;
use raftsman_api::token_secret;
use raftsman_apimachinery::cause::{immutable, invalid_each};
use raftsman_apimachinery::format;
use raftsman_apimachinery::status::Cause;
use raftsman_apimachinery::value::{At, ensure, remove, set};
use serde_json::Value;
use x509_parser::pem::Pem;

const TLS_TYPE: &str = "kubernetes.io/tls";

pub struct Secret;

impl Kind for Secret {
    type Object = core::Secret;

    const INFO: KindInfo = KindInfo {
        group: "",
        version: "v1",
        kind: "Secret",
        plural: "secrets",
        singular: "secret",
        short_names: &[],
        categories: &[],
        namespaced: true,
        subresources: &[],
        counts_generations: false,
    };

    const COLUMNS: &'static [Column] = &[
        NAME,
        text("Type", "Used to facilitate programmatic handling of secret data."),
        text("Data", "Number of entries."),
        AGE,
    ];

    const SELECTABLE: &'static [&'static str] = &["type"];

    fn default(object: &mut Value) {
        if object.text("type").is_empty() {
            set(object, "type", "Opaque");
        }

        // `stringData` is write-only: it is merged into `data` and never returned.
        let Some(Value::Object(plain)) = remove(object, "stringData") else {
            return;
        };
        let Some(data) = ensure(object, "data") else {
            return;
        };

        for (key, value) in plain {
            let encoded = STANDARD.encode(value.as_str().unwrap_or(""));
            data.insert(key, encoded.into());
        }
    }

    fn validate(object: &core::Secret) -> Vec<Cause> {
        let mut causes = Vec::new();
        let mut size = 0;
        for (key, value) in object.data.iter().flatten() {
            causes.extend(invalid_each(&format!("data[{key}]"), key, format::config_key(key)));
            size += value.0.len();
        }
        if size > MAX_DATA_SIZE {
            causes.push(Cause::too_long("data", MAX_DATA_SIZE));
        }
        causes.extend(validate_type_keys(object));
        causes
    }

    fn validate_update(new: &core::Secret, old: &core::Secret, _: Option<Subresource>) -> Vec<Cause> {
        let mut causes = immutable("type", &new.type_, &old.type_);
        if old.immutable == Some(true) {
            if new.immutable != Some(true) {
                causes.push(Cause::forbidden("immutable", "field is immutable when `immutable` is set"));
            }
            if new.data != old.data {
                causes.push(Cause::forbidden("data", "field is immutable when `immutable` is set"));
            }
        }
        causes
    }

    fn warnings(object: &Value) -> Vec<String> {
        (object.text("type") == TLS_TYPE).then(|| tls_key_pair_warning(object)).flatten().into_iter().collect()
    }

    fn index(object: &Value) -> Vec<(&'static str, String)> {
        token_secret::index(object).into_iter().collect()
    }

    fn cells(object: &Value, now: &str) -> Vec<Value> {
        vec![
            columns::name(object),
            object.text("type").into(),
            object.map("data").map_or(0, serde_json::Map::len).into(),
            columns::age(object, now),
        ]
    }
}

/// Returns Go's error message if the certificate and key are unusable for TLS.
fn tls_key_pair_warning(object: &Value) -> Option<String> {
    let blocks = |key: &str| -> Vec<String> {
        let text = object.map("data").and_then(|data| data.get(key)).and_then(Value::as_str);
        let text = STANDARD.decode(text.unwrap_or("")).unwrap_or_default();
        Pem::iter_from_buffer(&text).map_while(Result::ok).map(|block| block.label).collect()
    };

    let certificates = blocks("tls.crt");
    let keys = blocks("tls.key");
    let detail = if certificates.is_empty() {
        "failed to find any PEM data in certificate input"
    } else if !certificates.iter().any(|label| label == "CERTIFICATE") {
        "failed to find certificate PEM data in certificate input"
    } else if keys.is_empty() {
        "failed to find any PEM data in key input"
    } else if !keys.iter().any(|label| label.ends_with("PRIVATE KEY")) {
        "found a certificate rather than a key in the PEM for the private key"
    } else {
        return None;
    };

    Some(format!("tls: {detail}"))
}

/// Validates the keys and annotations that each built-in Secret type requires.
fn validate_type_keys(object: &core::Secret) -> Vec<Cause> {
    let data = |key: &str| object.data.as_ref().and_then(|data| data.get(key));
    let required = |keys: &[&str]| -> Vec<Cause> {
        let missing = keys.iter().filter(|key| data(key).is_none());
        missing.map(|key| Cause::required(format!("data[{key}]"), "")).collect()
    };

    let json = |key: &str| match data(key)
        .map(|bytes| serde_json::from_slice::<Option<serde_json::Map<String, Value>>>(&bytes.0))
    {
        None => required(&[key]),
        Some(Ok(_)) => Vec::new(),
        Some(Err(error)) => vec![Cause::invalid(format!("data[{key}]"), "<secret contents redacted>", error)],
    };

    match object.type_.as_deref().unwrap_or("") {
        token_secret::SECRET_TYPE => {
            let name = object.metadata.annotations.as_ref();
            let name = name.and_then(|map| map.get(token_secret::ACCOUNT_NAME));
            if name.is_none_or(String::is_empty) {
                let at = "metadata.annotations[kubernetes.io/service-account.name]";
                return vec![Cause::required(at, "")];
            }
            Vec::new()
        }
        "kubernetes.io/dockercfg" => json(".dockercfg"),
        "kubernetes.io/dockerconfigjson" => json(".dockerconfigjson"),
        "kubernetes.io/basic-auth" if data("username").is_none() && data("password").is_none() => {
            required(&["username", "password"])
        }
        "kubernetes.io/ssh-auth" if data("ssh-privatekey").is_none_or(|key| key.0.is_empty()) => {
            vec![Cause::required("data[ssh-privatekey]", "")]
        }
        TLS_TYPE => required(&["tls.crt", "tls.key"]),
        _ => Vec::new(),
    }
}
