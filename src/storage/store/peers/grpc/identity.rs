//! Identifies callers by their client certificate.

use crate::peers::Caller;
use raftsman_pki::HostIdentity;
use tonic::{Request, Status};
use x509_parser::prelude::{FromDer, GeneralName, X509Certificate};

/// Returns the caller, if its client certificate has this organisation (`O`).
///
/// # Errors
///
/// `UNAUTHENTICATED` without a certificate, `PERMISSION_DENIED` with another organisation.
#[allow(clippy::result_large_err)]
pub(super) fn caller<T>(request: &Request<T>, organisation: &str) -> Result<Caller, Status> {
    let names = names(request, organisation)?;
    let member = request.metadata().get(super::MEMBER_KEY).and_then(|id| id.to_str().ok()?.parse().ok());
    let host = request.peer_certs().and_then(|certificates| HostIdentity::from_der(certificates.first()?.as_ref()));
    Ok(Caller { member: member.unwrap_or(0), names, host })
}

/// Returns the DNS names in the client certificate.
#[allow(clippy::result_large_err)]
fn names<T>(request: &Request<T>, organisation: &str) -> Result<Vec<String>, Status> {
    let certificates = request.peer_certs().ok_or_else(|| Status::unauthenticated("a client certificate is needed"))?;
    let first = certificates.first().ok_or_else(|| Status::unauthenticated("a client certificate is needed"))?;
    let (_, certificate) = X509Certificate::from_der(first.as_ref())
        .map_err(|error| Status::unauthenticated(format!("the client certificate cannot be read: {error}")))?;

    let has_organisation =
        certificate.subject().iter_organization().any(|attribute| attribute.as_str().is_ok_and(|o| o == organisation));
    if !has_organisation {
        return Err(Status::permission_denied(format!("the client certificate is not of organisation {organisation}")));
    }

    let alternatives = certificate.subject_alternative_name().ok().flatten();
    let alternatives = alternatives.iter().flat_map(|extension| &extension.value.general_names);
    let names = alternatives.filter_map(|name| match name {
        // Every host's certificate has these names, so they identify no host.
        GeneralName::DNSName("localhost" | "kubernetes") => None,
        GeneralName::DNSName(name) if name.starts_with("kubernetes.") => None,
        GeneralName::DNSName(name) => Some((*name).to_owned()),
        _ => None,
    });
    Ok(names.collect())
}
