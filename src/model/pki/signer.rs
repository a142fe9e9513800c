//! The built-in Kubernetes signers for approved CertificateSigningRequests.
//!
//! Mirrors these files of Kubernetes:
//! - `pkg/controller/certificates/signer/signer.go`
//! - `pkg/apis/certificates/helpers.go`

use crate::{CertificateAuthority, CertificateError, MASTERS_GROUP, NODES_GROUP, PkiError};
use rcgen::{CertificateParams, ExtendedKeyUsagePurpose, KeyUsagePurpose, SanType};
use std::time::Duration;
use x509_parser::certification_request::X509CertificationRequest;
use x509_parser::pem::parse_x509_pem;
use x509_parser::prelude::FromDer;
use x509_parser::x509::AttributeTypeAndValue;

const MAX_TTL: Duration = Duration::from_secs(365 * 24 * 3600);
/// Certificates are backdated to tolerate clock skew.
const BACKDATE_PERIOD: Duration = Duration::from_secs(5 * 60);
/// The most organizations that the CA can write into one certificate.
const MAX_GROUPS: usize = 2;

const DIGITAL_SIGNATURE: &str = "digital signature";
const KEY_ENCIPHERMENT: &str = "key encipherment";

/// The rule of a [`Signer`] that a request violates.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum SignerViolation {
    #[error("usages must be {required:?} and may be {DIGITAL_SIGNATURE:?} and {KEY_ENCIPHERMENT:?}")]
    Usages { required: &'static str },
    #[error("the subject has no common name")]
    NoCommonName,
    #[error("the subject names more than {MAX_GROUPS} organizations")]
    TooManyGroups,
    #[error("{MASTERS_GROUP} is for masters, which get it by joining")]
    MasterIdentity,
    #[error("use of kubernetes.io/kube-apiserver-client signer with system:masters group is not allowed")]
    SystemMasters,
    #[error("subject organization is not system:nodes")]
    NotNodesGroup,
    #[error("subject common name does not begin with system:node:")]
    NotNodeName,
    #[error("DNS and IP subjectAltNames are not allowed")]
    UnexpectedAltNames,
    #[error("DNS or IP subjectAltName is required")]
    NoAltNames,
    #[error("only DNS and IP subjectAltNames are allowed")]
    UnsupportedAltName,
}

/// A built-in signer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Signer {
    /// `kubernetes.io/kube-apiserver-client`: users and applications.
    Client,
    /// `kubernetes.io/kube-apiserver-client-kubelet`: nodes, as clients.
    NodeClient,
    /// `kubernetes.io/kubelet-serving`: nodes, as servers.
    NodeServing,
}

struct Subject {
    name: String,
    groups: Vec<String>,
}

impl Subject {
    fn is_in_group(&self, name: &str) -> bool {
        self.groups.iter().any(|group| group == name)
    }
}

impl Signer {
    /// Looks up a signer by `spec.signerName`.
    pub fn from_name(name: &str) -> Option<Self> {
        match name {
            "kubernetes.io/kube-apiserver-client" => Some(Self::Client),
            "kubernetes.io/kube-apiserver-client-kubelet" => Some(Self::NodeClient),
            "kubernetes.io/kubelet-serving" => Some(Self::NodeServing),
            _ => None,
        }
    }

    /// Signs a CSR for `usages` and returns the certificate, both in PEM. `ttl` defaults to, and is capped at, one
    /// year.
    ///
    /// # Errors
    ///
    /// The CSR violates this signer's rules.
    pub fn sign(
        self,
        ca: &CertificateAuthority,
        request: &str,
        usages: &[&str],
        ttl: Option<Duration>,
        now: Duration,
    ) -> Result<String, PkiError> {
        let subject = parse_subject(request).map_err(request_error)?;
        let csr = crate::csr::parse_and_verify(&subject.name, request)?;
        let names = csr.subject_alt_names;
        self.check(&subject, &names, usages).map_err(request_error)?;

        let mut params = CertificateParams::default();
        params.subject_alt_names = names;
        let epoch = rcgen::date_time_ymd(1970, 1, 1);
        params.not_before = epoch + now.saturating_sub(BACKDATE_PERIOD);
        params.not_after = epoch + now + ttl.unwrap_or(MAX_TTL).min(MAX_TTL);

        params.extended_key_usages = vec![match self {
            Self::NodeServing => ExtendedKeyUsagePurpose::ServerAuth,
            Self::Client | Self::NodeClient => ExtendedKeyUsagePurpose::ClientAuth,
        }];
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        if usages.contains(&KEY_ENCIPHERMENT) {
            params.key_usages.push(KeyUsagePurpose::KeyEncipherment);
        }

        let groups: Vec<&str> = subject.groups.iter().map(String::as_str).collect();
        ca.issue(&subject.name, params, &subject.name, &groups, &csr.public_key)
    }

