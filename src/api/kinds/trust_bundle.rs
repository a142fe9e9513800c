//! `certificates.k8s.io/v1beta1 ClusterTrustBundle`.

use crate::cause::{immutable, invalid_each};
use crate::format;
use crate::kind::{Column, Kind, KindInfo, Subresource};
use crate::kinds::columns::{self, NAME, or_none, text};
use crate::kinds::signing_request::signer;
use crate::status::Cause;
use crate::value::At;
use k8s_openapi::api::certificates::v1beta1 as certificates;
use serde_json::Value;
use std::collections::BTreeMap;
use x509_parser::pem::Pem;

const BUNDLE: &str = "spec.trustBundle";
const BYTES_MOST: usize = 1 << 20;

/// Sets of trust anchors, which pods mount.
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
        let own = object.spec.signer_name.as_deref().unwrap_or_default();
        let name = object.metadata.name.as_deref().unwrap_or_default();
        let mut causes = invalid_each("metadata.name", name, wrong_name(name, own));
        if !own.is_empty() {
            causes.extend(signer(own, "spec.signerName"));
        }
        if object.spec.trust_bundle.len() > BYTES_MOST {
            causes.push(Cause::too_long(BUNDLE, BYTES_MOST));
        } else {
            causes.extend(invalid_each(BUNDLE, "<value omitted>", wrong_anchors(&object.spec.trust_bundle)));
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

/// The bundles of the signer `example.com/a` are named `example.com:a:…`, and no others are.
pub(super) fn wrong_name(name: &str, signer: &str) -> Vec<String> {
    if signer.is_empty() && name.contains(':') {
        return vec!["ClusterTrustBundle without signer name must not have \":\" in its name".to_owned()];
    }
    let prefix = if signer.is_empty() { String::new() } else { format!("{}:", signer.replace('/', ":")) };
    match name.strip_prefix(&prefix) {
        Some(rest) => format::dns_subdomain(rest),
        None => vec![format!("ClusterTrustBundle for signerName {signer} must be named with prefix {prefix}")],
    }
}

fn wrong_anchors(bundle: &str) -> Vec<String> {
    let (mut wrong, mut places) = (Vec::new(), BTreeMap::<Vec<u8>, Vec<String>>::new());
    for (index, block) in Pem::iter_from_buffer(bundle.as_bytes()).map_while(Result::ok).enumerate() {
        match block.parse_x509().map(|certificate| certificate.is_ca()) {
            _ if block.label != "CERTIFICATE" => {
                wrong.push(format!("entry {index} has bad block type: {}", block.label))
            }
            Err(_) => wrong.push(format!("entry {index} does not parse as X.509")),
            Ok(false) => wrong.push(format!("entry {index} does not have the CA bit set")),
            Ok(true) => places.entry(block.contents).or_default().push(index.to_string()),
        }
    }
    if !wrong.is_empty() {
        return wrong;
    }
    if places.is_empty() {
        return vec!["at least one trust anchor must be provided".to_owned()];
    }
    let twice = places.values().filter(|places| places.len() > 1);
    twice.map(|places| format!("duplicate trust anchor (indices [{}])", places.join(" "))).collect()
}
