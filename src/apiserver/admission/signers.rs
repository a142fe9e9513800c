//! Whoever approves, signs or attests may do so for this signer.

use super::{Admission, Operation, Review};
use crate::auth::Attributes;
use crate::outside::Halt;
use crate::write::Effects;
use raftsman_api::kind::Subresource;
use raftsman_api::status::{Cause, Status};
use raftsman_api::value::At;
use raftsman_api::{meta, time};
use serde_json::Value;

/// A pod's certificate begins within so many seconds of its issue.
const SKEW: i64 = 300;

/// Upstream's CertificateApproval, CertificateSigning and ClusterTrustBundleAttest.
pub(super) struct Signers;

/// What the write does in a signer's name.
fn verb(review: &Review<'_>) -> Option<&'static str> {
    let changes = |field| review.old.is_none_or(|old| old.at(field) != review.object.at(field));
    let answers =
        |json: &Value| (json.text("status.certificate").to_owned(), meta::condition(json, "Failed").is_some());
    match (review.target.info().plural, review.target.part) {
        _ if review.operation == Operation::Delete => None,
        ("certificatesigningrequests", Some(Subresource::Approval)) => Some("approve"),
        ("certificatesigningrequests", Some(Subresource::Status)) => {
            (answers(review.old?) != answers(review.object)).then_some("sign")
        }
        ("podcertificaterequests", Some(Subresource::Status)) => changes("status").then_some("sign"),
        // Labels choose a bundle for pods; the garbage collector changes neither.
        ("clustertrustbundles", _) if !review.object.text("spec.signerName").is_empty() => {
            (changes("spec") || changes("metadata.labels")).then_some("attest")
        }
        _ => None,
    }
}

impl Admission for Signers {
    fn name(&self) -> &'static str {
        "CertificateSigners"
    }

    fn validate(&self, review: &Review<'_>, _: &mut Effects) -> Result<(), Halt> {
        let info = review.target.info();
        if info.group != "certificates.k8s.io" {
            return Ok(());
        }
        let Some(verb) = verb(review) else { return Ok(()) };
        let (name, signer) = (review.object.text("metadata.name"), review.object.text("spec.signerName"));
        let domain = signer.split('/').next().unwrap_or_default();
        let may = [signer.to_owned(), format!("{domain}/*")].into_iter().any(|name| {
            let (group, resource) = (info.group.to_owned(), "signers".to_owned());
            let asked = Attributes { verb: verb.to_owned(), group, resource, name, ..Attributes::default() };
            review.access.authorize(review.known.view, review.user, &asked).is_ok()
        });
        if !may {
            let what = if verb == "attest" { "for" } else { "requests with" };
            let why = format!("user not permitted to {verb} {what} signerName {signer:?}");
            return Err(Status::forbidden(info.group, info.plural, name, &why).into());
        }
        let begins = review.object.text("status.notBefore");
        if time::elapsed(begins, &review.known.moment.now).is_some_and(|seconds| seconds.abs() >= SKEW) {
            let cause = Cause::invalid(
                "status.notBefore",
                begins,
                "must be set to within 5 minutes of the masters' current time",
            );
            return Err(Status::invalid(info.group, info.kind, name, vec![cause]).into());
        }
        Ok(())
    }
}
