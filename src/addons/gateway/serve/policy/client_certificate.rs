//! Verifies a connection's client certificate against the route's CAs, and describes it to the backend.

use crate::plan::route::HeaderChange;
use crate::serve::client::TlsSession;
use crate::serve::policy::decision::{Decision, LocalResponse};
use crate::serve::policy::template::{ESCAPED, Variables};
use crate::serve::policy::{ClientCertificate, ClientCertificateMode};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::{HeaderName, HeaderValue, StatusCode};
use percent_encoding::utf8_percent_encode;
use x509_parser::objects::{oid_registry, oid2abbrev};
use x509_parser::x509::{AttributeTypeAndValue, X509Name};

pub fn check(
    policy: &ClientCertificate,
    session: Option<&TlsSession>,
    request: &Variables<'_>,
    decision: &mut Decision,
) -> Result<(), LocalResponse> {
    let (leaf, valid) = session.and_then(|session| session.verify(&policy.ca)).unzip();
    if let Some(TlsSession { server_name, chain, .. }) = session
        && valid != Some(true)
        && policy.mode != ClientCertificateMode::Report
        && !server_name.is_empty()
        && (server_name != request.host || (chain.is_none() && policy.mode == ClientCertificateMode::Required))
    {
        // The connection is another host's, or older than the policy. On a new one the client is asked for its
        // certificate.
        return Err((StatusCode::MISDIRECTED_REQUEST, "the host requires its own TLS connection"));
    }

    let (subject, issuer) = leaf.and_then(names).map(|names| (names.subject, names.issuer)).unzip();
    let failure = match (policy.mode, valid) {
        (ClientCertificateMode::Required, None) => Some("a client certificate is required"),
        (ClientCertificateMode::Required | ClientCertificateMode::Optional, Some(false)) => {
            Some("the client certificate is not valid")
        }
        _ => None,
    };
    if let Some(message) = failure {
        return Err(match &policy.error_page {
            Some(page) => decision.redirect(StatusCode::FOUND, page.as_bytes()),
            None => (StatusCode::BAD_REQUEST, message),
        });
    }

    if let Some(pattern) = &policy.subject
        && !(valid == Some(true) && subject.as_ref().is_some_and(|subject| pattern.is_match(subject)))
    {
        return Err((StatusCode::FORBIDDEN, "the client certificate's subject is not allowed"));
    }

    let result = valid.map_or("NONE", |valid| if valid { "SUCCESS" } else { "FAILED:certificate not trusted" });
    for (name, value) in [
        ("ssl-client-verify", Some(result.to_owned())),
        ("ssl-client-subject-dn", subject),
        ("ssl-client-issuer-dn", issuer),
        ("ssl-client-cert", leaf.filter(|_| policy.forward_certificate).map(escaped_pem)),
    ] {
        let name = HeaderName::from_static(name);
        decision.certificate_headers.extend(HeaderChange::remove_spellings(request.headers, &name));
        let value = value.and_then(|value| HeaderValue::try_from(value).ok());
        decision.certificate_headers.extend(value.map(|value| HeaderChange::Set(name, value)));
    }

    Ok(())
}

struct DistinguishedNames {
    subject: String,
    issuer: String,
}

fn names(certificate: &[u8]) -> Option<DistinguishedNames> {
    let (_, certificate) = x509_parser::parse_x509_certificate(certificate).ok()?;

    Some(DistinguishedNames {
        subject: distinguished_name(certificate.subject()),
        issuer: distinguished_name(certificate.issuer()),
    })
}

/// The form of RFC 2253.
fn distinguished_name(name: &X509Name<'_>) -> String {
    let parts = name.iter().map(|part| part.iter().map(attribute).collect::<Vec<_>>().join("+"));
    let mut parts: Vec<String> = parts.collect();
    parts.reverse();
    parts.join(",")
}

fn attribute(attribute: &AttributeTypeAndValue<'_>) -> String {
    let kind = attribute.attr_type();
    let mut text = oid2abbrev(kind, oid_registry()).map_or_else(|_| kind.to_id_string(), str::to_owned);
    text.push('=');
    for &byte in attribute.as_slice() {
        match byte {
            b',' | b'+' | b'"' | b'\\' | b'<' | b'>' | b';' => text.extend(['\\', char::from(byte)]),
            _ if byte == b' ' || byte.is_ascii_graphic() => text.push(char::from(byte)),
            _ => text.push_str(&format!("\\{byte:02X}")),
        }
    }
    text
}

fn escaped_pem(certificate: &[u8]) -> String {
    // 48 bytes make a line of 64 characters.
    let lines: Vec<String> = certificate.chunks(48).map(|line| STANDARD.encode(line)).collect();
    let pem = format!("-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n", lines.join("\n"));
    utf8_percent_encode(&pem, ESCAPED).to_string()
}
