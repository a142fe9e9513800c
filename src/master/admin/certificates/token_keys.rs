//! Rotation of the key that signs service account tokens.
//!
//! `sa.key` holds one or more keys: the first signs, and all verify. The store holds only their IDs, so that backups
//! without keys contain none. Each master makes its file match that record, and fetches missing keys from the other
//! members. A rotation adds a key, waits until every master verifies with it, and only then makes it the signing key.

use super::records::Unreadable;
use super::{Certificates, SETTINGS, conflict, internal, records};
use crate::members::{MemberStatus, request_keys};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use futures::future::join_all;
use raftsman_apimachinery::status::Status;
use raftsman_apimachinery::value::At;
use raftsman_apiserver::auth::{TokenKey, token_key_id};
use raftsman_master_base::{parse_body, tables};
use raftsman_pki::PkiError;
use raftsman_state::{Key, Resource, View};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::error::Error;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::task::JoinError;
use tokio::time::Instant;

/// How long each phase waits for the masters.
const PHASE_TIMEOUT: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// A lost key stays missing until the next rotation, and every attempt has the other masters send their keys.
const MAX_RETRY_DELAY: Duration = Duration::from_secs(30);
/// Nodes replace every pod's token within a day. The hour covers retries and clock skew.
const POD_TOKEN_REFRESH_SECONDS: i64 = 25 * 3600;
/// The most Secrets that an error names.
const MAX_LISTED: usize = 10;

/// The wanted contents of `sa.key`. Empty until the first rotation.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct KeyRecord {
    signing: String,
    /// Unix seconds.
    signing_since: i64,
    /// All keys that verify, the signing key among them.
    verifying: BTreeSet<String>,
    /// The key of an unfinished rotation.
    next: Option<String>,
    /// A master deletes only these keys.
    retired: BTreeSet<String>,
}

impl KeyRecord {
    fn key() -> Key {
        records::key(SETTINGS, "token-keys")
    }

    fn from_view(view: &View) -> Result<Self, Unreadable> {
        // The record's retirements are lost with it, so they must be repeated.
        records::get_or_default(view, Self::key(), "`raftsman pki rotate-token-key`, and later `retire-token-keys`")
    }

    /// Drops retired keys and duplicates, and puts the signing key first.
    fn arrange(&self, mut keys: Vec<TokenKey>) -> Vec<TokenKey> {
        let mut seen = BTreeSet::new();
        keys.retain(|key| !self.retired.contains(&key.id) && seen.insert(key.id.clone()));
        keys.sort_by_key(|key| key.id != self.signing);
        keys
    }

    fn missing(&self, keys: &[TokenKey]) -> Option<&String> {
        self.verifying.iter().find(|id| keys.iter().all(|key| key.id != **id))
    }
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct RetireRequest {
    force: bool,
}

/// Why `sa.key` cannot be brought to the wanted state.
#[derive(Debug, thiserror::Error)]
enum KeyFileError {
    #[error("{}: {source}", path.display())]
    Read { path: PathBuf, source: io::Error },
    #[error("{}: {source}", path.display())]
    Parse { path: PathBuf, source: Box<dyn Error + Send + Sync> },
    #[error(transparent)]
    Write(PkiError),
    #[error(transparent)]
    Record(Unreadable),
    #[error(transparent)]
    Task(#[from] JoinError),
    #[error("no reachable master has key {id}; if it is lost, run `raftsman pki rotate-token-key`")]
    MissingKey { id: String },
    #[error(transparent)]
    Generate(Box<dyn Error + Send + Sync>),
    #[error("no key was generated")]
    NothingGenerated,
}

pub struct TokenKeyRotation {
    certificates: Arc<Certificates>,
    status: Arc<MemberStatus>,
    /// Held while `sa.key` is read and rewritten.
    file: Mutex<()>,
}

impl TokenKeyRotation {
    pub fn new(certificates: Arc<Certificates>, status: Arc<MemberStatus>) -> Self {
        let rotation = Self { certificates, status, file: Mutex::default() };
        rotation.apply_retirements(&rotation.certificates.store.view());
        rotation
    }

    /// Follows the record, until it is dropped.
    pub async fn maintain(&self) -> Infallible {
        tokio::select! {
            never = self.follow_retirements() => never,
            never = self.keep_file_in_sync() => never,
        }
    }

