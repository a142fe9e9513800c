//! The cluster's certificate authority (CA).

use crate::certificate::{GENERATION_PREFIX, verify_issued};
use crate::identity::serial_number;
use crate::profile::{CLIENT_VALIDITY_DAYS, HOST_VALIDITY_DAYS, HostProfile};
use crate::{CaBundle, CaCertificate, CaKeys, CertificateError, CertificateInfo, PkiError};
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose,
    PublicKeyData,
};
use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;

const CA_VALIDITY_DAYS: i64 = 10 * 365;
/// The OID of X.520 organizationName. A second organization must use the raw OID, because rcgen keeps one value per
/// named type.
const ORGANIZATION_OID: [u64; 4] = [2, 5, 4, 10];

/// A PEM certificate and its private key.
#[derive(Clone)]
pub struct Credentials {
    pub certificate: String,
    /// PKCS#8.
    pub key: String,
}

/// The cluster CA. Signs host and client certificates, and holds the service account signing key.
pub struct CertificateAuthority {
    bundle: CaBundle,
    /// The bundle in PEM.
    certificate: String,
    keys: CaKeys,
    /// The CA of the bundle that signs. `keys` has its key.
    signer: CaCertificate,
    service_account_key: String,
    /// The issue time recorded in new certificates is after this (Unix milliseconds).
    issue_after: i64,
}

impl CertificateAuthority {
    /// Generates a CA that is valid for ten years.
    pub fn generate(cluster: &str) -> Result<Self, PkiError> {
        let (bundle, keys) = generate_ca(&format!("raftsman-ca:{cluster}"), 1)?;
        Ok(Self::new(bundle, keys, generate_token_key()?))
    }

    fn new(bundle: CaBundle, keys: CaKeys, service_account_key: String) -> Self {
        let certificate = bundle.to_string();
        let signer = bundle.signer().clone();
        Self { bundle, certificate, keys, signer, service_account_key, issue_after: 0 }
    }

    /// Reads `ca.crt`, `ca.key` and `sa.key` from a directory. A CA that is about to expire, or has expired, is
    /// [extended](CaBundle::extended) in memory, as masters extend theirs on disk.
    pub fn load(dir: &Path) -> Result<Self, PkiError> {
        let bundle = CaBundle::parse(&crate::files::read(&dir.join("ca.crt"))?)?;
        let keys = CaKeys::read(dir)?;
        if !keys.contains(bundle.signer()) {
            return Err(PkiError::MissingCaKey { path: dir.join("ca.key") });
        }

        // A CA that cannot be extended signs until its end.
        let bundle = bundle.extended(&keys, jiff::Timestamp::now().as_second()).unwrap_or(bundle);
        Ok(Self::new(bundle, keys, crate::files::read(&dir.join("sa.key"))?))
    }

    /// Loads the CA from `dir`, or generates one and writes it there if `dir` has none.
    pub fn load_or_generate(dir: &Path, cluster: &str) -> Result<Self, PkiError> {
        // A certificate that cannot be read is not absent: generating would overwrite the keys.
        let is_absent = dir.join("ca.crt").symlink_metadata().is_err_and(|error| error.kind() == ErrorKind::NotFound);
        if !is_absent {
            return Self::load(dir);
        }

        let ca = Self::generate(cluster)?;
        ca.keys.write(dir)?;
        crate::write_key_file(&dir.join("sa.key"), &ca.service_account_key)?;
        // Written last, because its presence implies that the keys exist.
        crate::write_public(&dir.join("ca.crt"), &ca.certificate)?;
        Ok(ca)
    }

    /// Brings a copy of this cluster's CA up to date, if it predates a rotation.
    ///
    /// # Errors
    ///
    /// The copy cannot be read or written.
    pub fn update_copy(&self, dir: &Path) -> Result<(), PkiError> {
        let copy = Self::load(dir)?;
        if copy.bundle.position() >= self.bundle.position() {
            return Ok(());
        }
        // In this order, the copy is usable after every write.
        copy.keys.with(&self.keys).write(dir)?;
        crate::write_public(&dir.join("ca.crt"), &self.certificate)?;
        self.keys.write(dir)
    }

    /// Signs with the newest CA, if its key is present. Client certificates switch to it before hosts' do.
    #[must_use]
    pub fn signing_with_newest(self) -> Self {
        let newest = self.bundle.newest().clone();
        if self.keys.contains(&newest) { Self { signer: newest, ..self } } else { self }
    }

