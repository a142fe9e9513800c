//! A set of field paths, kept in the form in which `fieldsV1` writes it: nothing is converted when it is read or written.

use crate::bounds::truncated;
use serde_json::{Map, Value};

/// Stands among the steps below a path that is in the set itself. A path without steps below it needs none.
const ITSELF: &str = ".";

/// Field paths as a tree of steps: `f:name`, `k:{"key":"value"}`, `v:"value"` or `i:index`.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Fields(Map<String, Value>);

impl Fields {
    /// Reads `fieldsV1`; `None` for what is none.
    pub fn read(value: Value) -> Option<Self> {
        fn is_set(map: &Map<String, Value>) -> bool {
            map.iter().all(|(step, below)| {
                let known = step == ITSELF || matches!(step.split_once(':'), Some(("f" | "k" | "v" | "i", _)));
                known && below.as_object().is_some_and(is_set)
            })
        }
        match value {
            Value::Object(map) if is_set(&map) => Some(Self(map)),
            _ => None,
        }
    }

    /// As `fieldsV1` writes it.
    pub fn into_json(self) -> Value {
        Value::Object(self.0)
    }

    /// Nothing is in it.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Adds what lies below a step. A path that is in the set itself and has nothing below it is [`leaf`].
    pub(super) fn insert(&mut self, step: String, below: Value) {
        self.0.insert(step, below);
    }

    /// What stands at and below the path, as a value of the tree; `None` if nothing does.
    pub(super) fn into_node(mut self, itself: bool) -> Option<Value> {
        if itself && !self.0.is_empty() {
            self.0.insert(ITSELF.to_owned(), leaf());
        }
        (itself || !self.0.is_empty()).then_some(Value::Object(self.0))
    }

    /// The set as what lies below the object itself.
    pub(super) fn root(&self) -> Below<'_> {
        Below(&self.0)
    }

    /// Takes out what is in the other set.
    pub fn subtract(&mut self, other: &Self) {
        subtract(&mut self.0, &other.0);
    }

    /// Adds what is in the other set.
    pub fn add(&mut self, other: Self) {
        add(&mut self.0, other.0);
    }

    /// What is in both.
    pub fn common(&self, other: &Self) -> Self {
        Self(common(&self.0, &other.0))
    }

    /// The paths as people write them: `.spec.replicas`. Those of one level come before what lies below them.
    pub fn paths(&self) -> Vec<String> {
        let mut out = Vec::new();
        paths(&self.0, "", &mut out);
        out
    }
}

/// A path that is in the set and has nothing below it.
pub(super) fn leaf() -> Value {
    Value::Object(Map::new())
}

/// What a set holds below one path.
#[derive(Clone, Copy)]
pub(super) struct Below<'a>(&'a Map<String, Value>);

impl<'a> Below<'a> {
    /// The path itself is in the set.
    pub fn itself(self) -> bool {
        is_itself(self.0)
    }

    /// What is below a step.
    pub fn below(self, step: &str) -> Option<Self> {
        self.0.get(step)?.as_object().map(Self)
    }

    /// The steps below.
    pub fn steps(self) -> impl Iterator<Item = (&'a str, Self)> {
        let steps = self.0.iter().filter(|(step, _)| *step != ITSELF);
        steps.filter_map(|(step, below)| Some((step.as_str(), Self(below.as_object()?))))
    }
}

fn is_itself(below: &Map<String, Value>) -> bool {
    below.is_empty() || below.contains_key(ITSELF)
}

fn subtract(mine: &mut Map<String, Value>, theirs: &Map<String, Value>) {
    for (step, theirs) in Below(theirs).steps() {
        let Some(Value::Object(below)) = mine.get_mut(step) else {
            continue;
        };
        let stays = is_itself(below) && !theirs.itself();
        if !stays {
            below.remove(ITSELF);
        }
        subtract(below, theirs.0);
        if stays && below.len() == 1 {
            // Only the mark of the path itself is left, which a path without steps below does not need.
            below.remove(ITSELF);
        } else if !stays && below.is_empty() {
            mine.remove(step);
        }
    }
}

fn add(mine: &mut Map<String, Value>, theirs: Map<String, Value>) {
    for (step, theirs) in theirs {
        match (mine.get_mut(&step), theirs) {
            (Some(Value::Object(_)), Value::Object(_)) if step == ITSELF => {}
            (Some(Value::Object(below)), Value::Object(theirs)) => {
                let itself = is_itself(below) || is_itself(&theirs);
                add(below, theirs);
                if itself && !below.is_empty() {
                    below.insert(ITSELF.to_owned(), leaf());
                }
            }
            (_, theirs) => drop(mine.insert(step, theirs)),
        }
    }
}

fn common(mine: &Map<String, Value>, theirs: &Map<String, Value>) -> Map<String, Value> {
    let mut out = Map::new();
    for (step, theirs) in Below(theirs).steps() {
        let Some(mine) = Below(mine).below(step) else {
            continue;
        };
        let below = Fields(common(mine.0, theirs.0)).into_node(mine.itself() && theirs.itself());
        out.extend(below.map(|below| (step.to_owned(), below)));
    }
    out
}

fn paths(set: &Map<String, Value>, path: &str, out: &mut Vec<String>) {
    let steps: Vec<(String, Below<'_>)> =
        Below(set).steps().map(|(step, below)| ([truncated(path), truncated(&shown(step))].concat(), below)).collect();
    out.extend(steps.iter().filter(|(_, below)| below.itself()).map(|(path, _)| path.clone()));
    for (path, below) in &steps {
        paths(below.0, path, out);
    }
}

/// A step as people write it.
pub(super) fn shown(step: &str) -> String {
    match step.split_once(':') {
        Some(("f", name)) => format!(".{name}"),
        Some(("k", keys)) => {
            let keys: Map<String, Value> = serde_json::from_str(keys).unwrap_or_default();
            let keys: Vec<String> = keys.iter().map(|(key, value)| format!("{key}={value}")).collect();
            format!("[{}]", keys.join(","))
        }
        Some(("v", value)) => format!("[={value}]"),
        Some((_, index)) => format!("[{index}]"),
        None => step.to_owned(),
    }
}
