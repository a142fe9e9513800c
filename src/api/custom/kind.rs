//! A custom kind in one of its versions.

use super::column::PrinterColumn;
use super::{Structural, fill, limits, rules};
use crate::jsonpath::Template;
use crate::kind::{Decoded, DeletionGrace, KindInfo, Moment, Schema, Strategy, Subresource};
use crate::metadata;
use crate::status::Cause;
use crate::value::{At, copy, remove, set};
use serde_json::{Map, Value};
use std::sync::Arc;

/// Metadata that only the server writes.
const SERVER_METADATA: &[&str] = &["creationTimestamp", "deletionTimestamp", "deletionGracePeriodSeconds", "selfLink"];

/// The rules of a custom kind in one version.
pub struct CustomKind {
    pub(super) info: KindInfo,
    pub(super) schema: Structural,
    /// What it says of `metadata`.
    pub(super) names: Structural,
    pub(super) columns: Vec<PrinterColumn>,
    /// Fields that field selectors may name, and where they are.
    pub(super) selectable: Vec<(&'static str, Option<Template>)>,
    pub(super) selectable_names: Vec<&'static str>,
    /// See [`Strategy::scale_paths`].
    pub(super) scale: [String; 3],
    /// The version in which objects are stored, if it is another.
    pub(super) storage: Option<Arc<CustomKind>>,
    /// See [`Strategy::converter`].
    pub(super) converter: Option<Value>,
    /// See [`Strategy::deprecation`].
    pub(super) deprecation: Option<String>,
    /// See [`Strategy::list_kind`].
    pub(super) list_kind: String,
    /// The revision of the definition. Objects that were written since are as it wants them.
    pub(super) since: u64,
}

impl CustomKind {
    fn has_status(&self) -> bool {
        self.info.has(Subresource::Status)
    }

    /// Whether stored JSON has this `apiVersion`. An object that is marked for deletion gets a new revision, but may keep an
    /// earlier storage version. The object's own `apiVersion` is stored before any nested one.
    fn is_in_own_version(&self, json: &[u8]) -> bool {
        const KEY: &[u8] = br#""apiVersion":""#;
        let start = json.windows(KEY.len()).position(|window| window == KEY);
        let value = start.and_then(|start| json.get(start + KEY.len()..)).unwrap_or_default();
        let mut parts = [self.info.group, "/", self.info.version, "\""].into_iter();
        parts.try_fold(value, |rest, part| rest.strip_prefix(part.as_bytes())).is_some()
    }

    /// Everything but metadata is what a generation counts; the status is not where it has a path of its own.
    fn counted(&self, object: &Value) -> Map<String, Value> {
        let fields = object.as_object().into_iter().flatten();
        let counts = |name: &str| name != "metadata" && !(name == "status" && self.has_status());
        fields.filter(|(name, _)| counts(name)).map(|(name, value)| (name.clone(), value.clone())).collect()
    }

    fn keep(object: &mut Value, old: &Value, fields: &[&str]) {
        for field in fields {
            copy(object, old, &format!("metadata.{field}"));
        }
    }

    /// What schema and rules say of the parts of an object that are new.
    fn faults(&self, object: &Value, old: Option<&Value>) -> Vec<Cause> {
        let mut causes = limits::new_faults(&self.schema, object, old);
        if causes.is_empty() {
            causes = rules::judge(&self.schema, object, old, false);
        }
        if self.info.has(Subresource::Scale) {
            causes.extend(self.scale_faults(object, old));
        }
        causes
    }

    /// The fields behind the scale subresource fit a `Scale`, whatever the schema allows.
    fn scale_faults(&self, object: &Value, old: Option<&Value>) -> Vec<Cause> {
        let changed = |path: &str| {
            Some(object.at(path)).filter(|value| !value.is_null() && old.is_none_or(|old| old.at(path) != *value))
        };
        let [spec_replicas, status_replicas, selector] = self.scale.each_ref().map(String::as_str);
        let is_count = |value: &Value| value.as_i64().is_some_and(|count| (0..=i64::from(i32::MAX)).contains(&count));
        let mut causes = Vec::new();
        for path in [spec_replicas, status_replicas] {
            if let Some(value) = changed(path).filter(|value| !is_count(value)) {
                causes.push(Cause::invalid(path, value.clone(), "should be a non-negative integer"));
            }
        }
        if let Some(value) = changed(selector).filter(|value| !selector.is_empty() && !value.is_string()) {
            causes.push(Cause::invalid(selector, value.clone(), "should be a label selector in string form"));
        }
        causes
    }
}

/// All of an object but its metadata.
fn content(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten().filter(|(field, _)| *field != "metadata")
}

impl Strategy for CustomKind {
    fn info(&self) -> &KindInfo {
        &self.info
    }

    fn schema(&self) -> Schema<'_> {
        Schema::Custom(&self.schema)
    }

    fn stored_as(&self) -> Option<&dyn Strategy> {
        self.storage.as_deref().map(|storage| storage as &dyn Strategy)
    }

    fn deprecation(&self) -> Option<&str> {
        self.deprecation.as_deref()
    }

    fn list_kind(&self) -> String {
        self.list_kind.clone()
    }

    fn converter(&self) -> Option<&Value> {
        self.converter.as_ref()
    }

    fn to_stored(&self, mut object: Value) -> Value {
        let Some(storage) = &self.storage else { return object };
        let version = storage.info.api_version();
        // Only the webhook can change the version. A delete writes the stored object back in the version that it has.
        if self.converter.is_some() && object.text("apiVersion") != version {
            return object;
        }
        set(&mut object, "apiVersion", version);
        // Readers of the storage version get the stored bytes, without another pass of pruning and defaulting.
        fill::prune(&storage.schema, &mut object, "", &mut Vec::new());
        fill::default(&storage.schema, &mut object);
        object
    }