    /// Dates new certificates after a revocation's cutoff (Unix milliseconds), also if this host's clock is behind.
    #[must_use]
    pub fn issuing_after(self, cutoff: i64) -> Self {
        Self { issue_after: cutoff, ..self }
    }

    pub fn bundle(&self) -> &CaBundle {
        &self.bundle
    }

    pub fn keys(&self) -> &CaKeys {
        &self.keys
    }

    /// The trusted CAs in PEM.
    pub fn certificate(&self) -> &str {
        &self.certificate
    }

    /// Issues a host certificate for both server and client authentication.
    pub fn issue_host(&self, host: &HostProfile) -> Result<Credentials, PkiError> {
        let subject = format!("host {}", host.name);
        self.sign(&subject, Self::host_params(&subject, host)?, &host.common_name(), &host.organizations())
    }

    pub(crate) fn host_params(subject: &str, host: &HostProfile) -> Result<CertificateParams, PkiError> {
        let mut params =
            CertificateParams::new(host.subject_alt_names()).map_err(|error| PkiError::certificate(subject, error))?;
        set_validity(&mut params, HOST_VALIDITY_DAYS);
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        Ok(params)
    }

    /// Issues a client certificate.
    pub fn issue_client(&self, user: &str, groups: &[&str]) -> Result<Credentials, PkiError> {
        self.sign(&format!("user {user}"), client_params(), user, groups)
    }

    /// Like [`Self::issue_client`], for the key of a CSR (PEM). Only the CSR's public key is used.
    ///
    /// # Errors
    ///
    /// [`PkiError::Certificate`] if the CSR is malformed or its signature is invalid.
    pub fn sign_client(&self, request: &str, user: &str, groups: &[&str]) -> Result<String, PkiError> {
        let subject = format!("user {user}");
        let csr = crate::csr::parse_and_verify(&subject, request)?;
        self.issue(&subject, client_params(), user, groups, &csr.public_key)
    }

    /// Reads a client or host certificate (PEM) that this CA has issued. It may have expired.
    ///
    /// # Errors
    ///
    /// [`PkiError::Certificate`] if it is malformed or from another CA.
    pub fn verify_issued(&self, certificate: &str) -> Result<CertificateInfo, PkiError> {
        verify_issued(&self.certificate, certificate)
    }

    /// Signs a host's CSR and returns the certificate, both in PEM. Only the CSR's public key is used.
    ///
    /// # Errors
    ///
    /// [`PkiError::Certificate`] if the CSR is malformed or its signature is invalid.
    pub fn sign_host(&self, request: &str, host: &HostProfile) -> Result<String, PkiError> {
        let subject = format!("host {}", host.name);
        let csr = crate::csr::parse_and_verify(&subject, request)?;
        self.issue(
            &subject,
            Self::host_params(&subject, host)?,
            &host.common_name(),
            &host.organizations(),
            &csr.public_key,
        )
    }

    /// Writes what a host needs into its directory (see `raftsman_config::Pki`).
    pub fn write_host(&self, dir: &Path, host: &HostProfile) -> Result<(), PkiError> {
        let issued = self.issue_host(host)?;

        crate::write_public(&dir.join("ca.crt"), &self.certificate)?;
        if host.roles.contains(&raftsman_config::Role::Master) {
            self.keys.write(dir)?;
            crate::write_key_file(&dir.join("sa.key"), &self.service_account_key)?;
        }

        crate::write_key_file(&dir.join("host.key"), &issued.key)?;
        // Written last, because its presence implies that the other files exist.
        crate::write_public(&dir.join("host.crt"), &issued.certificate)
    }

    fn sign(
        &self,
        subject: &str,
        params: CertificateParams,
        common_name: &str,
        organizations: &[&str],
    ) -> Result<Credentials, PkiError> {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
            .map_err(|error| PkiError::certificate(subject, error))?;
        let certificate = self.issue(subject, params, common_name, organizations, &key)?;
        Ok(Credentials { certificate, key: key.serialize_pem() })
    }

