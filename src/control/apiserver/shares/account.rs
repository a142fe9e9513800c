//! Counts each tenant's open requests and buffered bytes.

use super::STALL_TIMEOUT;
use crate::fairness::too_many_requests;
use bytes::Bytes;
use parking_lot::Mutex;
use raftsman_apimachinery::status::Status;
use std::collections::HashMap;
use std::sync::{Arc, Weak};
use tokio::sync::watch;

const MAX_BUFFERED_BYTES: usize = 64 << 20;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum RequestKind {
    Read,
    Write,
    Watch,
    /// Logs, exec, attach, port-forward and proxy.
    Stream,
    LogSearch,
}

impl RequestKind {
    fn limit(self) -> usize {
        match self {
            Self::Read | Self::Stream => 32,
            Self::Write => 16,
            Self::Watch => 256,
            Self::LogSearch => 4,
        }
    }

    fn plural(self) -> &'static str {
        match self {
            Self::Read => "reads",
            Self::Write => "writes",
            Self::Watch => "watches",
            Self::Stream => "streams to pods",
            Self::LogSearch => "log searches",
        }
    }
}

type Accounts = Arc<Mutex<HashMap<String, Weak<Account>>>>;

/// The accounts of the tenants that hold anything on this master.
#[derive(Default)]
pub(crate) struct Shares(Accounts);

struct Account {
    tenant: String,
    requests: Mutex<HashMap<RequestKind, usize>>,
    bytes: watch::Sender<usize>,
    accounts: Accounts,
}

/// Counts one request until dropped.
pub(crate) struct Permit {
    account: Arc<Account>,
    pub(super) kind: RequestKind,
    held: Mutex<Vec<Reservation>>,
}

/// Counts memory until dropped.
pub(crate) struct Reservation {
    account: Arc<Account>,
    bytes: usize,
}

struct ReservedBytes {
    data: Bytes,
    _reservation: Reservation,
}

impl Shares {
    pub(super) fn admit(&self, tenant: &str, kind: RequestKind) -> Result<Arc<Permit>, Status> {
        let account = self.account(tenant);
        let mut requests = account.requests.lock();

        let open = requests.entry(kind).or_default();
        if *open >= kind.limit() {
            return Err(account.limit_error(&format!("{} concurrent {}", kind.limit(), kind.plural())));
        }

        *open += 1;
        Ok(Arc::new(Permit { account: account.clone(), kind, held: Mutex::default() }))
    }

    fn account(&self, tenant: &str) -> Arc<Account> {
        let mut accounts = self.0.lock();
        if let Some(account) = accounts.get(tenant).and_then(Weak::upgrade) {
            return account;
        }

        let account = Arc::new(Account {
            tenant: tenant.to_owned(),
            requests: Mutex::default(),
            bytes: watch::Sender::new(0),
            accounts: self.0.clone(),
        });
        accounts.insert(tenant.to_owned(), Arc::downgrade(&account));
        account
    }
}

impl Account {
    fn limit_error(&self, limit: &str) -> Status {
        let message = format!(
            "tenant {} is at its limit of {limit} on this master; end some requests, or try again later",
            self.tenant
        );
        Status { message, ..too_many_requests(1) }
    }
}

impl Permit {
    /// # Errors
    /// 429 if the bytes do not fit the tenant's share.
    pub(crate) fn reserve(&self, bytes: usize) -> Result<Reservation, Status> {
        let reservation = self.reserve_unchecked(bytes);

        let buffered = *self.account.bytes.borrow();
        if buffered > MAX_BUFFERED_BYTES {
            let limit = format!("{} MiB for requests and unread responses", MAX_BUFFERED_BYTES >> 20);
            return Err(self.account.limit_error(&limit));
        }
        Ok(reservation)
    }

    /// Waits for room, for input that cannot be refused. `None` if there is none within [`STALL_TIMEOUT`].
    pub(crate) async fn reserve_when_free(&self, bytes: usize) -> Option<Reservation> {
        let mut buffered = self.account.bytes.subscribe();
        let room = async { buffered.wait_for(|buffered| buffered + bytes <= MAX_BUFFERED_BYTES).await.is_ok() };

        tokio::time::timeout(STALL_TIMEOUT, room).await.ok()?.then(|| self.reserve_unchecked(bytes))
    }

    /// Like [`Self::reserve`], until the request ends.
    pub(crate) fn hold(&self, bytes: usize) -> Result<(), Status> {
        self.reserve(bytes).map(|reservation| self.held.lock().push(reservation))
    }

    pub(super) fn reserve_unchecked(&self, bytes: usize) -> Reservation {
        self.account.bytes.send_modify(|buffered| *buffered += bytes);
        Reservation { account: self.account.clone(), bytes }
    }
}

impl Reservation {
    /// Keeps the reservation for as long as any part of `data` is in use, also in a connection's send buffer.
    pub(crate) fn attach(self, data: Bytes) -> Bytes {
        Bytes::from_owner(ReservedBytes { data, _reservation: self })
    }
}

impl AsRef<[u8]> for ReservedBytes {
    fn as_ref(&self) -> &[u8] {
        &self.data
    }
}

impl Drop for Account {
    fn drop(&mut self) {
        let mut accounts = self.accounts.lock();
        // A new request may have replaced the entry already.
        if accounts.get(&self.tenant).is_some_and(|account| account.strong_count() == 0) {
            accounts.remove(&self.tenant);
        }
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.account.requests.lock().entry(self.kind).and_modify(|open| *open -= 1);
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.account.bytes.send_modify(|buffered| *buffered -= self.bytes);
    }
}