    fn shown(&self, json: &[u8], revision: u64) -> Option<Value> {
        if self.storage.is_none() && revision > self.since && self.is_in_own_version(json) {
            return None;
        }
        let mut object: Value = serde_json::from_slice(json).ok()?;
        set(&mut object, "apiVersion", self.info.api_version());
        fill::prune(&self.schema, &mut object, "", &mut Vec::new());
        fill::default(&self.schema, &mut object);
        Some(object)
    }

    fn decode(&self, json: Value) -> Result<Decoded, Vec<Cause>> {
        let mut object = json;
        let mut causes = Vec::new();
        for (field, own) in [("apiVersion", self.info.api_version()), ("kind", self.info.kind.to_owned())] {
            let found = object.at(field);
            if found.is_null() {
                set(&mut object, field, own);
            } else if found.as_str() != Some(&own) {
                causes.push(Cause::invalid(field, found.clone(), format!("must be {own}")));
            }
        }
        if !causes.is_empty() {
            return Err(causes);
        }
        let mut unknown = Vec::new();
        if !object.at("metadata").is_object() {
            object["metadata"] = Value::Object(Map::new());
        }
        fill::decode_metadata(&self.schema, &mut object, "", &mut unknown)?;
        fill::prune(&self.schema, &mut object, "", &mut unknown);
        Ok(Decoded { object, unknown })
    }

    fn default(&self, object: &mut Value) {
        fill::default(&self.schema, object);
    }

    fn prepare_create(&self, object: &mut Value, moment: &Moment) {
        for field in SERVER_METADATA {
            remove(object, &format!("metadata.{field}"));
        }
        set(object, "metadata.creationTimestamp", moment.now.as_str());
        set(object, "metadata.generation", 1);
        if self.has_status() {
            remove(object, "status");
        }
    }

    fn keeps(&self, part: Option<Subresource>) -> &'static [&'static str] {
        match part {
            Some(Subresource::Status) => &["metadata", "spec"],
            _ if self.has_status() => &["status"],
            _ => &[],
        }
    }

    fn prepare_update(&self, object: &mut Value, old: &Value, part: Option<Subresource>) {
        if part == Some(Subresource::Status) {
            // Only the status is written, and who did that.
            let new = std::mem::replace(object, old.clone());
            for path in ["status", "metadata.managedFields", "metadata.resourceVersion"] {
                copy(object, &new, path);
            }
            return;
        }
        if self.has_status() {
            copy(object, old, "status");
        }
        Self::keep(object, old, SERVER_METADATA);
        Self::keep(object, old, &["generation", "generateName"]);
        if !object.has("metadata.uid") {
            Self::keep(object, old, &["uid"]);
        }
        if self.counted(object) != self.counted(old) {
            let generation = old.int("metadata.generation").unwrap_or(0);
            set(object, "metadata.generation", generation.saturating_add(1));
        }
    }

    fn validate(&self, object: &Value) -> Vec<Cause> {
        let mut causes = self.faults(object, None);
        if causes.is_empty() {
            // Those that do without an old value.
            causes = rules::judge(&self.schema, object, None, true);
        }
        // Names never change: they are judged only here.
        causes.extend(limits::faults(&self.names, object.at("metadata"), "metadata"));
        causes.extend(rules::judge_at(&self.names, object.at("metadata"), "metadata"));
        causes
    }

    fn validate_change(&self, object: &Value, old: &Value, part: Option<Subresource>) -> (Vec<Cause>, Vec<Cause>) {
        // Whatever its schema has become, an object can lose its finalizers.
        let same = content(object).eq(content(old));
        let own = if same { Vec::new() } else { self.faults(object, Some(old)) };
        (own, self.validate_update(object, old, part))
    }

    fn tolerated(&self, _: &Value) -> Vec<Cause> {
        // A rule has the same words for every wrong value, so a cause does not tell whether it is an old one.
        Vec::new()
    }

    fn validate_update(&self, object: &Value, old: &Value, _: Option<Subresource>) -> Vec<Cause> {
        let mut causes = metadata::validate_update(object, old);
        causes.extend(rules::judge(&self.schema, object, Some(old), true));
        causes
    }

    fn warnings(&self, _: &Value) -> Vec<String> {
        Vec::new()
    }

    fn scale_paths(&self) -> [&str; 3] {
        self.scale.each_ref().map(String::as_str)
    }

    fn orphans_by_default(&self) -> bool {
        false
    }

    fn returns_deleted(&self) -> bool {
        false
    }

    fn unconditional_update(&self) -> bool {
        false
    }

    fn creates_on_update(&self) -> bool {
        false
    }

    fn selectable_fields(&self) -> &[&'static str] {
        &self.selectable_names
    }

    fn fields(&self, object: &Value) -> Vec<(&'static str, String)> {
        let text = |path: &Option<Template>| path.as_ref().map(|path| path.fill(object)).unwrap_or_default();
        self.selectable.iter().map(|(name, path)| (*name, text(path))).collect()
    }

    fn index(&self, _: &Value) -> Vec<(&'static str, String)> {
        Vec::new()
    }

    fn columns(&self) -> Vec<Value> {
        PrinterColumn::definitions(&self.columns)
    }

    fn cells(&self, object: &Value, now: &str) -> Vec<Value> {
        let name = Value::from(object.text("metadata.name"));
        std::iter::once(name).chain(self.columns.iter().map(|column| column.cell(object, now))).collect()
    }

    fn deletion_grace(&self, _: &Value) -> DeletionGrace {
        DeletionGrace::Immediate
    }
}
