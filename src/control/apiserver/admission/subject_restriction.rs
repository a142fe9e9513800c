//! The `CertificateSubjectRestriction` plugin: nobody may request a client certificate for `system:masters`, because its
//! permissions cannot be withdrawn.
//!
//! Mirrors Kubernetes' `plugin/pkg/admission/certificates/subjectrestriction/admission.go`.

use super::{AdmissionContext, AdmissionPlugin, Operation, Reads};
use crate::auth::MASTERS;
use crate::webhook_client::PlanError;
use crate::write::Effects;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use raftsman_apimachinery::meta;
use raftsman_apimachinery::status::Status;
use raftsman_apimachinery::value::At;
use x509_parser::certification_request::X509CertificationRequest;
use x509_parser::pem::Pem;
use x509_parser::prelude::FromDer as _;

const CLIENT_SIGNER: &str = "kubernetes.io/kube-apiserver-client";

pub(super) struct SubjectRestriction;

impl AdmissionPlugin for SubjectRestriction {
    fn name(&self) -> &'static str {
        "CertificateSubjectRestriction"
    }

    fn reads(&self) -> Reads {
        Reads::Unrelated
    }

    fn validate(&self, review: &AdmissionContext<'_>, _: &mut Effects) -> Result<(), PlanError> {
        let info = review.target.info();
        let is_csr = (info.group, info.plural) == ("certificates.k8s.io", "certificatesigningrequests");
        if !is_csr || review.operation != Operation::Create || review.object.text("spec.signerName") != CLIENT_SIGNER {
            return Ok(());
        }

        if names_masters(review.object.text("spec.request")) == Some(false) {
            return Ok(());
        }

        let reason = format!("use of {CLIENT_SIGNER} signer with {MASTERS} group is not allowed");
        Err(Status::forbidden(info.group, info.plural, meta::name(review.object), &reason).into())
    }
}

/// `None` if the request is malformed, which validation has ruled out.
fn names_masters(encoded_request: &str) -> Option<bool> {
    let text = STANDARD.decode(encoded_request).ok()?;
    let block = Pem::iter_from_buffer(&text).next()?.ok()?;
    let (_, request) = X509CertificationRequest::from_der(&block.contents).ok()?;

    let mut organizations = request.certification_request_info.subject.iter_organization();
    let names_masters = organizations.any(|organization| organization.as_str().is_ok_and(|name| name == MASTERS));
    Some(names_masters)
}
