//! Validation of a PodCertificateRequest's status: the signer may set it only once, and an issued certificate must
//! match the request.
//!
//! Mirrors Kubernetes' `pkg/apis/certificates/validation/validation.go`.

use super::{DAY, HOUR, stub};
use crate::kinds::check;
use k8s_openapi::api::certificates::v1beta1::{
    PodCertificateRequestSpec as Spec, PodCertificateRequestStatus as Status,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use raftsman_apimachinery::status::Cause;
use serde_json::json;
use x509_parser::pem::Pem;

const CONDITION_TYPES: &[&str] = &["Issued", "Denied", "Failed"];
const CHAIN_PATH: &str = "status.certificateChain";
const MAX_CHAIN_SIZE: usize = 100 * 1024;
/// Minimum distance of `beginRefreshAt` from both ends of the certificate's validity.
const REFRESH_MARGIN_SECONDS: i64 = 600;

pub(super) fn validate(spec: &Spec, new: &Status, old: &Status) -> Vec<Cause> {
    let conditions = new.conditions.as_deref().unwrap_or_default();
    let causes = validate_conditions(conditions);
    if !causes.is_empty() || new == old {
        return causes;
    }

    let invalid_status = |detail| vec![Cause::invalid("status", "<value omitted>", detail)];
    match conditions.first() {
        _ if old.conditions.as_ref().is_some_and(|conditions| !conditions.is_empty()) => {
            invalid_status("immutable after PodCertificateRequest is issued, denied, or failed")
        }
        None => invalid_status("status is immutable unless transitioning to \"Issued\", \"Denied\", or \"Failed\""),
        Some(condition) if condition.type_ == "Issued" => validate_issued(spec, new).err().into_iter().collect(),
        Some(_) if *new == (Status { conditions: new.conditions.clone(), ..Status::default() }) => Vec::new(),
        Some(_) => invalid_status(
            "non-condition status fields must be empty when denying or failing the PodCertificateRequest",
        ),
    }
}

fn validate_conditions(conditions: &[Condition]) -> Vec<Cause> {
    let mut causes = check::conditions("status.conditions", Some(conditions));
    for (index, Condition { type_, status, .. }) in conditions.iter().enumerate() {
        let at = |field| format!("status.conditions[{index}].{field}");
        if !CONDITION_TYPES.contains(&type_.as_str()) {
            causes.push(Cause::not_supported(at("type"), type_, CONDITION_TYPES));
        } else if index > 0 {
            let detail = "There may be at most one condition with type \"Issued\", \"Denied\", or \"Failed\"";
            causes.push(Cause::invalid(at("type"), type_.as_str(), detail));
        } else if status != "True" {
            causes.push(Cause::not_supported(at("status"), status, &["True"]));
        }
    }

    causes
}

fn validate_issued(spec: &Spec, status: &Status) -> Result<(), Cause> {
    let chain = status.certificate_chain.as_deref().unwrap_or_default();
    if chain.len() > MAX_CHAIN_SIZE {
        return Err(Cause::too_long(CHAIN_PATH, MAX_CHAIN_SIZE));
    }

    let invalid = |detail: &str| Cause::invalid(CHAIN_PATH, "<value omitted>", detail);
    let blocks: Vec<Pem> = Pem::iter_from_buffer(chain.as_bytes()).map_while(Result::ok).collect();
    if blocks.iter().any(|block| block.label != "CERTIFICATE") {
        return Err(invalid("issued certificate chain must consist entirely of CERTIFICATE PEM blocks"));
    }

    let (leaf, intermediates) = blocks
        .split_first()
        .ok_or_else(|| invalid("issued certificate chain must contain at least one certificate"))?;
    let leaf = leaf.parse_x509().map_err(|_| invalid("leaf certificate does not parse as valid X.509"))?;
    if intermediates.iter().any(|block| block.parse_x509().is_err()) {
        return Err(invalid("intermediate certificate does not parse as valid X.509"));
    }

    if stub::public_key(&spec.stub_pkc_s10_request.0) != Some(leaf.public_key().raw) {
        return Err(invalid("leaf certificate was not issued to the requested public key"));
    }

    let begin = leaf.validity().not_before.timestamp();
    let end = leaf.validity().not_after.timestamp();
    let max = spec.max_expiration_seconds.unwrap_or(DAY);
    if end - begin < HOUR.into() {
        return Err(invalid("leaf certificate lifetime must be >= 1 hour"));
    }
    if end - begin > max.into() {
        return Err(invalid(&format!("leaf certificate lifetime must be <= spec.maxExpirationSeconds ({max})")));
    }

    let within = |field: &str, value: &Option<Time>, (min, max), detail: &str| match value {
        Some(time) if (min..=max).contains(&time.0.as_second()) => Ok(()),
        Some(time) => Err(Cause::invalid(format!("status.{field}"), json!(time), detail)),
        None => Err(Cause::required(format!("status.{field}"), detail)),
    };

    let must_match_leaf = |field| format!("must be set to the {field} time encoded in the leaf certificate");
    within("notBefore", &status.not_before, (begin, begin), &must_match_leaf("NotBefore"))?;
    within("notAfter", &status.not_after, (end, end), &must_match_leaf("NotAfter"))?;

    let between = "must be at least 10 minutes after status.notBefore, and 10 minutes before status.notAfter";
    within(
        "beginRefreshAt",
        &status.begin_refresh_at,
        (begin + REFRESH_MARGIN_SECONDS, end - REFRESH_MARGIN_SECONDS),
        between,
    )
}
