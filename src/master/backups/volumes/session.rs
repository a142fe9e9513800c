//! Answers restic's REST requests for one job, within what that job may do.
//!
//! Files are stored in restic's own layout, so the stock program can open a repository directly. Locks are not stored: the
//! leader runs one writer per repository at a time, and a lock that a dead node left behind would only block it.

use super::error::VolumeError;
use super::storage::Storage;
use bytes::Bytes;
use parking_lot::Mutex;
use raftsman_proto::v1::{RestRequest, RestResponse};
use raftsman_restic::{Backend, file_id, is_file_id};
use raftsman_state::store::Store;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

const OK: u32 = 200;
const PARTIAL_CONTENT: u32 = 206;
const BAD_REQUEST: u32 = 400;
const FORBIDDEN: u32 = 403;
const NOT_FOUND: u32 = 404;
const STORAGE_FAILED: u32 = 500;

pub(super) const CONFIG: &str = "config";
pub(super) const KEYS: &str = "keys";
pub(super) const SNAPSHOTS: &str = "snapshots";
const DATA: &str = "data";
const INDEX: &str = "index";
const LOCKS: &str = "locks";

#[derive(Clone)]
pub(super) enum Access {
    /// For a node that restores.
    Read,
    /// For a node that backs up. It cannot replace a file, because a file's name is the hash of its content.
    Append,
    /// For the leader's own restic. It deletes only while a quorum confirms this term, because the next leader's backups
    /// rely on the files that they find.
    Full { store: Arc<dyn Store>, term: u64 },
}

/// A repository as a job sees it.
pub(super) struct Exposed {
    pub(super) storage: Storage,
    /// The only key file that is visible. With the other one, a node could try passphrases at leisure.
    pub(super) only_key: Option<String>,
}

pub(super) struct Session {
    access: Access,
    repositories: Vec<Exposed>,
    sent_bytes: AtomicU64,
    /// The repository and ID of each snapshot that this session has stored.
    snapshots: Mutex<Vec<(usize, String)>>,
    last_error: Mutex<Option<String>>,
}

#[derive(Debug, PartialEq, Eq)]
enum Action {
    Reply(u32),
    List(&'static str),
    Size(String),
    Read(String),
    Write(String),
    Delete(String),
}

impl Exposed {
    fn shows(&self, kind: &str, id: &str) -> bool {
        is_file_id(id) && (kind != KEYS || self.only_key.as_deref().is_none_or(|key| key == id))
    }

    /// `path` is relative to the repository.
    fn decide(&self, access: &Access, method: &str, path: &str, body: &[u8]) -> Action {
        let is_full = matches!(access, Access::Full { .. });
        let (kind, id) = path.split_once('/').unwrap_or((path, ""));
        let kind = [CONFIG, KEYS, SNAPSHOTS, DATA, INDEX, LOCKS].into_iter().find(|known| *known == kind);

        let (kind, name) = match (method, kind, id) {
            ("POST", None, "") if path.is_empty() && is_full => return Action::Reply(OK),
            (_, None, _) => return Action::Reply(NOT_FOUND),
            (_, Some(CONFIG), "") => (CONFIG, CONFIG.to_owned()),
            (_, Some(CONFIG), _) => return Action::Reply(NOT_FOUND),
            ("GET", Some(kind), "") => return Action::List(kind),
            ("POST" | "DELETE", Some(LOCKS), _) => return Action::Reply(OK),
            (_, Some(kind), _) if kind == LOCKS || !self.shows(kind, id) => return Action::Reply(NOT_FOUND),
            (_, Some(DATA), _) => (DATA, format!("{DATA}/{}/{id}", &id[..2])),
            (_, Some(kind), _) => (kind, format!("{kind}/{id}")),
        };

        let may_write = is_full || (matches!(access, Access::Append) && [DATA, INDEX, SNAPSHOTS].contains(&kind));
        match method {
            "HEAD" => Action::Size(name),
            "GET" => Action::Read(name),
            "POST" if may_write && kind != CONFIG && file_id(body) != id => Action::Reply(BAD_REQUEST),
            "POST" if may_write => Action::Write(name),
            "DELETE" if is_full => Action::Delete(name),
            _ => Action::Reply(FORBIDDEN),
        }
    }
}

impl Session {
    pub(super) fn new(access: Access, repositories: Vec<Exposed>) -> Arc<Self> {
        let sent_bytes = AtomicU64::default();
        Arc::new(Self { access, repositories, sent_bytes, snapshots: Mutex::default(), last_error: Mutex::default() })
    }