    /// The certificate ends no later than the CA.
    pub(crate) fn issue(
        &self,
        subject: &str,
        mut params: CertificateParams,
        common_name: &str,
        organizations: &[&str],
        key: &impl PublicKeyData,
    ) -> Result<String, PkiError> {
        let failed = |error: rcgen::Error| PkiError::certificate(subject, error);

        let mut name = rcgen::DistinguishedName::new();
        for (at, organization) in organizations.iter().enumerate() {
            let kind = if at == 0 { DnType::OrganizationName } else { DnType::CustomDnType(ORGANIZATION_OID.to_vec()) };
            name.push(kind, (*organization).to_owned());
        }
        name.push(DnType::CommonName, common_name.to_owned());
        params.distinguished_name = name;

        let now = jiff::Timestamp::now();
        let ca_end = self.signer.info.not_after;
        if ca_end < now.as_second() {
            return Err(PkiError::certificate(subject, CertificateError::CaExpired));
        }

        let not_before = params.not_before.unix_timestamp();
        let not_after = params.not_after.unix_timestamp();
        set_period(&mut params, not_before, not_after.min(ca_end));

        let issued_at = now.as_millisecond().max(self.issue_after.saturating_add(1));
        params.serial_number.get_or_insert_with(|| serial_number(issued_at, key.der_bytes()).into());
        params.use_authority_key_identifier_extension = true;
        if params.key_usages.is_empty() {
            params.key_usages = vec![KeyUsagePurpose::DigitalSignature, KeyUsagePurpose::KeyEncipherment];
        }

        let ca_key = self.keys.key_pair(&self.signer).ok_or_else(|| failed(rcgen::Error::CouldNotParseKeyPair))?;
        let issuer = Issuer::from_ca_cert_pem(&self.signer.pem, ca_key).map_err(failed)?;
        Ok(params.signed_by(key, &issuer).map_err(failed)?.pem())
    }
}

/// Generates a CA that is valid for ten years, and its key.
///
/// # Errors
///
/// The system has no source of randomness.
pub fn generate_ca(common_name: &str, generation: u32) -> Result<(CaBundle, CaKeys), PkiError> {
    let failed = |error: rcgen::Error| PkiError::certificate(common_name, error);
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).map_err(failed)?;
    let mut params = ca_params(common_name, generation);
    set_validity(&mut params, CA_VALIDITY_DAYS);
    let certificate = CaCertificate::parse(params.self_signed(&key).map_err(failed)?.pem())?;
    Ok((certificate.into(), CaKeys::parse(&key.serialize_pem())))
}

pub(crate) fn ca_params(common_name: &str, generation: u32) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = rcgen::DistinguishedName::new();
    if generation > 1 {
        params.distinguished_name.push(DnType::OrganizationalUnitName, format!("{GENERATION_PREFIX}{generation}"));
    }
    params.distinguished_name.push(DnType::CommonName, common_name);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign, KeyUsagePurpose::DigitalSignature];
    params
}

/// Generates a key that signs service account tokens (P-256, PKCS#8 in PEM).
///
/// # Errors
///
/// The system has no source of randomness.
pub fn generate_token_key() -> Result<String, PkiError> {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
        .map(|key| key.serialize_pem())
        .map_err(|error| PkiError::certificate("service accounts", error))
}

fn client_params() -> CertificateParams {
    let mut params = CertificateParams::default();
    set_validity(&mut params, CLIENT_VALIDITY_DAYS);
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    params
}

/// Sets the validity from Unix seconds.
pub(crate) fn set_period(params: &mut CertificateParams, not_before: i64, not_after: i64) {
    let time =
        |seconds: i64| rcgen::date_time_ymd(1970, 1, 1) + Duration::from_secs(u64::try_from(seconds).unwrap_or(0));
    params.not_before = time(not_before);
    params.not_after = time(not_after);
}

/// Valid from yesterday, to tolerate clock skew, until `days` days from now. Both ends are rounded down to midnight
/// UTC.
fn set_validity(params: &mut CertificateParams, days: i64) {
    let day = |seconds: i64| {
        let date = jiff::Timestamp::now()
            .checked_add(jiff::SignedDuration::from_secs(seconds))
            .unwrap_or(jiff::Timestamp::MAX)
            .to_zoned(jiff::tz::TimeZone::UTC)
            .date();
        rcgen::date_time_ymd(date.year().into(), date.month().unsigned_abs(), date.day().unsigned_abs())
    };
    params.not_before = day(-24 * 3600);
    params.not_after = day(days * 24 * 3600);
}
