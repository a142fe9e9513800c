//! Field sets (upstream's `fieldpath.Set`), kept in `fieldsV1` form so that reading and writing need no conversion.

use raftsman_apimachinery::bounds::truncated;
use serde_json::{Map, Value};

/// Marks a path that has children as a member of the set. A leaf needs no marker.
const MEMBER_MARKER: &str = ".";

/// A tree of path elements: `f:name`, `k:{"key":"value"}`, `v:"value"` or `i:index`.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct FieldSet(Map<String, Value>);

impl FieldSet {
    /// Parses `fieldsV1`. Returns `None` if it is malformed.
    pub fn parse(value: Value) -> Option<Self> {
        fn is_set(map: &Map<String, Value>) -> bool {
            map.iter().all(|(element, child)| {
                let known =
                    element == MEMBER_MARKER || matches!(element.split_once(':'), Some(("f" | "k" | "v" | "i", _)));
                known && child.as_object().is_some_and(is_set)
            })
        }
        match value {
            Value::Object(map) if is_set(&map) => Some(Self(map)),
            _ => None,
        }
    }

    /// Returns the set in `fieldsV1` form.
    pub fn into_json(self) -> Value {
        Value::Object(self.0)
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Inserts the subtree of a path element. Use [`leaf`] for a member without children.
    pub(super) fn insert(&mut self, element: String, child: Value) {
        self.0.insert(element, child);
    }

    /// Converts the set into the tree node of a path that is a member itself.
    pub(super) fn into_member(mut self) -> Value {
        if !self.0.is_empty() {
            self.0.insert(MEMBER_MARKER.to_owned(), leaf());
        }

        Value::Object(self.0)
    }

    /// Converts the set into the tree node of a path that is not a member itself. `None` if it has no children.
    pub(super) fn into_children(self) -> Option<Value> {
        (!self.0.is_empty()).then_some(Value::Object(self.0))
    }

    /// [`Self::into_member`] or [`Self::into_children`].
    pub(super) fn into_node(self, is_member: bool) -> Option<Value> {
        if is_member { Some(self.into_member()) } else { self.into_children() }
    }

    pub(super) fn root(&self) -> Subtree<'_> {
        Subtree(&self.0)
    }

    pub(super) fn elements_mut(&mut self) -> &mut Map<String, Value> {
        &mut self.0
    }

    pub fn subtract(&mut self, other: &Self) {
        subtract(&mut self.0, &other.0);
    }

    pub fn add(&mut self, other: Self) {
        add(&mut self.0, other.0);
    }

    pub fn intersection(&self, other: &Self) -> Self {
        Self(intersection(&self.0, &other.0))
    }

    /// Returns readable paths such as `.spec.replicas`. The paths of one level precede their children.
    pub fn paths(&self) -> Vec<String> {
        let mut out = Vec::new();
        paths(&self.0, "", &mut out);
        out
    }
}

/// A member without children.
pub(super) fn leaf() -> Value {
    Value::Object(Map::new())
}

/// The part of a set at and below one path.
#[derive(Clone, Copy)]
pub(super) struct Subtree<'a>(&'a Map<String, Value>);

impl<'a> Subtree<'a> {
    /// Whether the path itself is in the set.
    pub fn is_member(self) -> bool {
        is_member(self.0)
    }

    pub fn child(self, element: &str) -> Option<Self> {
        self.0.get(element)?.as_object().map(Self)
    }

    pub fn children(self) -> impl Iterator<Item = (&'a str, Self)> {
        let children = self.0.iter().filter(|(element, _)| *element != MEMBER_MARKER);
        children.filter_map(|(element, child)| Some((element.as_str(), Self(child.as_object()?))))
    }
}

fn is_member(child: &Map<String, Value>) -> bool {
    child.is_empty() || child.contains_key(MEMBER_MARKER)
}

fn subtract(left: &mut Map<String, Value>, right: &Map<String, Value>) {
    for (element, right) in Subtree(right).children() {
        let Some(Value::Object(child)) = left.get_mut(element) else {
            continue;
        };

        let stays = is_member(child) && !right.is_member();
        if !stays {
            child.remove(MEMBER_MARKER);
        }

        subtract(child, right.0);
        if stays && child.len() == 1 {
            // Only the member marker is left, which a leaf does not need.
            child.remove(MEMBER_MARKER);
        } else if !stays && child.is_empty() {
            left.remove(element);
        }
    }
}

fn add(left: &mut Map<String, Value>, right: Map<String, Value>) {
    for (element, right) in right {
        match (left.get_mut(&element), right) {
            (Some(Value::Object(_)), Value::Object(_)) if element == MEMBER_MARKER => {}
            (Some(Value::Object(child)), Value::Object(right)) => {
                let member = is_member(child) || is_member(&right);
                add(child, right);
                if member && !child.is_empty() {
                    child.insert(MEMBER_MARKER.to_owned(), leaf());
                }
            }
            (_, right) => {
                left.insert(element, right);
            }
        }
    }
}

fn intersection(left: &Map<String, Value>, right: &Map<String, Value>) -> Map<String, Value> {
    let mut out = Map::new();
    for (element, right) in Subtree(right).children() {
        let Some(left) = Subtree(left).child(element) else {
            continue;
        };
        let child = FieldSet(intersection(left.0, right.0)).into_node(left.is_member() && right.is_member());
        out.extend(child.map(|child| (element.to_owned(), child)));
    }
    out
}

fn paths(set: &Map<String, Value>, path: &str, out: &mut Vec<String>) {
    let children: Vec<(String, Subtree<'_>)> = Subtree(set)
        .children()
        .map(|(element, child)| ([truncated(path), truncated(&format_element(element))].concat(), child))
        .collect();
    out.extend(children.iter().filter(|(_, child)| child.is_member()).map(|(path, _)| path.clone()));
    for (path, child) in &children {
        paths(child.0, path, out);
    }
}

/// Formats a path element for messages.
pub(super) fn format_element(element: &str) -> String {
    match element.split_once(':') {
        Some(("f", name)) => format!(".{name}"),
        Some(("k", keys)) => {
            let keys: Map<String, Value> = serde_json::from_str(keys).unwrap_or_default();
            let keys: Vec<String> = keys.iter().map(|(key, value)| format!("{key}={value}")).collect();
            format!("[{}]", keys.join(","))
        }
        Some(("v", value)) => format!("[={value}]"),
        Some((_, index)) => format!("[{index}]"),
        None => element.to_owned(),
    }
}
