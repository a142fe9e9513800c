//! `certificates.k8s.io/v1beta1 PodCertificateRequest`.
//!
//! Mirrors these files of Kubernetes:
//! - strategy: `pkg/registry/certificates/podcertificaterequest/strategy.go`
//! - validation: `pkg/apis/certificates/validation/validation.go`

mod status;
mod stub;

use crate::kind::{Column, Kind, KindInfo, Subresource};
use crate::kinds::check::ALL_BUT_STATUS;
use crate::kinds::columns::{self, NAME, text, wide};
use crate::kinds::signing_request::validate_signer_name;
use k8s_openapi::api::certificates::v1beta1 as certificates;
use raftsman_apimachinery::cause::{immutable, invalid_each};
use raftsman_apimachinery::format;
use raftsman_apimachinery::status::Cause;
use raftsman_apimachinery::value::{At, set, set_default};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;

const HOUR: i32 = 3600;
const DAY: i32 = 24 * HOUR;
const MAX_UID_LEN: usize = 128;

/// A node's request that a signer issue a certificate for one of its pods.
pub struct PodCertificateRequest;

impl Kind for PodCertificateRequest {
    type Object = certificates::PodCertificateRequest;

    const INFO: KindInfo = KindInfo {
        group: "certificates.k8s.io",
        version: "v1beta1",
        kind: "PodCertificateRequest",
        plural: "podcertificaterequests",
        singular: "podcertificaterequest",
        short_names: &[],
        categories: &[],
        namespaced: true,
        subresources: &[Subresource::Status],
        counts_generations: false,
    };
    const UNCONDITIONAL_UPDATE: bool = false;
    const STATUS_PRESERVED_PATHS: &'static [&'static str] = ALL_BUT_STATUS;
    const COLUMNS: &'static [Column] = &[
        NAME,
        text("PodName", "The pod into which the certificate will be mounted."),
        text("ServiceAccountName", "The service account that the pod runs as."),
        text("NodeName", "The node that the pod is assigned to."),
        text("SignerName", "The requested signer."),
        text("State", "Is the request Pending, Issued, Denied, or Failed?"),
        wide("UnverifiedUserAnnotations", "Annotations that the pod's author passes to the signer."),
    ];
    const SELECTABLE: &'static [&'static str] = &["spec.signerName", "spec.podName", "spec.nodeName"];

    fn default(object: &mut Value) {
        set_default(object, "spec.maxExpirationSeconds", json!(DAY));
        set_default(object, "status", json!({}));
    }

    fn prepare_create(object: &mut Value) {
        set(object, "status", json!({}));
    }

    fn validate(object: &Self::Object) -> Vec<Cause> {
        let spec = &object.spec;
        let mut causes = validate_signer_name(&spec.signer_name, "spec.signerName");
        causes.extend(validate_user_annotations(&spec.unverified_user_annotations, "spec.unverifiedUserAnnotations"));

        for (subject, name, uid) in [
            ("pod", &spec.pod_name, &spec.pod_uid),
            ("serviceAccount", &spec.service_account_name, &spec.service_account_uid),
            ("node", &spec.node_name, &spec.node_uid),
        ] {
            causes.extend(invalid_each(&format!("spec.{subject}Name"), name, format::dns_subdomain(name)));
            causes
                .extend(uid.is_empty().then(|| Cause::invalid(format!("spec.{subject}UID"), "", "must not be empty")));
            causes
                .extend((uid.len() > MAX_UID_LEN).then(|| Cause::too_long(format!("spec.{subject}UID"), MAX_UID_LEN)));
        }

        let allowed = allowed_lifetimes(&spec.signer_name);
        if let Some(seconds) = spec.max_expiration_seconds.filter(|seconds| !allowed.contains(seconds)) {
            let detail = format!("must be in the range [{}, {}]", allowed.start(), allowed.end());
            causes.push(Cause::invalid("spec.maxExpirationSeconds", seconds, detail));
        }

        for (field, value) in
            [("pkixPublicKey", &spec.pkix_public_key), ("proofOfPossession", &spec.proof_of_possession)]
        {
            if value.as_ref().is_some_and(|value| !value.0.is_empty()) {
                causes.push(Cause::forbidden(format!("spec.{field}"), "is deprecated; use stubPKCS10Request instead"));
            }
        }

        causes.extend(stub::validate(&spec.stub_pkc_s10_request.0));
        causes
    }

    fn validate_update(new: &Self::Object, old: &Self::Object, subresource: Option<Subresource>) -> Vec<Cause> {
        match subresource {
            None => immutable("spec", &new.spec, &old.spec),
            Some(_) => status::validate(
                &new.spec,
                &new.status.clone().unwrap_or_default(),
                &old.status.clone().unwrap_or_default(),
            ),
        }
    }

    fn cells(object: &Value, _now: &str) -> Vec<Value> {
        let fields = ["podName", "serviceAccountName", "nodeName", "signerName"];
        let state = object.list("status.conditions").last().map_or("Pending", |condition| condition.text("type"));
        let mut cells = vec![columns::name(object)];
        cells.extend(fields.map(|field| Value::from(object.at("spec").text(field))));
        cells.extend([state.into(), columns::pairs(object.at("spec.unverifiedUserAnnotations"))]);
        cells
    }
}

/// Returns the certificate lifetimes, in seconds, that may be requested from a signer.
pub(super) fn allowed_lifetimes(signer: &str) -> RangeInclusive<i32> {
    let domain = signer.split('/').next().unwrap_or_default();
    let is_kubernetes_signer = domain == "kubernetes.io" || domain.ends_with(".kubernetes.io");
    HOUR..=if is_kubernetes_signer { DAY } else { 91 * DAY }
}

/// Validates annotations whose keys must be domain-prefixed.
pub(super) fn validate_user_annotations(annotations: &Option<BTreeMap<String, String>>, path: &str) -> Vec<Cause> {
    let mut causes = crate::meta_validation::validate_annotations(&json!(annotations), path);
    let unprefixed = annotations.iter().flat_map(BTreeMap::keys).filter(|key| !key.contains('/'));
    let detail = "must be a domain-prefixed key (such as \"acme.io/foo\")";
    causes.extend(unprefixed.map(|key| Cause::invalid(path, key.as_str(), detail)));
    causes
}
