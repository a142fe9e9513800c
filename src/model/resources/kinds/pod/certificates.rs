//! Validation of `clusterTrustBundle` and `podCertificate` projections.
//!
//! Mirrors Kubernetes' `pkg/apis/core/validation/validation.go`.

use super::volume::validate_file_path;
use crate::kinds::pod_certificate_request::{allowed_lifetimes, validate_user_annotations};
use crate::kinds::signing_request::validate_signer_name;
use crate::kinds::template::label_selector;
use crate::kinds::trust_bundle::name_errors;
use k8s_openapi::api::core::v1::{ClusterTrustBundleProjection, PodCertificateProjection};
use raftsman_api::certificates::KEY_TYPES;
use raftsman_apimachinery::cause::invalid_each;
use raftsman_apimachinery::status::Cause;
use serde_json::json;

pub fn validate_trust_bundle(source: &ClusterTrustBundleProjection, path: &str) -> Vec<Cause> {
    let at = |field| format!("{path}.{field}");
    let mut causes = Vec::new();

    match (&source.name, &source.signer_name) {
        (Some(_), Some(_)) => {
            causes.push(Cause::invalid(path, json!(source), "only one of name and signerName may be used"));
        }
        (Some(name), None) => {
            let signer_name = name.rsplit_once(':').map_or_else(String::new, |(signer, _)| signer.replace(':', "/"));
            causes.extend(invalid_each(&at("name"), name, name_errors(name, &signer_name)));
            if let Some(selector) = &source.label_selector {
                let detail = "labelSelector must be unset if name is specified";
                causes.push(Cause::invalid(at("labelSelector"), json!(selector), detail));
            }
        }
        (None, Some(name)) => {
            causes.extend(validate_signer_name(name, &at("signerName")));
            causes.extend(
                source.label_selector.iter().flat_map(|selector| label_selector(selector, &at("labelSelector"))),
            );
        }
        (None, None) => causes.push(Cause::required(path, "either name or signerName must be specified")),
    }

    causes.extend(validate_file_path(&source.path, &at("path")));
    causes
}

pub fn validate_pod_certificate(source: &PodCertificateProjection, path: &str) -> Vec<Cause> {
    let at = |field| format!("{path}.{field}");
    let mut causes = validate_signer_name(&source.signer_name, &at("signerName"));
    causes.extend(validate_user_annotations(&source.user_annotations, &at("userAnnotations")));
    if !KEY_TYPES.contains(&source.key_type.as_str()) {
        causes.push(Cause::not_supported(at("keyType"), &source.key_type, KEY_TYPES));
    }

    let allowed = allowed_lifetimes(&source.signer_name);
    if let Some(seconds) = source.max_expiration_seconds.filter(|seconds| !allowed.contains(seconds)) {
        let (sign, bound) = if seconds < *allowed.start() { (">=", allowed.start()) } else { ("<=", allowed.end()) };
        let detail = format!("if provided, maxExpirationSeconds must be {sign} {bound}");
        causes.push(Cause::invalid(at("maxExpirationSeconds"), seconds, detail));
    }

    let files = [
        ("credentialBundlePath", &source.credential_bundle_path),
        ("keyPath", &source.key_path),
        ("certificateChainPath", &source.certificate_chain_path),
    ];
    let files: Vec<_> = files
        .into_iter()
        .filter_map(|(field, file)| Some((field, file.as_ref().filter(|file| !file.is_empty())?)))
        .collect();

    if files.is_empty() {
        causes.push(Cause::required(
            path,
            "specify at least one of credentialBundlePath, keyPath, and certificateChainPath",
        ));
    }
    causes.extend(files.into_iter().flat_map(|(field, file)| validate_file_path(file, &at(field))));

    causes
}
