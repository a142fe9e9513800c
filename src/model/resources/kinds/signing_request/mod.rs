//! `certificates.k8s.io/v1 CertificateSigningRequest`.
//!
//! Mirrors these files of Kubernetes:
//! - strategy: `pkg/registry/certificates/certificates/strategy.go`
//! - validation: `pkg/apis/certificates/validation/validation.go`

mod conditions;
mod pem;
#[cfg(test)]
mod tests;

pub(super) use pem::has_valid_signature;

use crate::kind::{Column, Kind, KindInfo, RequestTime, Subresource};
use crate::kinds::columns::{self, AGE, NAME, or_none, text};
use crate::kinds::unimplemented::unimplemented_warning;
use k8s_openapi::api::certificates::v1 as certificates;
use raftsman_apimachinery::cause::invalid_each;
use raftsman_apimachinery::duration;
use raftsman_apimachinery::format;
use raftsman_apimachinery::status::Cause;
use raftsman_apimachinery::value::{At, set, set_default};
use serde_json::{Value, json};
use std::collections::HashSet;

pub struct CertificateSigningRequest;

const USAGES: &[&str] = &[
    "any",
    "cert sign",
    "client auth",
    "code signing",
    "content commitment",
    "crl sign",
    "data encipherment",
    "decipher only",
    "digital signature",
    "email protection",
    "encipher only",
    "ipsec end system",
    "ipsec tunnel",
    "ipsec user",
    "key agreement",
    "key encipherment",
    "microsoft sgc",
    "netscape sgc",
    "ocsp signing",
    "s/mime",
    "server auth",
    "signing",
    "timestamping",
];
/// Prefix of the built-in Kubernetes signers.
const BUILTIN_SIGNER_PREFIX: &str = "kubernetes.io/";
/// The built-in signers that raftsman implements.
const IMPLEMENTED_SIGNERS: &[&str] = &["kube-apiserver-client", "kube-apiserver-client-kubelet", "kubelet-serving"];
const LEGACY_SIGNER: &str = "kubernetes.io/legacy-unknown";
const MIN_EXPIRATION_SECONDS: i32 = 600;
const MAX_DOMAIN_LEN: usize = 253;
/// A domain, a namespace and a name, with their separators.
const MAX_SIGNER_NAME_LEN: usize = 571;

impl Kind for CertificateSigningRequest {
    type Object = certificates::CertificateSigningRequest;

    const INFO: KindInfo = KindInfo {
        group: "certificates.k8s.io",
        version: "v1",
        kind: "CertificateSigningRequest",
        plural: "certificatesigningrequests",
        singular: "certificatesigningrequest",
        short_names: &["csr"],
        categories: &[],
        namespaced: false,
        subresources: &[Subresource::Status, Subresource::Approval],
        counts_generations: false,
    };

