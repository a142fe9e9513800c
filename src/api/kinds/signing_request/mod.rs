//! `certificates.k8s.io/v1 CertificateSigningRequest`.

mod conditions;
mod pem;
#[cfg(test)]
mod tests;

use crate::cause::invalid_each;
use crate::duration;
use crate::format;
use crate::kind::{Column, Kind, KindInfo, Subresource};
use crate::kinds::columns::{self, AGE, NAME, or_none, text};
use crate::kinds::unserved::unserved;
use crate::status::Cause;
use crate::value::{At, copy, set, set_default};
use k8s_openapi::api::certificates::v1 as certificates;
use serde_json::{Value, json};
use std::collections::HashSet;

/// Requests for certificates.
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
/// Upstream's own signers.
const OWN_SIGNERS: &str = "kubernetes.io/";
/// Those that sign here.
const SIGNERS: &[&str] = &["kube-apiserver-client", "kube-apiserver-client-kubelet", "kubelet-serving"];
const SECONDS_LEAST: i32 = 600;
const DOMAIN_MOST: usize = 253;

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

    fn prepare_update(object: &mut Value, old: &Value, part: Option<Subresource>) {
        if part.is_none() {
            copy(object, old, "spec");
        } else {
            conditions::fill(object, old, part);
        }
    }

    fn validate(object: &Self::Object) -> Vec<Cause> {
        let spec = &object.spec;
        let mut causes = Vec::new();
        if let Err(why) = pem::request(&spec.request.0) {
            causes.push(Cause::invalid("spec.request", json!(spec.request), why));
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
        causes.extend(signer(&spec.signer_name, "spec.signerName"));
        if let Some(seconds) = spec.expiration_seconds.filter(|seconds| *seconds < SECONDS_LEAST) {
            let detail = "may not specify a duration less than 600 seconds (10 minutes)";
            causes.push(Cause::invalid("spec.expirationSeconds", seconds, detail));
        }
        let Some(status) = &object.status else {
            return causes;
        };
        causes.extend(conditions::validate(status.conditions.as_deref().unwrap_or_default()));
        if let Some(certificate) = &status.certificate
            && let Err(why) = pem::certificates(&certificate.0)
        {
            causes.push(Cause::invalid("status.certificate", "<certificate data>", why));
        }
        causes
    }

    fn validate_update(new: &Self::Object, old: &Self::Object, part: Option<Subresource>) -> Vec<Cause> {
        let (new, old) = (new.status.clone().unwrap_or_default(), old.status.clone().unwrap_or_default());
        let mut causes = conditions::validate_update(&new, &old, part);
        let issued = old.certificate.as_ref().is_some_and(|certificate| !certificate.0.is_empty());
        if issued && new.certificate != old.certificate {
            let detail = "updates may not modify existing certificate content";
            causes.push(Cause::forbidden("status.certificate", detail));
        }
        causes
    }

    fn warnings(object: &Value) -> Vec<String> {
        let signer = object.text("spec.signerName").strip_prefix(OWN_SIGNERS);
        let nobody = signer.is_some_and(|name| !SIGNERS.contains(&name)) && !object.has("status.certificate");
        nobody.then(|| unserved("spec.signerName", "nothing here signs under this name")).into_iter().collect()
    }

    fn cells(object: &Value, now: &str) -> Vec<Value> {
        let seconds = object.int("spec.expirationSeconds");
        vec![
            columns::name(object),
            columns::age(object, now),
            or_none(object.text("spec.signerName")),
            object.text("spec.username").into(),
            or_none(&seconds.map(duration::human).unwrap_or_default()),
            conditions::shown(object).into(),
        ]
    }
}

/// `DOMAIN/NAME`, and required.
pub(super) fn signer(name: &str, path: &str) -> Vec<Cause> {
    if name.is_empty() {
        return vec![Cause::required(path, "")];
    }
    if name == "kubernetes.io/legacy-unknown" {
        let detail = "the legacy signerName is not allowed via this API version";
        return vec![Cause::invalid(path, name, detail)];
    }
    let Some((domain, rest)) = name.split_once('/').filter(|(_, rest)| !rest.contains('/')) else {
        let detail = "must be a fully qualified domain and path of the form 'example.com/signer-name'";
        return vec![Cause::invalid(path, name, detail)];
    };
    let mut causes = Vec::new();
    if domain.len() > DOMAIN_MOST {
        causes.push(Cause::too_long(path, DOMAIN_MOST));
    }
    causes.extend(labels(domain, path, format::dns_label));
    if !domain.contains('.') {
        let detail = "should be a domain with at least two segments separated by dots";
        causes.push(Cause::invalid(path, domain, detail));
    }
    causes.extend(labels(rest, path, format::dns_subdomain));
    causes
}

/// What is wrong with the first label of a name that is wrong.
fn labels(name: &str, path: &str, check: fn(&str) -> Vec<String>) -> Vec<Cause> {
    let wrong = name.split('.').find_map(|label| Some((label, check(label))).filter(|(_, wrong)| !wrong.is_empty()));
    let Some((label, wrong)) = wrong else {
        return Vec::new();
    };
    invalid_each(path, name, wrong.into_iter().map(|why| format!("validating label \"{label}\": {why}")).collect())
}