    fn check(self, subject: &Subject, names: &[SanType], usages: &[&str]) -> Result<(), SignerViolation> {
        let required = if self == Self::NodeServing { "server auth" } else { "client auth" };
        let allowed = [DIGITAL_SIGNATURE, KEY_ENCIPHERMENT, required];
        if !usages.contains(&required) || usages.iter().any(|usage| !allowed.contains(usage)) {
            return Err(SignerViolation::Usages { required });
        }

        if subject.name.is_empty() {
            return Err(SignerViolation::NoCommonName);
        }
        if subject.groups.len() > MAX_GROUPS {
            return Err(SignerViolation::TooManyGroups);
        }
        if subject.is_in_group(MASTERS_GROUP) || subject.name.starts_with("raftsman:master:") {
            return Err(SignerViolation::MasterIdentity);
        }

        if self == Self::Client {
            return if subject.is_in_group("system:masters") { Err(SignerViolation::SystemMasters) } else { Ok(()) };
        }

        if subject.groups != [NODES_GROUP] {
            return Err(SignerViolation::NotNodesGroup);
        }
        if !subject.name.starts_with("system:node:") {
            return Err(SignerViolation::NotNodeName);
        }

        let has_other_sans = names.iter().any(|name| !matches!(name, SanType::DnsName(_) | SanType::IpAddress(_)));
        match self {
            Self::NodeClient if !names.is_empty() => Err(SignerViolation::UnexpectedAltNames),
            Self::NodeServing if names.is_empty() => Err(SignerViolation::NoAltNames),
            _ if has_other_sans => Err(SignerViolation::UnsupportedAltName),
            _ => Ok(()),
        }
    }
}

fn request_error(source: impl Into<CertificateError>) -> PkiError {
    PkiError::certificate("the request", source)
}

