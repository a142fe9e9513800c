//! Reads and writes JSON values by dotted field paths. Not for map keys, which may contain dots.
//!
//! `tests/field_paths` checks the literal paths of all crates against the schema.

use serde_json::{Map, Value};

static NULL: Value = Value::Null;

/// Read access by dotted path. A missing value reads as null, empty or `None`.
pub trait At {
    /// The value at a path such as `spec.template`; null if any step is missing.
    fn at(&self, path: &str) -> &Value;

    /// The string at `path`, or an empty one.
    fn text(&self, path: &str) -> &str {
        self.at(path).as_str().unwrap_or("")
    }

    /// The integer at `path`.
    fn int(&self, path: &str) -> Option<i64> {
        self.at(path).as_i64()
    }

    /// The boolean at `path`, or false.
    fn flag(&self, path: &str) -> bool {
        self.at(path).as_bool().unwrap_or(false)
    }

    /// The list at `path`, or an empty one.
    fn list(&self, path: &str) -> &[Value] {
        self.at(path).as_array().map_or(&[], Vec::as_slice)
    }

    /// The object at `path`.
    fn map(&self, path: &str) -> Option<&Map<String, Value>> {
        self.at(path).as_object()
    }

    /// Whether a non-null value is at `path`.
    fn has(&self, path: &str) -> bool {
        !self.at(path).is_null()
    }
}

impl At for Value {
    fn at(&self, path: &str) -> &Value {
        // Paths are short, so a plain byte loop is faster than `find`, which has alignment overhead.
        let dot = path.bytes().position(|byte| byte == b'.');
        let (segment, rest) = dot.and_then(|dot| path.split_at_checked(dot)).unwrap_or((path, ""));
        let child = self.as_object().and_then(|map| map.get(segment)).unwrap_or(&NULL);
        if rest.is_empty() { child } else { child.at(rest.get(1..).unwrap_or("")) }
    }
}

/// The object at `path`, created with its parents if missing. `None` if a non-object is in the way.
pub fn ensure<'a>(value: &'a mut Value, path: &str) -> Option<&'a mut Map<String, Value>> {
    let mut current = value;
    for segment in path.split('.').filter(|segment| !segment.is_empty()) {
        let map = current.as_object_mut()?;
        // `entry` would allocate a key even if the parent exists, as it usually does.
        if !map.contains_key(segment) {
            map.insert(segment.to_owned(), Value::Null);
        }

        let next = map.get_mut(segment)?;
        if next.is_null() {
            *next = Value::Object(Map::new());
        }
        current = next;
    }

    current.as_object_mut()
}

/// Splits `a.b.c` into `a.b` and `c`.
fn split(path: &str) -> (&str, &str) {
    path.rsplit_once('.').unwrap_or(("", path))
}

/// Sets the value at `path`, creating parents. Null removes the value.
pub fn set(value: &mut Value, path: &str, new: impl Into<Value>) {
    let new = new.into();
    if new.is_null() {
        remove(value, path);
        return;
    }
    let (parent, last) = split(path);
    if let Some(map) = ensure(value, parent) {
        map.insert(last.to_owned(), new);
    }
}

/// Sets the value at a path unless one is there.
pub fn set_default(value: &mut Value, path: &str, new: impl Into<Value>) {
    if value.at(path).is_null() {
        set(value, path, new);
    }
}

pub fn remove(value: &mut Value, path: &str) -> Option<Value> {
    let (parent, last) = split(path);
    let mut current = value;
    for segment in parent.split('.').filter(|segment| !segment.is_empty()) {
        current = current.get_mut(segment)?;
    }
    current.as_object_mut()?.remove(last)
}

/// Copies the value at `path` from another object, or removes it if it is absent there.
pub fn copy(value: &mut Value, from: &Value, path: &str) {
    match from.at(path) {
        Value::Null => {
            remove(value, path);
        }
        // Comparing is much cheaper than cloning.
        source if source == value.at(path) => {}
        source => set(value, path, source.clone()),
    }
}

pub fn at_mut<'a>(value: &'a mut Value, path: &str) -> Option<&'a mut Value> {
    path.split('.').try_fold(value, |value, segment| value.get_mut(segment))
}

/// The items of the list at `path`, or an empty slice.
pub fn list_mut<'a>(value: &'a mut Value, path: &str) -> &'a mut [Value] {
    at_mut(value, path).and_then(Value::as_array_mut).map_or(&mut [], Vec::as_mut_slice)
}

/// Appends to the list at `path`, creating it if needed.
pub fn push(value: &mut Value, path: &str, item: Value) {
    match at_mut(value, path) {
        Some(Value::Array(items)) => items.push(item),
        _ => set(value, path, vec![item]),
    }
}

/// Maximum nesting depth of lists and objects that the JSON parser accepts.
pub const MAX_DEPTH: usize = 127;

/// Nesting depth of a value, 0 for a scalar. Stops and returns `None` above `limit`.
pub fn depth_within(value: &Value, limit: usize) -> Option<usize> {
    fn children_depth<'a>(mut inner: impl Iterator<Item = &'a Value>, limit: usize) -> Option<usize> {
        let remaining = limit.checked_sub(1)?;
        inner.try_fold(0, |max, value| Some(max.max(depth_within(value, remaining)?))).map(|depth| depth + 1)
    }
    match value {
        Value::Array(items) => children_depth(items.iter(), limit),
        Value::Object(map) => children_depth(map.values(), limit),
        _ => Some(0),
    }
}

/// Size of a value as JSON, in bytes. Stops and returns `None` above `limit`.
pub fn size_within(value: &Value, limit: usize) -> Option<usize> {
    struct LimitWriter(usize);

    impl std::io::Write for LimitWriter {
        fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
            self.0 = self.0.checked_sub(bytes.len()).ok_or(std::io::ErrorKind::FileTooLarge)?;
            Ok(bytes.len())
        }

        fn flush(&mut self) -> std::io::Result<()> {
            Ok(())
        }
    }

    let mut remaining = LimitWriter(limit);
    serde_json::to_writer(&mut remaining, value).ok()?;
    Some(limit - remaining.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn max_depth_matches_json_parser_limit() {
        let nested = |levels| (0..levels).fold(Value::Null, |inner, _| Value::Array(vec![inner]));
        for (levels, parses) in [(0, true), (1, true), (MAX_DEPTH, true), (MAX_DEPTH + 1, false)] {
            let value = nested(levels);
            assert_eq!(depth_within(&value, MAX_DEPTH), parses.then_some(levels));
            assert_eq!(serde_json::from_str::<Value>(&value.to_string()).is_ok(), parses, "{levels}");
        }
        let wide = serde_json::json!({ "a": { "b": [1, [2]] }, "c": 3 });
        assert_eq!(depth_within(&wide, 9), Some(4));
        assert_eq!(size_within(&wide, 100), Some(wide.to_string().len()));
        assert_eq!(size_within(&wide, wide.to_string().len() - 1), None);
    }
}
