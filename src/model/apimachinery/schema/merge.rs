//! Merge and ownership rules of lists and maps.

use super::facts::{self, FieldFacts, TypeFacts};
use serde_json::Value;
use std::collections::HashMap;
use std::sync::OnceLock;

/// The ownership granularity of a list (`x-kubernetes-list-type`).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum ListKind {
    /// Owned as a single value.
    Atomic,
    /// Scalars, each owned separately.
    Set,
    /// Items identified by these key fields.
    Map(&'static [&'static str]),
    /// A map that is owned as a single value (`x-kubernetes-map-type: atomic`).
    AtomicMap,
    /// A struct whose fields are owned separately here, although its type is atomic (`x-kubernetes-map-type: granular`).
    GranularMap,
    /// Not tagged.
    #[default]
    Untagged,
}

/// `x-kubernetes-patch-strategy`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PatchStrategy {
    /// Not tagged: lists are replaced, objects merged.
    Replace,
    /// `merge`.
    Merge,
    /// `merge,retainKeys`.
    MergeRetainKeys,
    /// `retainKeys`.
    RetainKeys,
}

/// How one field merges.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FieldRule {
    /// Used by server-side apply.
    pub list: ListKind,
    /// Used by strategic merge patch.
    pub strategy: PatchStrategy,
    /// `x-kubernetes-patch-merge-key`, empty for lists of scalars.
    pub merge_key: &'static str,
}

impl FieldRule {
    /// Builds the rule from upstream's tags, or returns `None` if there are none. The rule is leaked: like
    /// [`super::Definitions`], it lives as long as the process.
    pub(super) fn from_facts(field: &FieldFacts) -> Option<&'static Self> {
        let list = match (field.attribute("list-type"), field.attribute("map-type")) {
            (Some("atomic"), _) => ListKind::Atomic,
            (Some("set"), _) => ListKind::Set,
            (Some("map"), _) => {
                let keys = field.attribute("list-map-keys").unwrap_or("");
                ListKind::Map(keys.split(',').collect::<Vec<_>>().leak())
            }
            (_, Some("atomic")) => ListKind::AtomicMap,
            (_, Some("granular")) => ListKind::GranularMap,
            _ => ListKind::Untagged,
        };

        let strategy = match field.attribute("patch-strategy") {
            Some("merge") => PatchStrategy::Merge,
            Some("merge,retainKeys" | "retainKeys,merge") => PatchStrategy::MergeRetainKeys,
            Some("retainKeys") => PatchStrategy::RetainKeys,
            _ => PatchStrategy::Replace,
        };

        if list == ListKind::Untagged && strategy == PatchStrategy::Replace {
            return None;
        }

        let merge_key = field.attribute("patch-merge-key").unwrap_or("");
        Some(Box::leak(Box::new(Self { list, strategy, merge_key })))
    }
}

/// The default for a [`ListKind::Map`] key field that an item omits: the field's default in the item type, unless that
/// is a zero value.
pub fn key_default(key: &str) -> Option<&'static Value> {
    static DEFAULTS: OnceLock<HashMap<&str, Value>> = OnceLock::new();
    let defaults = DEFAULTS.get_or_init(|| {
        let mut defaults = HashMap::new();
        for type_facts in facts::all() {
            for field in type_facts.fields() {
                let items = field.shape.strip_prefix("[]").and_then(|word| facts::reference(type_facts.package, word));
                let (Some(items), Some(keys)) = (items, field.attribute("list-map-keys")) else {
                    continue;
                };

                let items = facts::index_of(&items).and_then(|index| facts::all().get(index));
                let keyed = items
                    .into_iter()
                    .flat_map(TypeFacts::fields)
                    .filter(|key_field| keys.split(',').any(|key| key == key_field.name));
                let declared = keyed.filter_map(|key_field| {
                    Some((key_field.name, serde_json::from_str::<Value>(key_field.attribute("default")?).ok()?))
                });
                defaults.extend(declared.filter(|(_, value)| value.as_str() != Some("") && value.as_i64() != Some(0)));
            }
        }

        defaults
    });

    defaults.get(key)
}