    /// A retirement is final, so the local view suffices: it waits for neither a quorum nor the current key.
    async fn follow_retirements(&self) -> Infallible {
        let store = &*self.certificates.store;
        loop {
            let view = store.view();
            self.apply_retirements(&view);
            let changed = tables::changed(store, &[SETTINGS], &view);
            drop(view);
            changed.await;
            if store.revisions().has_changed().is_err() {
                std::future::pending::<()>().await; // The store has stopped.
            }
        }
    }

    /// An unreadable record takes no retirement back. [`Self::keep_file_in_sync`] reports it.
    fn apply_retirements(&self, view: &View) {
        if let Ok(record) = KeyRecord::from_view(view) {
            self.status.api.set_retired_token_keys(record.retired);
        }
    }

    async fn keep_file_in_sync(&self) -> Infallible {
        let store = &*self.certificates.store;
        let mut delay = RETRY_DELAY;

        loop {
            // The local view may be old after a restart, and would put a previous signing key first.
            let Ok(view) = store.read().await else {
                tokio::time::sleep(RETRY_DELAY).await;
                continue;
            };

            let result = match KeyRecord::from_view(&view) {
                Ok(record) => self.sync(&record).await,
                Err(error) => Err(KeyFileError::Record(error)),
            };
            let is_synced = self.certificates.problems.record("update the service account keys", result);

            let changed = tables::changed(store, &[SETTINGS], &view);
            drop(view);
            delay = tokio::select! {
                () = changed => RETRY_DELAY,
                () = tokio::time::sleep(delay), if !is_synced => MAX_RETRY_DELAY.min(delay * 2),
            };
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn sync(&self, record: &KeyRecord) -> Result<(), KeyFileError> {
        if record.verifying.is_empty() {
            return Ok(());
        }

        let mut fetched = self.read_file()?;
        let me = self.status.member_id();
        let members = self.certificates.members.borrow().clone();
        for other in members.all.iter().filter(|member| member.id != me) {
            if record.missing(&fetched).is_some()
                && let Ok(response) = request_keys(&self.status.peers, me, other.id).await
            {
                let keys = TokenKey::parse_all(&response.sa_key).unwrap_or_default();
                fetched.extend(keys.into_iter().filter(|key| record.verifying.contains(&key.id)));
            }
        }

        let keys = self.update_file(|own| record.arrange([own, fetched].concat())).await?;
        match record.missing(&keys) {
            Some(id) => Err(KeyFileError::MissingKey { id: id.clone() }),
            None => Ok(()),
        }
    }

    fn read_file(&self) -> Result<Vec<TokenKey>, KeyFileError> {
        let path = self.status.pki.join("sa.key");
        let text =
            std::fs::read_to_string(&path).map_err(|source| KeyFileError::Read { path: path.clone(), source })?;

        TokenKey::parse_all(&text).map_err(|error| KeyFileError::Parse { path, source: error.into() })
    }

    /// Rewrites the file, unless that would leave it empty, and has the API server load it.
    async fn update_file(
        &self,
        change: impl FnOnce(Vec<TokenKey>) -> Vec<TokenKey>,
    ) -> Result<Vec<TokenKey>, KeyFileError> {
        let _locked = self.file.lock().await;
        let before = self.read_file()?;
        let keys = change(before.clone());

        if keys != before && !keys.is_empty() {
            let path = self.status.pki.join("sa.key");
            let text = keys.iter().map(|key| &*key.pem).collect::<String>();
            let written = tokio::task::spawn_blocking(move || raftsman_pki::write_key_file(&path, &text)).await;
            written?.map_err(KeyFileError::Write)?;
            tracing::info!(keys = ?keys.iter().map(|key| &key.id).collect::<Vec<_>>(), "updated the service account keys");
        }

        self.status.api.reload_token_keys();
        Ok(keys)
    }

    /// Handles `POST /raftsman/v1/token-keys/rotate`. Resumes an unfinished rotation.
    ///
    /// # Errors
    /// 409 if a master is unreachable or too old, 503 without a quorum.
    pub(crate) async fn rotate(&self) -> Result<Value, Status> {
        self.wait_for_masters("is ready to rotate", Duration::ZERO, |_| true).await?;
        let view = self.certificates.read().await?;
        let record = KeyRecord::from_view(&view).unwrap_or_else(Unreadable::discard);
        // Keys that are still missing after this are lost, for example in a restore, and leave the record.
        let _ = self.sync(&record).await;
        let own = record.arrange(self.read_file().map_err(internal)?);
        let next = match record.next.clone().filter(|next| own.iter().any(|key| key.id == *next)) {
            Some(next) => next,
            None => self.add_key().await.map_err(internal)?,
        };
        let verifying = own.into_iter().map(|key| key.id).chain([next.clone()]).collect();
        let added = KeyRecord { verifying, next: Some(next.clone()), ..record };
        self.write_record(&view, &added).await?;
        self.wait_for_masters("verifies with the new key", PHASE_TIMEOUT, |keys| keys.contains(&next)).await?;

        let view = self.certificates.read().await?;
        if KeyRecord::from_view(&view)? != added {
            return Err(conflict("another rotation is in progress; try again"));
        }
        let signing_since = jiff::Timestamp::now().as_second();
        let rotated = KeyRecord { signing: next.clone(), signing_since, next: None, ..added };
        self.write_record(&view, &rotated).await?;
        self.wait_for_masters("signs with the new key", PHASE_TIMEOUT, |keys| keys.first() == Some(&next)).await?;
        tracing::info!(key = next, "rotated the service account key");
        Ok(json!({ "signing": next, "verifying": rotated.verifying }))
    }

    /// Appends a new key to this master's file, and returns its ID.
    async fn add_key(&self) -> Result<String, KeyFileError> {
        let pem = raftsman_pki::generate_token_key().map_err(|error| KeyFileError::Generate(error.into()))?;
        let new = TokenKey::parse_all(&pem).map_err(|error| KeyFileError::Generate(error.into()))?;

        let keys = self.update_file(|own| [own, new].concat()).await?;
        keys.last().map(|key| key.id.clone()).ok_or(KeyFileError::NothingGenerated)
    }

    /// Handles `POST /raftsman/v1/token-keys/retire`: deletes every key but the signing key.
    ///
    /// # Errors
    /// 409 if tokens of the previous keys may be in use, or a master does not sign with the current key.
    pub(crate) async fn retire(&self, body: &[u8]) -> Result<Value, Status> {
        let RetireRequest { force } = parse_body("retirement", body)?;
        let view = self.certificates.read().await?;
        let record = KeyRecord::from_view(&view)?;
        if record.signing.is_empty() || record.next.is_some() {
            return Err(conflict("no rotation has finished; run `raftsman pki rotate-token-key` first"));
        }

        let signing = record.signing.clone();
        let held =
            self.wait_for_masters("signs with the current key", Duration::ZERO, |keys| keys.first() == Some(&signing));
        let mut previous = &held.await? | &record.verifying;
        previous.remove(&signing);

        if !previous.is_empty() && !force {
            check_unused(&view, &record, jiff::Timestamp::now().as_second())?;
        }

        let verifying = BTreeSet::from([signing.clone()]);
        let retired = &record.retired | &previous;
        self.write_record(&view, &KeyRecord { verifying, retired, ..record }).await?;
        self.wait_for_masters("has deleted the previous keys", PHASE_TIMEOUT, |keys| keys.len() == 1).await?;

        tracing::info!(keys = ?previous, "retired service account keys");
        Ok(json!({ "signing": signing, "retired": previous }))
    }

    async fn write_record(&self, view: &View, record: &KeyRecord) -> Result<(), Status> {
        let unchanged = records::unchanged(view, &KeyRecord::key());
        let put = records::put(KeyRecord::key(), record);
        records::commit(&*self.certificates.store, vec![unchanged], vec![put]).await
    }

    /// Waits until the keys that each member has loaded satisfy `is_done`, and returns the IDs of all of them.
    async fn wait_for_masters(
        &self,
        condition: &str,
        timeout: Duration,
        is_done: impl Fn(&[String]) -> bool,
    ) -> Result<BTreeSet<String>, Status> {
        let deadline = Instant::now() + timeout;

        loop {
            let members = self.certificates.members.borrow().clone();
            let responses = join_all(members.all.iter().map(|member| self.status.describe(member.id))).await;

            let mut held = BTreeSet::new();
            let mut waiting = Vec::new();
            for (member, response) in members.all.iter().zip(responses) {
                let reason = match response.map(|response| response.token_keys) {
                    Ok(keys) if keys.is_empty() => "it has no keys yet".to_owned(),
                    Ok(keys) if is_done(&keys) => {
                        held.extend(keys);
                        continue;
                    }
                    Ok(_) => "see `raftsman status`".to_owned(),
                    Err(error) => error.to_string(),
                };
                waiting.push(format!("{} ({reason})", member.name));
            }

            if waiting.is_empty() {
                return Ok(held);
            }

            if Instant::now() >= deadline {
                let waiting = waiting.join(", ");
                return Err(conflict(format!(
                    "not every master {condition}: {waiting}; run the command again once they are healthy"
                )));
            }

            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

/// Checks that no pod and no Secret still depends on a previous key.
fn check_unused(view: &View, record: &KeyRecord, now: i64) -> Result<(), Status> {
    let table = Resource::from("secrets");
    let outdated = view.list(&table, None).filter(|secret| {
        let secret: Value = serde_json::from_slice(&secret.json()).unwrap_or_default();
        let token = STANDARD.decode(secret.text("data.token")).unwrap_or_default();
        secret.text("type") == "kubernetes.io/service-account-token"
            && token_key_id(&String::from_utf8_lossy(&token)).is_some_and(|id| id != record.signing)
    });

    let outdated: Vec<String> =
        outdated.take(MAX_LISTED).map(|secret| format!("{}/{}", secret.key.namespace(), secret.key.name())).collect();
    if !outdated.is_empty() {
        return Err(conflict(format!(
            "Secrets hold tokens of a previous key, among them {}; recreate them and give their clients the new tokens, or use --force",
            outdated.join(", ")
        )));
    }

    let left = record.signing_since + POD_TOKEN_REFRESH_SECONDS - now;
    if left > 0 {
        let hours = (left + 3599) / 3600;
        return Err(conflict(format!(
            "pods may hold tokens of a previous key for up to {hours} h more; wait, or use --force"
        )));
    }

    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use base64::engine::general_purpose::URL_SAFE_NO_PAD;
    use raftsman_state::{State, Txn};

    #[test]
    fn only_retired_keys_are_dropped_and_the_signing_key_comes_first() {
        let keys =
            ["old", "unlisted", "previous", "new", "previous"].map(|id| TokenKey { id: id.into(), pem: String::new() });
        let verifying = ["previous", "new", "absent"].map(String::from).into();
        let record =
            KeyRecord { signing: "new".into(), verifying, retired: ["old".into()].into(), ..KeyRecord::default() };
        let arranged = record.arrange(keys.into());
        assert_eq!(arranged.iter().map(|key| &*key.id).collect::<Vec<_>>(), ["new", "unlisted", "previous"]);
        assert_eq!(record.missing(&arranged).unwrap(), "absent");
    }

    #[test]
    fn an_unreadable_record_is_not_an_empty_one() {
        let mut state = State::default();
        assert_eq!(KeyRecord::from_view(&state.view()).unwrap(), KeyRecord::default());

        let ops = vec![records::put(KeyRecord::key(), &json!({ "retired": "damaged" }))];
        state.apply(1, &Txn { ops, ..Txn::default() });

        let error = KeyRecord::from_view(&state.view()).unwrap_err().to_string();
        assert!(error.contains("token-keys") && error.contains("raftsman pki rotate-token-key"), "{error}");
    }

    #[test]
    fn keys_are_in_use_until_pods_and_secrets_have_new_tokens() {
        let check = |key: &str, now: i64| {
            let token =
                format!("{}.e30.c2ln", URL_SAFE_NO_PAD.encode(json!({ "alg": "ES256", "kid": key }).to_string()));
            let secret =
                json!({ "type": "kubernetes.io/service-account-token", "data": { "token": STANDARD.encode(token) } });

            let mut state = State::default();
            let ops = vec![records::put(Key::new(&Resource::from("secrets"), "ci", "deploy"), &secret)];
            state.apply(1, &Txn { ops, ..Txn::default() });

            let record = KeyRecord { signing: "new".into(), ..KeyRecord::default() };
            check_unused(&state.view(), &record, now).map_err(|status| status.message)
        };

        assert_eq!(check("new", POD_TOKEN_REFRESH_SECONDS), Ok(()));
        assert!(check("new", 3600).unwrap_err().contains("24 h more"));
        assert!(check("old", POD_TOKEN_REFRESH_SECONDS).unwrap_err().contains("ci/deploy"));
    }
}
