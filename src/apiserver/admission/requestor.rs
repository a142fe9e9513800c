//! Who asks for a certificate: the server says it, never the client.

use super::{Admission, Operation, Review};
use crate::outside::Halt;
use raftsman_api::value::{remove, set};
use serde_json::json;

/// Fills in what upstream's strategy for certificate signing requests takes from the request.
pub(super) struct Requestor;

impl Admission for Requestor {
    fn name(&self) -> &'static str {
        "CertificateRequestor"
    }

    fn mutate(&self, review: &mut Review<'_>) -> Result<(), Halt> {
        let (info, target) = (review.target.info(), review.target);
        let is_request = (info.group, info.plural) == ("certificates.k8s.io", "certificatesigningrequests");
        if review.operation != Operation::Create || !is_request || target.part.is_some() {
            return Ok(());
        }
        let user = review.user;
        for field in ["username", "uid", "groups", "extra"] {
            remove(review.object, &format!("spec.{field}"));
        }
        set(review.object, "spec.username", user.name.as_str());
        set(review.object, "spec.groups", json!(user.groups));
        if !user.uid.is_empty() {
            set(review.object, "spec.uid", user.uid.as_str());
        }
        if !user.extra.is_empty() {
            set(review.object, "spec.extra", json!(user.extra));
        }
        Ok(())
    }
}