/// Parses the common name and all organizations; rcgen keeps only one organization.
fn parse_subject(request: &str) -> Result<Subject, CertificateError> {
    let (_, pem) = parse_x509_pem(request.as_bytes()).map_err(CertificateError::SubjectPem)?;
    let (_, request) = X509CertificationRequest::from_der(&pem.contents)?;
    let subject = &request.certification_request_info.subject;

    let text =
        |part: &AttributeTypeAndValue<'_>| part.as_str().map(str::to_owned).map_err(CertificateError::SubjectName);
    let name = subject.iter_common_name().next().map(text).transpose()?.unwrap_or_default();
    let groups = subject.iter_organization().map(text).collect::<Result<_, _>>()?;

    Ok(Subject { name, groups })
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{DistinguishedName, DnType, KeyPair};

    fn request(name: &str, group: &str, names: &[&str]) -> String {
        let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
        let mut params = CertificateParams::new(names).unwrap();
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::OrganizationName, group);
        params.distinguished_name.push(DnType::CommonName, name);
        params
            .serialize_request(&KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap())
            .unwrap()
            .pem()
            .unwrap()
    }

    #[test]
    fn client_certificate_has_the_requested_duration() {
        let authority = CertificateAuthority::generate("local").unwrap();
        let hour = Duration::from_secs(3600);
        let now = Duration::from_secs(1_800_000_000);
        let request = request("jane", "dev", &[]);
        let signed = Signer::Client.sign(&authority, &request, &["client auth"], Some(hour), now).unwrap();
        let (_, pem) = parse_x509_pem(signed.as_bytes()).unwrap();
        let certificate = pem.parse_x509().unwrap();
        assert_eq!(certificate.subject().to_string(), "O=dev, CN=jane");
        assert_eq!(certificate.validity().not_after.timestamp(), 1_800_003_600);
        let (_, ca) = parse_x509_pem(authority.certificate().as_bytes()).unwrap();
        certificate.verify_signature(Some(ca.parse_x509().unwrap().public_key())).unwrap();
    }

    /// From `openssl req -new -newkey ec -pkeyopt ec_paramgen_curve:P-384 -subj /CN=jane`.
    const P384_WITH_SHA256: &str = "\
-----BEGIN CERTIFICATE REQUEST-----
MIIBCDCBjgIBADAPMQ0wCwYDVQQDDARqYW5lMHYwEAYHKoZIzj0CAQYFK4EEACID
YgAEq9vCy1YfbzASoQmKanvhT6bgrcEr/zp0g1kwgSarJ2pw82n0krZ/Gy0ez1CK
LJY6eznYb5UDZe+oeyuZhZuseHm2qvtXMeaimdCaXesN3+tWgxMYx/5okW27BcZE
0nALoAAwCgYIKoZIzj0EAwIDaQAwZgIxAM5Czor3I0Gqgr3+Ha5va+6/jAj7mB6n
mNnGr46PdCrANuFRgoZn/0bjHtGnoC3iBgIxALHpQfMZvR++TAD9hWMATP4ZN2rT
8xoIp8JY7jdpDhBnHsASL4E3f6d4TetreTD27A==
-----END CERTIFICATE REQUEST-----
";

    #[test]
    fn a_certificate_has_the_key_of_its_request_whatever_the_hash() {
        let authority = CertificateAuthority::generate("local").unwrap();
        let now = Duration::from_secs(1_800_000_000);
        let signed = Signer::Client.sign(&authority, P384_WITH_SHA256, &["client auth"], None, now).unwrap();

        let (_, request) = parse_x509_pem(P384_WITH_SHA256.as_bytes()).unwrap();
        let (_, request) = X509CertificationRequest::from_der(&request.contents).unwrap();
        let (_, certificate) = parse_x509_pem(signed.as_bytes()).unwrap();

        let requested_key = request.certification_request_info.subject_pki.raw;
        assert_eq!(certificate.parse_x509().unwrap().public_key().raw, requested_key);
    }

    #[test]
    fn a_request_with_an_invalid_signature_is_not_signed() {
        let authority = CertificateAuthority::generate("local").unwrap();
        let altered = P384_WITH_SHA256.replace("xoIp8JY7", "xoIp8JY8");

        let error = Signer::Client.sign(&authority, &altered, &["client auth"], None, Duration::ZERO).unwrap_err();
        assert!(error.to_string().contains("invalid CSR"), "{error}");
    }

    #[test]
    fn signers_reject_requests_outside_their_rules() {
        let ca = CertificateAuthority::generate("local").unwrap();
        let sign = |signer: Signer, request: &str, usages: &[&str]| {
            signer.sign(&ca, request, usages, None, Duration::ZERO).map(drop).map_err(|error| error.to_string())
        };

        let node = request("system:node:n1", "system:nodes", &[]);
        assert_eq!(sign(Signer::NodeClient, &node, &["client auth", "digital signature"]), Ok(()));
        assert!(
            sign(Signer::NodeServing, &node, &["server auth"]).unwrap_err().ends_with("subjectAltName is required")
        );
        assert!(sign(Signer::Client, &node, &["server auth"]).unwrap_err().contains("usages must be"));

        let master = request("raftsman:master:m1", MASTERS_GROUP, &[]);
        assert!(sign(Signer::Client, &master, &["client auth"]).unwrap_err().contains("get it by joining"));

        let jane = request("jane", "dev", &[]);
        assert!(sign(Signer::NodeClient, &jane, &["client auth"]).unwrap_err().contains("is not system:nodes"));
    }
}