    const COLUMNS: &'static [Column] = &[
        NAME,
        AGE,
        text("SignerName", "signerName indicates the requested signer, and is a qualified name."),
        text("Requestor", "username contains the name of the user that created the CertificateSigningRequest."),
        text("RequestedDuration", "expirationSeconds is the requested duration of validity of the issued certificate."),
        text("Condition", "Conditions applied to the request, such as approval or denial."),
    ];

    const SELECTABLE: &'static [&'static str] = &["spec.signerName"];

    fn default(object: &mut Value) {
        set_default(object, "status", json!({}));
    }

    fn prepare_create(object: &mut Value) {
        set(object, "status", json!({}));
    }

    fn prepare_update(object: &mut Value, old: &Value, subresource: Option<Subresource>) {
        if subresource.is_some() {
            conditions::prepare_update(object, old, subresource);
        }
    }

    fn set_update_times(object: &mut Value, old: &Value, time: &RequestTime) {
        conditions::default_times(object, old, &time.now);
    }

    fn validate(object: &Self::Object) -> Vec<Cause> {
        let spec = &object.spec;
        let mut causes = Vec::new();
        if let Err(error) = pem::validate_request(&spec.request.0) {
            causes.push(Cause::invalid("spec.request", json!(spec.request), error.to_string()));
        }
        let usages = spec.usages.as_deref().unwrap_or_default();
        if usages.is_empty() {
            causes.push(Cause::required("spec.usages", ""));
        }
        let mut seen = HashSet::new();
        for (index, usage) in usages.iter().enumerate() {
            let at = format!("spec.usages[{index}]");
            if !USAGES.contains(&usage.as_str()) {
                causes.push(Cause::not_supported(&at, usage, USAGES));
            }
            if !seen.insert(usage) {
                causes.push(Cause::duplicate(at, usage.as_str()));
            }
        }

        causes.extend(validate_signer_name(&spec.signer_name, "spec.signerName"));
        if spec.signer_name == LEGACY_SIGNER {
            let detail = "the legacy signerName is not allowed via this API version";
            causes.push(Cause::invalid("spec.signerName", LEGACY_SIGNER, detail));
        }

        if let Some(seconds) = spec.expiration_seconds.filter(|seconds| *seconds < MIN_EXPIRATION_SECONDS) {
            let detail = "may not specify a duration less than 600 seconds (10 minutes)";
            causes.push(Cause::invalid("spec.expirationSeconds", seconds, detail));
        }
        let Some(status) = &object.status else {
            return causes;
        };
        causes.extend(conditions::validate(status.conditions.as_deref().unwrap_or_default()));
        if let Some(certificate) = &status.certificate
            && let Err(error) = pem::validate_certificates(&certificate.0)
        {
            causes.push(Cause::invalid("status.certificate", "<certificate data>", error.to_string()));
        }
        causes
    }

    fn validate_update(new: &Self::Object, old: &Self::Object, subresource: Option<Subresource>) -> Vec<Cause> {
        let new = new.status.clone().unwrap_or_default();
        let old = old.status.clone().unwrap_or_default();
        let mut causes = conditions::validate_update(&new, &old, subresource);
        let issued = old.certificate.as_ref().is_some_and(|certificate| !certificate.0.is_empty());
        if issued && new.certificate != old.certificate {
            let detail = "updates may not modify existing certificate content";
            causes.push(Cause::forbidden("status.certificate", detail));
        }
        causes
    }

    fn warnings(object: &Value) -> Vec<String> {
        let signer = object.text("spec.signerName").strip_prefix(BUILTIN_SIGNER_PREFIX);
        let is_unimplemented =
            signer.is_some_and(|name| !IMPLEMENTED_SIGNERS.contains(&name)) && !object.has("status.certificate");
        is_unimplemented
            .then(|| unimplemented_warning("spec.signerName", "no built-in signer handles this name"))
            .into_iter()
            .collect()
    }

    fn cells(object: &Value, now: &str) -> Vec<Value> {
        let seconds = object.int("spec.expirationSeconds");
        vec![
            columns::name(object),
            columns::age(object, now),
            or_none(object.text("spec.signerName")),
            object.text("spec.username").into(),
            or_none(&seconds.map(duration::human).unwrap_or_default()),
            conditions::summary(object).into(),
        ]
    }
}

/// Validates a required signer name: `DOMAIN/NAME`.
pub(super) fn validate_signer_name(name: &str, path: &str) -> Vec<Cause> {
    if name.is_empty() {
        return vec![Cause::required(path, "")];
    }
    let Some((domain, rest)) = name.split_once('/').filter(|(_, rest)| !rest.contains('/')) else {
        let detail = "must be a fully qualified domain and path of the form 'example.com/signer-name'";
        return vec![Cause::invalid(path, name, detail)];
    };

    let mut causes = Vec::new();
    if domain.len() > MAX_DOMAIN_LEN {
        causes.push(Cause::too_long(path, MAX_DOMAIN_LEN));
    }
    causes.extend(validate_labels(domain, path, format::dns_label));
    if !domain.contains('.') {
        let detail = "should be a domain with at least two segments separated by dots";
        causes.push(Cause::invalid(path, domain, detail));
    }

    causes.extend(validate_labels(rest, path, format::dns_subdomain));
    if name.len() > MAX_SIGNER_NAME_LEN {
        causes.push(Cause::too_long(path, MAX_SIGNER_NAME_LEN));
    }

    causes
}

/// Reports the first invalid label of a dotted name.
fn validate_labels(name: &str, path: &str, check: fn(&str) -> Vec<String>) -> Vec<Cause> {
    let errors = name.split('.').find_map(|label| Some((label, check(label))).filter(|(_, errors)| !errors.is_empty()));
    let Some((label, errors)) = errors else {
        return Vec::new();
    };
    invalid_each(
        path,
        name,
        errors.into_iter().map(|detail| format!("validating label \"{label}\": {detail}")).collect(),
    )
}
