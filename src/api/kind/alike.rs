//! Objects that are made by the hundred from one template differ in their names alone: where one was found right, the next is
//! right too, and is not looked at again.

use crate::volumes::TOKEN_VOLUME;
use serde_json::Value;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// Templates that are remembered, each in the one place that its hash gives it.
const PLACES: usize = 128;
/// Larger ones, in bytes of texts, are not: they are few, and would take much memory.
const LARGEST: usize = 16 * 1024;

/// What decides on whether an object is right, by names.
pub type Deciding<'a> = Vec<(&'a str, &'a Value)>;

/// What was right in one object.
type Right = Vec<(String, Value)>;

#[derive(Clone, Default)]
struct Place {
    hash: u64,
    /// From the second time on: most objects are not one of many.
    right: Option<Arc<Right>>,
}

/// See the module.
struct Alike(Mutex<Vec<Place>>);

/// Of all kinds.
static SEEN: Alike = Alike::new();

/// What `judge` finds wrong, and nothing where it found nothing in the same before.
pub(crate) fn judged<T>(deciding: &[(&str, &Value)], judge: impl FnOnce() -> Vec<T>) -> Vec<T> {
    SEEN.judged(deciding, judge)
}

impl Alike {
    const fn new() -> Self {
        Self(Mutex::new(Vec::new()))
    }

    fn judged<T>(&self, deciding: &[(&str, &Value)], judge: impl FnOnce() -> Vec<T>) -> Vec<T> {
        let mut hasher = DefaultHasher::new();
        let mut size = 0;
        for (name, value) in deciding {
            name.hash(&mut hasher);
            digest(value, &mut hasher, &mut size);
        }
        if size > LARGEST {
            return judge();
        }
        let hash = hasher.finish();
        let place = usize::try_from(hash % PLACES as u64).unwrap_or_default();
        let held = self.seen().get(place).cloned().unwrap_or_default();
        let again = held.hash == hash;
        if again && held.right.is_some_and(|right| is_same(&right, deciding)) {
            return Vec::new();
        }
        let wrong = judge();
        if wrong.is_empty() {
            let right = again.then(|| {
                let own = |(name, value): &(&str, &Value)| ((*name).to_owned(), (*value).clone());
                Arc::new(deciding.iter().map(own).collect::<Right>())
            });
            let mut seen = self.seen();
            seen.resize(PLACES, Place::default());
            if let Some(place) = seen.get_mut(place) {
                *place = Place { hash, right };
            }
        }
        wrong
    }

    fn seen(&self) -> MutexGuard<'_, Vec<Place>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A name that the server drew for the volume with a pod's token: another for each pod, and as good.
fn is_drawn(text: &str) -> bool {
    let drawn = text.strip_prefix(TOKEN_VOLUME);
    drawn.is_some_and(|drawn| {
        drawn.len() == 5 && drawn.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit())
    })
}

fn digest(value: &Value, hasher: &mut DefaultHasher, size: &mut usize) {
    // Numbers and empty objects take memory, too.
    *size += 4;
    match value {
        Value::Null => hasher.write_u8(0),
        Value::Bool(said) => said.hash(hasher),
        Value::Number(number) => number.hash(hasher),
        Value::String(text) if is_drawn(text) => hasher.write_u8(1),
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

fn is_same(right: &[(String, Value)], deciding: &[(&str, &Value)]) -> bool {
    let mut drawn = None;
    right.len() == deciding.len()
        && right.iter().zip(deciding).all(|((a, right), (b, value))| a == b && is_like(right, value, &mut drawn))
}

/// Equal, but for one name that was drawn anew wherever it stands.
fn is_like<'a>(one: &'a Value, other: &'a Value, drawn: &mut Option<(&'a str, &'a str)>) -> bool {
    match (one, other) {
        (Value::String(one), Value::String(other)) if is_drawn(one) && is_drawn(other) => {
            let pair = (one.as_str(), other.as_str());
            *drawn.get_or_insert(pair) == pair
        }
        (Value::Array(one), Value::Array(other)) => {
            one.len() == other.len() && one.iter().zip(other).all(|(one, other)| is_like(one, other, drawn))
        }
        (Value::Object(one), Value::Object(other)) => {
            let same_key = |a: &String, b: &String| a == b && !a.contains(TOKEN_VOLUME);
            one.len() == other.len()
                && one.iter().zip(other).all(|((a, one), (b, other))| same_key(a, b) && is_like(one, other, drawn))
        }
        // It may refer to one of the two generated names and not to the other.
        (Value::String(text), _) if text.contains(TOKEN_VOLUME) => false,
        _ => one == other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    /// Whether it is looked at.
    fn is_judged(alike: &Alike, spec: &Value, wrong: &[&'static str]) -> bool {
        let mut looked = false;
        let found = alike.judged(&[("spec", spec)], || {
            looked = true;
            wrong.to_vec()
        });
        assert_eq!(found, if looked { wrong.to_vec() } else { Vec::new() });
        looked
    }

    #[test]
    fn what_was_right_twice_is_not_looked_at_again() {
        let alike = Alike::new();
        let is_judged = |image: &str, volume: &str, mount: &str, wrong: &[&'static str]| {
            is_judged(&alike, &json!({ "image": image, "volume": [volume], "mount": mount }), wrong)
        };
        let (one, other) = ("kube-api-access-aaaaa", "kube-api-access-bbbbb");
        assert!(is_judged("a", one, one, &[]) && is_judged("a", one, one, &[]));
        assert!(!is_judged("a", one, one, &[]));
        assert!(!is_judged("a", other, other, &[]), "only its own name differs");
        assert!(is_judged("a", one, other, &["no such volume"]), "there the names are not the same");
        assert!(is_judged("a", "kube-api-access-AAAAA", one, &["no name"]));
        assert!(is_judged("b", one, one, &[]));
    }

    #[test]
    fn what_is_wrong_or_large_is_looked_at_each_time() {
        let (alike, large) = (Alike::new(), json!({ "text": "x".repeat(LARGEST + 1) }));
        for _ in 0..4 {
            assert!(is_judged(&alike, &json!({ "wrong": 1 }), &["wrong"]));
            assert!(is_judged(&alike, &large, &[]));
        }
    }
}
