//! Basic authentication (RFC 7617). Hashes are computed off the workers, and correct passwords are remembered.

use crate::header_value::utf8_value;
use crate::serve::policy::decision::LocalResponse;
use crate::serve::policy::hash_queue::{HashQueue, Requester};
use crate::serve::policy::{BasicAuth, PasswordHash};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::{HeaderMap, HeaderValue, StatusCode, header};
use lru::LruCache;
use parking_lot::Mutex;
use ring::digest;
use std::time::Duration;

const QUEUE_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_CACHED_PASSWORDS: usize = 4096;

impl BasicAuth {
    pub(super) fn challenge(&self) -> HeaderValue {
        let realm = self.realm.replace('\\', r"\\").replace('"', "\\\"");
        utf8_value(format!("Basic realm=\"{realm}\"")).unwrap_or_else(|_| HeaderValue::from_static("Basic realm=\"\""))
    }
}

#[derive(Debug)]
pub struct PasswordChecker {
    /// Digests of a hash and the password that matched it, so a changed hash invalidates its entry.
    verified: Mutex<LruCache<Vec<u8>, ()>>,
    queue: HashQueue,
}

impl PasswordChecker {
    /// Wrong passwords can take at most half of the CPUs, or one.
    pub fn new(workers: usize) -> Self {
        Self { verified: Mutex::new(LruCache::unbounded()), queue: HashQueue::new((workers / 2).max(1)) }
    }

    /// Returns whether the request has the password of a user.
    pub async fn check(
        &self,
        auth: &BasicAuth,
        headers: &HeaderMap,
        requester: Requester<'_>,
    ) -> Result<bool, LocalResponse> {
        let Some((user, password)) = credentials(headers) else { return Ok(false) };
        if let Some(hash) = auth.users.get(&user) {
            return self.verify(hash, password, requester).await;
        }

        // Take as long as for a wrong password, so that user names cannot be probed.
        if let Some(other) = auth.users.values().next() {
            self.verify(other, [password.as_slice(), b"\xff"].concat(), requester).await?;
        }
        Ok(false)
    }

    async fn verify(
        &self,
        hash: &PasswordHash,
        password: Vec<u8>,
        requester: Requester<'_>,
    ) -> Result<bool, LocalResponse> {
        if hash.is_cheap() {
            return Ok(hash.verify(&password));
        }

        let input = [hash.as_bytes(), b"\0".as_slice(), password.as_slice()].concat();
        let key = digest::digest(&digest::SHA256, &input).as_ref().to_vec();
        let is_verified = || self.verified.lock().get(&key).is_some();
        if is_verified() {
            return Ok(true);
        }

        let turn = tokio::time::timeout(QUEUE_TIMEOUT, self.queue.wait(requester)).await.ok().flatten();
        let turn = turn.ok_or((StatusCode::SERVICE_UNAVAILABLE, "too many passwords are waiting to be checked"))?;
        // Browsers send the same password with several requests at once.
        if is_verified() {
            return Ok(true);
        }

        let hash = hash.clone();
        // The task holds the turn, because it continues if the client disconnects.
        let task = tokio::task::spawn_blocking(move || (hash.verify(&password), turn));
        let Ok((true, _turn)) = task.await else { return Ok(false) };

        let mut verified = self.verified.lock();
        verified.put(key, ());
        if verified.len() > MAX_CACHED_PASSWORDS {
            verified.pop_lru();
        }

        Ok(true)
    }
}

fn credentials(headers: &HeaderMap) -> Option<(String, Vec<u8>)> {
    let (scheme, encoded) = headers.get(header::AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    let decoded = STANDARD.decode(encoded.trim()).ok().filter(|_| scheme.eq_ignore_ascii_case("basic"))?;
    let mut fields = decoded.splitn(2, |byte| *byte == b':');
    let user = fields.next()?.to_vec();
    let password = fields.next()?.to_vec();
    Some((String::from_utf8(user).ok()?, password))
}
