//! Checks that the user may approve, sign or attest for the signer.
//!
//! Mirrors Kubernetes' `pkg/certauthorization/certauthorization.go`.

use super::{AdmissionContext, AdmissionPlugin, Operation, Reads};
use crate::auth::Attributes;
use crate::webhook_client::PlanError;
use crate::write::Effects;
use raftsman_apimachinery::status::{Cause, Status};
use raftsman_apimachinery::time;
use raftsman_apimachinery::value::At;
use raftsman_resources::kind::Subresource;

/// A pod certificate's `notBefore` must be within this many seconds of its issuance.
const MAX_CLOCK_SKEW_SECS: i64 = 300;

/// Upstream's CertificateApproval, CertificateSigning and ClusterTrustBundleAttest.
pub(super) struct Signers;

/// The verb that the write requires on the signer, if any.
fn required_verb(review: &AdmissionContext<'_>) -> Option<&'static str> {
    let changes = |field| review.old.is_none_or(|old| old.at(field) != review.object.at(field));
    match (review.target.info().plural, review.target.subresource) {
        _ if review.operation == Operation::Delete => None,
        ("certificatesigningrequests", Some(Subresource::Approval)) => Some("approve"),
        ("certificatesigningrequests", Some(Subresource::Status)) => {
            (changes("status.certificate") || changes("status.conditions")).then_some("sign")
        }
        ("podcertificaterequests", Some(Subresource::Status)) => changes("status").then_some("sign"),
        // Labels count because pods select bundles by them. The garbage collector changes neither spec nor labels.
        ("clustertrustbundles", _) if !review.object.text("spec.signerName").is_empty() => {
            (changes("spec") || changes("metadata.labels")).then_some("attest")
        }
        _ => None,
    }
}

impl AdmissionPlugin for Signers {
    fn name(&self) -> &'static str {
        "CertificateSigners"
    }

    fn reads(&self) -> Reads {
        Reads::Unrelated
    }

    fn validate(&self, review: &AdmissionContext<'_>, _: &mut Effects) -> Result<(), PlanError> {
        let info = review.target.info();
        if info.group != "certificates.k8s.io" {
            return Ok(());
        }
        let Some(verb) = required_verb(review) else { return Ok(()) };

        let name = review.object.text("metadata.name");
        let signer = review.object.text("spec.signerName");
        let domain = signer.split('/').next().unwrap_or_default();
        let allowed = [signer.to_owned(), format!("{domain}/*")].into_iter().any(|name| {
            let group = info.group.to_owned();
            let resource = "signers".to_owned();
            let attributes = Attributes { verb: verb.to_owned(), group, resource, name, ..Attributes::default() };
            review.access.authorize(review.context.view, review.user, &attributes).is_ok()
        });
        if !allowed {
            let phrase = if verb == "attest" { "for" } else { "requests with" };
            let reason = format!("user not permitted to {verb} {phrase} signerName {signer:?}");
            return Err(Status::forbidden(info.group, info.plural, name, &reason).into());
        }

        let not_before = review.object.text("status.notBefore");
        if time::elapsed(not_before, &review.context.request_time.now)
            .is_some_and(|seconds| seconds.abs() >= MAX_CLOCK_SKEW_SECS)
        {
            let cause = Cause::invalid(
                "status.notBefore",
                not_before,
                "must be set to within 5 minutes of the masters' current time",
            );
            return Err(Status::invalid(info.group, info.kind, name, vec![cause]).into());
        }

        Ok(())
    }
}