    pub(super) fn sent_bytes(&self) -> u64 {
        self.sent_bytes.load(Ordering::Relaxed)
    }

    /// The full ID of a snapshot that this session has stored. A node's word alone does not prove that one exists.
    pub(super) fn stored_snapshot(&self, repository: usize, short_id: &str) -> Option<String> {
        let is_meant = |(index, id): &&(usize, String)| *index == repository && id.starts_with(short_id);
        self.snapshots.lock().iter().rfind(is_meant).filter(|_| !short_id.is_empty()).map(|(_, id)| id.clone())
    }

    /// Adds the last error of the storage, of which restic learns only the status code.
    pub(super) fn explain(&self, error: VolumeError) -> VolumeError {
        match self.last_error.lock().take() {
            Some(storage) => VolumeError::WithStorage { error: Box::new(error), storage },
            None => error,
        }
    }

    async fn respond(&self, request: RestRequest) -> Result<RestResponse, VolumeError> {
        let RestRequest { method, path, range, body, .. } = request;
        let (index, path) = path.split_once('/').unwrap_or_default();
        let found = index.parse::<usize>().ok().and_then(|index| Some((index, self.repositories.get(index)?)));
        let Some((index, repository)) = found else { return Ok(reply(NOT_FOUND)) };
        let storage = &repository.storage;

        Ok(match repository.decide(&self.access, &method, path, &body) {
            Action::Reply(status) => reply(status),
            Action::List(kind) => {
                let mut entries = if kind == LOCKS { Vec::new() } else { storage.list(kind).await? };
                entries.retain(|entry| repository.shows(kind, &entry.name));
                RestResponse { body: serde_json::json!(entries).to_string().into(), ..reply(OK) }
            }
            Action::Size(name) => match storage.size(&name).await? {
                Some(size) => RestResponse { size: Some(size), ..reply(OK) },
                None => reply(NOT_FOUND),
            },
            Action::Read(name) => self.read(storage, &name, &range).await?,
            Action::Write(name) => {
                storage.write(&name, body).await?;
                if let Some((SNAPSHOTS, id)) = name.split_once('/') {
                    self.snapshots.lock().push((index, id.to_owned()));
                }
                reply(OK)
            }
            Action::Delete(name) => {
                if let Access::Full { store, term } = &self.access {
                    confirm_term(&**store, *term).await?;
                }
                storage.delete(&name).await?;
                reply(OK)
            }
        })
    }

    async fn read(&self, storage: &Storage, name: &str, range: &str) -> Result<RestResponse, VolumeError> {
        let (status, range) = match (range, parse_range(range)) {
            ("" | "bytes=0-", _) => (OK, None),
            (_, Some(range)) => (PARTIAL_CONTENT, Some(range)),
            (_, None) => return Ok(reply(BAD_REQUEST)),
        };

        let Some(body) = storage.read(name, range).await? else { return Ok(reply(NOT_FOUND)) };
        self.sent_bytes.fetch_add(body.len() as u64, Ordering::Relaxed);
        Ok(RestResponse { body, ..reply(status) })
    }
}

#[async_trait::async_trait]
impl Backend for Session {
    async fn handle(&self, request: RestRequest) -> RestResponse {
        let id = request.id;
        let response = self.respond(request).await.unwrap_or_else(|error| {
            *self.last_error.lock() = Some(error.to_string());
            reply(STORAGE_FAILED)
        });

        RestResponse { id, ..response }
    }
}

pub(super) async fn confirm_term(store: &dyn Store, term: u64) -> Result<(), VolumeError> {
    if store.confirm_leadership().await? == term { Ok(()) } else { Err(VolumeError::Conflict) }
}

fn reply(status: u32) -> RestResponse {
    RestResponse { id: 0, status, body: Bytes::new(), size: None }
}

/// `bytes=FIRST-LAST` or `bytes=FIRST-`.
fn parse_range(header: &str) -> Option<Range<u64>> {
    let (first, last) = header.strip_prefix("bytes=")?.split_once('-')?;
    let end = if last.is_empty() { i64::MAX as u64 } else { last.parse::<u64>().ok()?.checked_add(1)? };

    Some(first.parse().ok()?..end).filter(|range| !range.is_empty())
}
