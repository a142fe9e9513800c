//! Basic authentication (RFC 7617). Hashes are computed off the workers, and correct passwords are remembered.

use crate::serve::policy::{BasicAuth, PasswordHash};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::{HeaderMap, HeaderValue, header};
use lru::LruCache;
use parking_lot::Mutex;
use ring::digest;
use std::sync::Arc;
use tokio::sync::Semaphore;

/// Limits the CPU that wrong passwords take from other requests.
const MAX_CONCURRENT_HASHES: usize = 2;
const MAX_CACHED_PASSWORDS: usize = 4096;

impl BasicAuth {
    pub(super) fn challenge(&self) -> HeaderValue {
        let realm = self.realm.replace('\\', r"\\").replace('"', "\\\"");
        HeaderValue::try_from(format!("Basic realm=\"{realm}\""))
            .unwrap_or_else(|_| HeaderValue::from_static("Basic realm=\"\""))
    }
}

#[derive(Debug)]
pub struct PasswordChecker {
    /// Digests of a hash and the password that matched it, so a changed hash invalidates its entry.
    verified: Mutex<LruCache<Vec<u8>, ()>>,
    permits: Arc<Semaphore>,
}

impl Default for PasswordChecker {
    fn default() -> Self {
        Self { verified: Mutex::new(LruCache::unbounded()), permits: Arc::new(Semaphore::new(MAX_CONCURRENT_HASHES)) }
    }
}

impl PasswordChecker {
    pub async fn check(&self, auth: &BasicAuth, headers: &HeaderMap) -> bool {
        let Some((user, password)) = credentials(headers) else { return false };
        let Some(hash) = auth.users.get(&user) else {
            // Take as long as for a wrong password, so that user names cannot be probed.
            if let Some(other) = auth.users.values().next() {
                self.verify(other, password).await;
            }
            return false;
        };
        let input = [hash.as_bytes(), b"\0".as_slice(), password.as_slice()].concat();
        let key = digest::digest(&digest::SHA256, &input).as_ref().to_vec();
        if self.verified.lock().get(&key).is_some() {
            return true;
        }
        let correct = self.verify(hash, password).await;
        if correct {
            let mut verified = self.verified.lock();
            verified.put(key, ());
            if verified.len() > MAX_CACHED_PASSWORDS {
                verified.pop_lru();
            }
        }
        correct
    }

    async fn verify(&self, hash: &PasswordHash, password: Vec<u8>) -> bool {
        let Ok(permit) = Arc::clone(&self.permits).acquire_owned().await else { return false };
        let hash = hash.clone();
        // The task holds the permit, because it continues if the client disconnects.
        let task = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            hash.verify(&password)
        });
        task.await.unwrap_or(false)
    }
}

fn credentials(headers: &HeaderMap) -> Option<(String, Vec<u8>)> {
    let (scheme, encoded) = headers.get(header::AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    let decoded = STANDARD.decode(encoded.trim()).ok().filter(|_| scheme.eq_ignore_ascii_case("basic"))?;
    let mut fields = decoded.splitn(2, |byte| *byte == b':');
    let (user, password) = (fields.next()?.to_vec(), fields.next()?.to_vec());
    Some((String::from_utf8(user).ok()?, password))
}
