//! Keeps this master's `ca.crt` and `ca.key` in step with the [`CaRecord`], and the record with them.

use super::records::Unreadable;
use super::{CaRotation, Certificates, records};
use crate::members::request_keys;
use raftsman_apimachinery::status::Status;
use raftsman_master_base::tables;
use raftsman_pki::{CA_RECORDS, CaBundle, CaKeys, CaRecord, CertificateAuthority, PkiError};
use raftsman_state::{Key, View};
use std::convert::Infallible;
use std::path::Path;
use std::time::Duration;

const RETRY_DELAY: Duration = Duration::from_secs(1);
/// A lost key stays missing until the next rotation, and every attempt has the other masters send their keys.
const MAX_RETRY_DELAY: Duration = Duration::from_secs(30);

#[derive(Debug, thiserror::Error)]
pub(super) enum SyncError {
    #[error(
        "the cluster state lists a CA whose key this master lacks. Give it ca.crt and ca.key of another master or of a later \
         backup; if the cluster was restored with new keys on purpose, run `raftsman pki rotate-ca`"
    )]
    OtherCa,
    #[error("no reachable master has the key of CA {0}; if it is lost, run `raftsman pki rotate-ca`")]
    MissingKey(u32),
    #[error(transparent)]
    ReadRecord(#[from] Unreadable),
    #[error(transparent)]
    WriteRecord(Status),
    #[error(transparent)]
    Pki(#[from] PkiError),
}

pub(super) fn record_key() -> Key {
    records::key(CA_RECORDS, "cluster")
}

pub(super) fn record(view: &View) -> Result<CaRecord, Unreadable> {
    let remedy = "`raftsman pki rotate-ca`";
    let record: CaRecord = records::get_or_default(view, record_key(), remedy)?;

    if !record.bundle.is_empty() {
        CaBundle::parse(&record.bundle).map_err(|error| Unreadable {
            key: record_key(),
            remedy,
            source: error.into(),
        })?;
    }

    Ok(record)
}

/// Whether the record says that the whole cluster trusts the newest CA.
pub(super) fn is_newest_trusted(view: &View) -> bool {
    record(view).is_ok_and(|record| record.trusted_since.is_some())
}

/// Loads the CA that signs client certificates: the newest, once the whole cluster trusts it.
///
/// # Errors
/// The files in `dir` are missing or unusable.
pub fn client_ca(dir: &Path, view: &View) -> Result<CertificateAuthority, PkiError> {
    let ca = CertificateAuthority::load(dir)?;
    Ok(if is_newest_trusted(view) { ca.signing_with_newest() } else { ca })
}

/// The record with another bundle.
pub(super) fn with_bundle(record: CaRecord, bundle: &CaBundle) -> CaRecord {
    let is_same_rotation = CaBundle::parse(&record.bundle)
        .is_ok_and(|previous| previous.position().generation == bundle.position().generation);
    let trusted_since = record.trusted_since.filter(|_| is_same_rotation);
    CaRecord { bundle: bundle.to_string(), trusted_since, ..record }
}

impl Certificates {
    pub(super) fn own_bundle(&self) -> Result<CaBundle, PkiError> {
        CaBundle::parse(&self.directory.credentials().current().ca)
    }

    /// Extends a CA that is about to expire at `now`, or has expired. Like a master's renewal, this needs no quorum.
    pub(super) async fn extend_ca(&self, now: i64) -> Result<(), PkiError> {
        // A master that has just joined has no key yet.
        let keys = CaKeys::read(&self.config.pki.dir).unwrap_or_default();
        let pems = self.directory.credentials().current();
        self.directory.install_ca(&pems, &CaBundle::parse(&pems.ca)?.extended(&keys, now)?).await
    }
}

impl CaRotation {
    /// Follows the record, until it is dropped.
    pub async fn maintain(&self) -> Infallible {
        let store = &*self.certificates.store;
        let mut credentials = self.certificates.directory.credentials().subscribe();
        let mut delay = RETRY_DELAY;

        loop {
            let locked = self.files.lock().await;
            // The local view may be old after a restart, and would not list the newest key.
            let Ok(view) = store.read().await else {
                drop(locked);
                tokio::time::sleep(RETRY_DELAY).await;
                continue;
            };

            credentials.mark_unchanged();
            let result = self.sync(&view).await;
            drop(locked);
            let is_synced = self.certificates.problems.record("update the CA", result);

            let changed = tables::changed(store, &[CA_RECORDS], &view);
            drop(view);
            delay = tokio::select! {
                () = changed => RETRY_DELAY,
                Ok(()) = credentials.changed() => RETRY_DELAY,
                () = tokio::time::sleep(delay), if !is_synced => MAX_RETRY_DELAY.min(delay * 2),
            };
        }
    }

    /// Brings the files and the record to the later of the two. The caller holds `self.files`, and has read `view` since.
    pub(super) async fn sync(&self, view: &View) -> Result<(), SyncError> {
        let record = record(view)?;
        let pems = self.certificates.directory.credentials().current();
        let own = CaBundle::parse(&pems.ca)?;

        let published = CaBundle::parse(&record.bundle).ok();
        let wanted = match &published {
            Some(published) => own.merged(published),
            None if own.has_changed() => own.clone(),
            None => return Ok(()),
        };

        let keys = self.fetch_keys(&wanted).await?;
        let is_covered = wanted.has_issued(&pems.certificate);
        if !is_covered && !keys.contains(wanted.signer()) {
            return Err(SyncError::OtherCa);
        }

        // In this order, `ca.key` has the key of the first CA in `ca.crt` after every write.
        self.store_keys(keys.of(&own.with(&wanted))).await?;
        if !keys.contains(wanted.signer()) {
            return Err(SyncError::MissingKey(wanted.signer().info.generation));
        }

        if !is_covered {
            // This master has missed the switch, and catches up with it. The renewal that follows runs this again.
            return Ok(self.certificates.directory.install_ca(&pems, &wanted.with(&own)).await?);
        }

        self.certificates.directory.install_ca(&pems, &wanted).await?;
        self.store_keys(keys.of(&wanted)).await?;

        if published.as_ref() != Some(&wanted) {
            let written = self.write_record(view, &with_bundle(record, &wanted)).await;
            written.map_err(SyncError::WriteRecord)?;
        }

        if !keys.contains(wanted.newest()) {
            return Err(SyncError::MissingKey(wanted.position().generation));
        }

        Ok(())
    }

    /// This master's keys, and those of other members until the keys that sign are among them.
    async fn fetch_keys(&self, bundle: &CaBundle) -> Result<CaKeys, PkiError> {
        let mut keys = CaKeys::read(&self.certificates.config.pki.dir)?;
        let members = self.certificates.members.borrow().clone();
        for other in members.all.iter().filter(|member| member.id != self.member_id) {
            if !(keys.contains(bundle.signer()) && keys.contains(bundle.newest()))
                && let Ok(response) = request_keys(&self.peers, self.member_id, other.id).await
            {
                keys = keys.with(&CaKeys::parse(&response.ca_key));
            }
        }
        Ok(keys)
    }

    /// Rewrites `ca.key`, unless that would leave it empty.
    pub(super) async fn store_keys(&self, keys: CaKeys) -> Result<(), PkiError> {
        let dir = self.certificates.config.pki.dir.clone();
        if keys == CaKeys::default() || keys == CaKeys::read(&dir)? {
            return Ok(());
        }
        let path = dir.join("ca.key");
        let written = tokio::task::spawn_blocking(move || keys.write(&dir)).await;
        written.map_err(|error| PkiError::file(&path, std::io::Error::other(error)))?
    }
}
