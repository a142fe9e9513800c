//! `certificates.k8s.io/v1beta1 ClusterTrustBundle`.
//!
//! Mirrors these files of Kubernetes:
//! - strategy: `pkg/registry/certificates/clustertrustbundle/strategy.go`
//! - validation: `pkg/apis/certificates/validation/validation.go`

use crate::kind::{Column, Kind, KindInfo, Subresource};
use crate::kinds::columns::{self, NAME, or_none, text};
use crate::kinds::signing_request::validate_signer_name;
use k8s_openapi::api::certificates::v1beta1 as certificates;
use raftsman_apimachinery::cause::{immutable, invalid_each};
use raftsman_apimachinery::format;
use raftsman_apimachinery::status::Cause;
use raftsman_apimachinery::value::At;
use serde_json::Value;
use std::collections::BTreeMap;
use x509_parser::pem::Pem;

const BUNDLE_PATH: &str = "spec.trustBundle";
const MAX_BUNDLE_SIZE: usize = 1 << 20;

/// A set of trust anchors that pods can mount.
pub struct ClusterTrustBundle;

impl Kind for ClusterTrustBundle {
    type Object = certificates::ClusterTrustBundle;

    const INFO: KindInfo = KindInfo {
        group: "certificates.k8s.io",
        version: "v1beta1",
        kind: "ClusterTrustBundle",
        plural: "clustertrustbundles",
        singular: "clustertrustbundle",
        short_names: &[],
        categories: &[],
        namespaced: false,
        subresources: &[],
        counts_generations: false,
    };
    const UNCONDITIONAL_UPDATE: bool = false;
    const COLUMNS: &'static [Column] =
        &[NAME, text("SignerName", "signerName indicates the associated signer, if any.")];
    const SELECTABLE: &'static [&'static str] = &["spec.signerName"];

    fn validate(object: &Self::Object) -> Vec<Cause> {
        let signer_name = object.spec.signer_name.as_deref().unwrap_or_default();
        let name = object.metadata.name.as_deref().unwrap_or_default();

        let mut causes = invalid_each("metadata.name", name, name_errors(name, signer_name));
        if !signer_name.is_empty() {
            causes.extend(validate_signer_name(signer_name, "spec.signerName"));
        }

        if object.spec.trust_bundle.len() > MAX_BUNDLE_SIZE {
            causes.push(Cause::too_long(BUNDLE_PATH, MAX_BUNDLE_SIZE));
        } else {
            causes.extend(invalid_each(BUNDLE_PATH, "<value omitted>", anchor_errors(&object.spec.trust_bundle)));
        }

        causes
    }

    fn validate_update(new: &Self::Object, old: &Self::Object, _: Option<Subresource>) -> Vec<Cause> {
        immutable("spec.signerName", &new.spec.signer_name, &old.spec.signer_name)
    }

    fn cells(object: &Value, _now: &str) -> Vec<Value> {
        vec![columns::name(object), or_none(object.text("spec.signerName"))]
    }
}

/// Validates a bundle's name: the prefix `example.com:a:` is required for, and reserved to, bundles of the signer
/// `example.com/a`.
pub(super) fn name_errors(name: &str, signer: &str) -> Vec<String> {
    if signer.is_empty() && name.contains(':') {
        return vec!["ClusterTrustBundle without signer name must not have \":\" in its name".to_owned()];
    }
    let prefix = if signer.is_empty() { String::new() } else { format!("{}:", signer.replace('/', ":")) };
    match name.strip_prefix(&prefix) {
        Some(rest) => format::dns_subdomain(rest),
        None => vec![format!("ClusterTrustBundle for signerName {signer} must be named with prefix {prefix}")],
    }
}

fn anchor_errors(bundle: &str) -> Vec<String> {
    let mut errors = Vec::new();
    let mut indices = BTreeMap::<Vec<u8>, Vec<String>>::new();
    for (index, block) in Pem::iter_from_buffer(bundle.as_bytes()).map_while(Result::ok).enumerate() {
        match block.parse_x509().map(|certificate| certificate.is_ca()) {
            _ if block.label != "CERTIFICATE" => {
                errors.push(format!("entry {index} has bad block type: {}", block.label))
            }
            Err(_) => errors.push(format!("entry {index} does not parse as X.509")),
            Ok(false) => errors.push(format!("entry {index} does not have the CA bit set")),
            Ok(true) => indices.entry(block.contents).or_default().push(index.to_string()),
        }
    }

    if !errors.is_empty() {
        return errors;
    }
    if indices.is_empty() {
        return vec!["at least one trust anchor must be provided".to_owned()];
    }

    let duplicates = indices.values().filter(|indices| indices.len() > 1);
    duplicates.map(|indices| format!("duplicate trust anchor (indices [{}])", indices.join(" "))).collect()
}
