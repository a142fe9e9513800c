//! Validation cache. Objects created in bulk from one template differ only in their names, so once one is valid,
//! validation is skipped for the rest.

use raftsman_api::volumes::TOKEN_VOLUME_PREFIX;
use rustc_hash::FxHasher;
use serde_json::Value;
use std::hash::{Hash, Hasher};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// Size of the direct-mapped cache.
const SLOT_COUNT: usize = 128;
/// Larger keys are not cached: they are rare and would use much memory.
const MAX_KEY_BYTES: usize = 16 * 1024;

/// The named values that determine whether an object is valid.
pub type CacheKey<'a> = Vec<(&'a str, &'a Value)>;

/// The key of an object that passed validation.
type OwnedKey = Vec<(String, Value)>;

#[derive(Clone, Default)]
struct Slot {
    hash: u64,
    /// Stored only on the second occurrence, because most objects are unique.
    valid_key: Option<Arc<OwnedKey>>,
}

struct ValidationCache(Mutex<Vec<Slot>>);

/// Shared by all kinds.
static CACHE: ValidationCache = ValidationCache::new();

/// Runs `validate`, unless an equivalent key has passed before.
pub(crate) fn validate_cached<T>(key: &[(&str, &Value)], validate: impl FnOnce() -> Vec<T>) -> Vec<T> {
    CACHE.validate_cached(key, validate)
}

impl ValidationCache {
    const fn new() -> Self {
        Self(Mutex::new(Vec::new()))
    }

    fn validate_cached<T>(&self, key: &[(&str, &Value)], validate: impl FnOnce() -> Vec<T>) -> Vec<T> {
        // A collision only evicts an entry, so the hash need not resist attacks.
        let mut hasher = FxHasher::default();
        let mut size = 0;
        for (name, value) in key {
            size += name.len();
            name.hash(&mut hasher);
            digest(value, &mut hasher, &mut size);
        }
        if size > MAX_KEY_BYTES {
            return validate();
        }

        let hash = hasher.finish();
        let index = usize::try_from(hash % SLOT_COUNT as u64).unwrap_or_default();
        let slot = self.slots().get(index).cloned().unwrap_or_default();
        let seen_before = slot.hash == hash;
        if seen_before && slot.valid_key.is_some_and(|valid_key| keys_match(&valid_key, key)) {
            return Vec::new();
        }

        let errors = validate();
        if errors.is_empty() {
            let valid_key = seen_before.then(|| {
                let to_owned = |(name, value): &(&str, &Value)| ((*name).to_owned(), (*value).clone());
                Arc::new(key.iter().map(to_owned).collect::<OwnedKey>())
            });

            let mut slots = self.slots();
            slots.resize(SLOT_COUNT, Slot::default());
            if let Some(index) = slots.get_mut(index) {
                *index = Slot { hash, valid_key };
            }
        }

        errors
    }

    fn slots(&self) -> MutexGuard<'_, Vec<Slot>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Whether this is a generated service account token volume name. It differs for each pod but does not affect validity.
fn is_generated_name(text: &str) -> bool {
    let generated = text.strip_prefix(TOKEN_VOLUME_PREFIX);
    generated.is_some_and(|generated| {
        generated.len() == 5 && generated.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit())
    })
}

fn digest(value: &Value, hasher: &mut FxHasher, size: &mut usize) {
    // Numbers and empty objects take memory, too.
    *size += 4;

    match value {
        Value::Null => hasher.write_u8(0),
        Value::Bool(flag) => flag.hash(hasher),
        Value::Number(number) => number.hash(hasher),
        Value::String(text) if is_generated_name(text) => hasher.write_u8(1),
        Value::String(text) => {
            *size += text.len();
            text.hash(hasher);
        }
        Value::Array(items) => {
            hasher.write_usize(items.len());
            items.iter().for_each(|item| digest(item, hasher, size));
        }
        Value::Object(map) => {
            hasher.write_usize(map.len());
            for (name, value) in map {
                *size += name.len();
                name.hash(hasher);
                digest(value, hasher, size);
            }
        }
    }
}

fn keys_match(valid_key: &[(String, Value)], key: &[(&str, &Value)]) -> bool {
    let mut generated = None;
    valid_key.len() == key.len()
        && valid_key
            .iter()
            .zip(key)
            .all(|((a, valid_key), (b, value))| names_match(a, b) && values_match(valid_key, value, &mut generated))
}

/// A name that contains a generated name never matches: it may refer to the one that was replaced.
fn names_match(left: &str, right: &str) -> bool {
    left == right && !left.contains(TOKEN_VOLUME_PREFIX)
}

/// Equality, except that one generated name may be consistently replaced by another.
fn values_match<'a>(left: &'a Value, right: &'a Value, generated: &mut Option<(&'a str, &'a str)>) -> bool {
    match (left, right) {
        (Value::String(left), Value::String(right)) if is_generated_name(left) && is_generated_name(right) => {
            let pair = (left.as_str(), right.as_str());
            *generated.get_or_insert(pair) == pair
        }
        (Value::Array(left), Value::Array(right)) => {
            left.len() == right.len()
                && left.iter().zip(right).all(|(left, right)| values_match(left, right, generated))
        }
        (Value::Object(left), Value::Object(right)) => {
            left.len() == right.len()
                && left
                    .iter()
                    .zip(right)
                    .all(|((a, left), (b, right))| names_match(a, b) && values_match(left, right, generated))
        }
        // It may refer to one of the two generated names and not to the other.
        (Value::String(text), _) if text.contains(TOKEN_VOLUME_PREFIX) => false,
        _ => left == right,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn runs_validation(cache: &ValidationCache, spec: &Value, errors: &[&'static str]) -> bool {
        let mut validated = false;
        let reported = cache.validate_cached(&[("spec", spec)], || {
            validated = true;
            errors.to_vec()
        });

        assert_eq!(reported, if validated { errors.to_vec() } else { Vec::new() });
        validated
    }

    #[test]
    fn skips_validation_after_two_successes() {
        let cache = ValidationCache::new();
        let runs_validation = |image: &str, volume: &str, mount: &str, errors: &[&'static str]| {
            runs_validation(&cache, &json!({ "image": image, "volume": [volume], "mount": mount }), errors)
        };

        let first = "kube-api-access-aaaaa";
        let second = "kube-api-access-bbbbb";

        assert!(runs_validation("a", first, first, &[]) && runs_validation("a", first, first, &[]));
        assert!(!runs_validation("a", first, first, &[]));
        assert!(!runs_validation("a", second, second, &[]), "only the generated name differs");
        assert!(runs_validation("a", first, second, &["no such volume"]), "the volume and mount names differ");
        assert!(runs_validation("a", "kube-api-access-AAAAA", first, &["no name"]));
        assert!(runs_validation("b", first, first, &[]));
    }

    #[test]
    fn never_caches_invalid_or_large_objects() {
        let cache = ValidationCache::new();
        let large = json!({ "text": "x".repeat(MAX_KEY_BYTES + 1) });
        for _ in 0..4 {
            assert!(runs_validation(&cache, &json!({ "wrong": 1 }), &["wrong"]));
            assert!(runs_validation(&cache, &large, &[]));
        }
    }
}
