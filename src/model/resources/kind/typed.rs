//! Built-in kinds: the [`Kind`] trait for what is specific to each, and the [`Strategy`] that they all share.

use crate::kind::{
    CacheKey, ChangeCauses, Column, Decoded, DeletionGrace, KindInfo, RequestTime, Schema, Strategy, Subresource,
    server_metadata, validate_cached,
};
use crate::kinds::pod;
use crate::meta_validation;
use crate::registry;
use k8s_openapi::schemars::JsonSchema;
use k8s_openapi::{ListableResource, Resource};
use raftsman_apimachinery::schema::{self, Field, Shape};
use raftsman_apimachinery::status::Cause;
use raftsman_apimachinery::value::{At, copy, list_mut, remove, set, set_default};
use raftsman_decode::{FromValue, typed};
use serde_json::Value;
use std::collections::HashSet;
use std::marker::PhantomData;

/// The behavior specific to one built-in kind. Each kind has one file and one line in [`crate::registry`].
pub trait Kind: Send + Sync + 'static {
    type Object: FromValue + JsonSchema + ListableResource + 'static;
    const INFO: KindInfo;
    /// Columns of `kubectl get`.
    const COLUMNS: &'static [Column];
    /// Dotted paths that field selectors may name.
    const SELECTABLE: &'static [&'static str] = &[];
    /// Paths that a write to `/status` leaves unchanged, besides server-managed metadata.
    const STATUS_PRESERVED_PATHS: &'static [&'static str] = &["spec"];

    /// A create may carry a status (nodes that register themselves).
    const CREATES_STATUS: bool = false;

    /// Whether dependents are orphaned by default, as for kinds that predate the garbage collector.
    const ORPHANS_BY_DEFAULT: bool = false;

    /// Whether a delete returns the object instead of a Status (upstream `ReturnDeletedObject`).
    const RETURNS_DELETED: bool = false;

    /// Whether an update without a resourceVersion is allowed (upstream `AllowUnconditionalUpdate`).
    const UNCONDITIONAL_UPDATE: bool = true;

    /// Whether an update of a missing object creates it (upstream `AllowCreateOnUpdate`).
    const CREATES_ON_UPDATE: bool = false;

    /// See [`Strategy::deprecation_warning`].
    const DEPRECATION: Option<&'static str> = None;

    /// Group, version and plural of the storage version, unless it is this one.
    const STORED_AS: Option<[&'static str; 3]> = None;

    /// Converts an object to the storage version.
    fn to_stored(object: Value) -> Value {
        object
    }

    /// Converts an object from the storage version.
    fn from_stored(object: Value) -> Value {
        object
    }

    /// The name of a selectable field in the storage version.
    fn stored_field(path: &str) -> &str {
        path
    }

    fn default(_object: &mut Value) {}

    /// Sets or clears fields on create, other than status and generation.
    fn prepare_create(_object: &mut Value) {}

    /// Restores fields from the old object on update, other than status and generation.
    fn prepare_update(_object: &mut Value, _old: &Value, _subresource: Option<Subresource>) {}

    /// See [`Strategy::set_update_times`].
    fn set_update_times(_object: &mut Value, _old: &Value, _time: &RequestTime) {}

    /// Whether this update increments `metadata.generation`.
    fn increments_generation(object: &Value, old: &Value) -> bool {
        object.at("spec") != old.at("spec")
    }

    /// Updates an object that is about to be deleted.
    fn prepare_delete(_object: &mut Value, _time: &RequestTime) {}

    fn validate(object: &Self::Object) -> Vec<Cause>;

    /// Validates an updated object in place of [`Kind::validate`], for kinds whose updates skip or relax some of its rules.
    fn validate_updated(object: &Self::Object, _old: &Self::Object, _subresource: Option<Subresource>) -> Vec<Cause> {
        Self::validate(object)
    }

    /// Everything that determines validity, for kinds that are created in bulk from templates. `None` disables the
    /// validation cache.
    fn validation_cache_key(_object: &Value) -> Option<CacheKey<'_>> {
        None
    }

    /// Whether an update is known to be valid without decoding the spec: the object can be decoded, [`Kind::validate`] finds
    /// nothing that it would not find in `old`, and [`Kind::validate_update`] finds nothing. If not, both are run.
    fn is_trivial_update(_object: &Value, _old: &Value, _subresource: Option<Subresource>) -> bool {
        false
    }

    fn validate_update(_object: &Self::Object, _old: &Self::Object, _subresource: Option<Subresource>) -> Vec<Cause> {
        Vec::new()
    }

    /// See [`Strategy::validate_client_update`].
    fn validate_client_update(_object: &Value, _old: &Value, _subresource: Option<Subresource>) -> Vec<Cause> {
        Vec::new()
    }

    /// Warnings that depend on a new object as it is before `prepare_create`.
    fn create_warnings(_object: &Value) -> Vec<String> {
        Vec::new()
    }

    /// Warnings for valid but surprising content.
    fn warnings(_object: &Value) -> Vec<String> {
        Vec::new()
    }

    /// The warnings for an update. By default, an object with a generation repeats [`Kind::warnings`] only when its spec
    /// changes, because other writers may not know the spec.
    fn update_warnings(object: &Value, old: &Value, subresource: Option<Subresource>) -> Vec<String> {
        if subresource.is_some() {
            return Vec::new();
        }

        let mut warnings = Self::warnings(object);
        if warnings.is_empty() || !Self::INFO.counts_generations {
            return warnings;
        }

        if ["spec", "template"].iter().all(|path| object.at(path) == old.at(path)) {
            let old_warnings: HashSet<String> = Self::warnings(old).into_iter().collect();
            warnings.retain(|warning| !old_warnings.contains(warning));
        }
        warnings
    }

    /// The value of a selectable field.
    fn field(object: &Value, path: &'static str) -> String {
        field_to_string(object.at(path))
    }

    /// Entries of the reverse index.
    fn index(_object: &Value) -> Vec<(&'static str, String)> {
        Vec::new()
    }

    /// One row of the table.
    fn cells(object: &Value, now: &str) -> Vec<Value>;

    /// The grace period for a delete that specifies none.
    fn deletion_grace(_object: &Value) -> DeletionGrace {
        DeletionGrace::Immediate
    }
}

fn field_to_string(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}

/// Go's zero time, for which Go clients send `null`.
const ZERO_TIME: &str = "0001-01-01T00:00:00Z";

/// Fills in `lastTransitionTime` where the condition type requires it. Otherwise the object could not be deserialized.
fn default_transition_times(info: &KindInfo, object: &mut Value) {
    let conditions = object.list("status.conditions");
    if conditions.iter().all(|condition| condition.has("lastTransitionTime")) || !requires_transition_time(info) {
        return;
    }
    for condition in list_mut(object, "status.conditions").iter_mut().filter(|condition| condition.is_object()) {
        set_default(condition, "lastTransitionTime", ZERO_TIME);
    }
}

fn requires_transition_time(info: &KindInfo) -> bool {
    fn field(shape: &Shape, name: &str) -> Option<&'static Field> {
        let Shape::Struct(index) = shape else { return None };
        registry::definitions().get(*index)?.fields.get(name)
    }
    let conditions = field(registry::shape(info), "status").and_then(|status| field(&status.shape, "conditions"));
    let Some(Shape::List(condition)) = conditions.map(|field| &field.shape) else { return false };
    field(condition, "lastTransitionTime").is_some_and(|time| time.required)
}

/// The [`Strategy`] of a [`Kind`].
pub struct Typed<K>(PhantomData<fn() -> K>);

impl<K> Typed<K> {
    pub const NEW: Self = Self(PhantomData);
}

impl<K: Kind> Strategy for Typed<K> {
    fn info(&self) -> &KindInfo {
        const { &K::INFO }
    }

    fn schema(&self) -> Schema<'_> {
        Schema::BuiltIn(registry::shape(&K::INFO))
    }

    fn stored_as(&self) -> Option<&dyn Strategy> {
        let [group, version, plural] = K::STORED_AS?;
        registry::by_resource(group, version, plural).map(|kind| &**kind)
    }

    /// Called while the registry is being built, so it must not look up the storage version.
    fn stored_resource(&self) -> [&'static str; 2] {
        K::STORED_AS.map_or([K::INFO.group, K::INFO.plural], |[group, _, plural]| [group, plural])
    }

    fn to_stored(&self, object: Value) -> Value {
        K::to_stored(object)
    }

    fn convert_stored(&self, json: &[u8], _: u64) -> Option<Value> {
        let mut object = K::STORED_AS.and_then(|_| serde_json::from_slice(json).ok()).map(K::from_stored)?;
        crate::unset_fields::add_unset_fields(self.schema(), &mut object);
        Some(object)
    }

    fn stored_field<'a>(&self, path: &'a str) -> &'a str {
        K::stored_field(path)
    }

    fn decode(&self, json: Value) -> Result<Decoded, Vec<Cause>> {
        let mut decoded = schema::decode(registry::definitions(), registry::shape(&K::INFO), json)?;

        let mut causes = Vec::new();
        for (field, expected) in [("apiVersion", K::Object::API_VERSION), ("kind", K::Object::KIND)] {
            let actual = decoded.object.text(field);
            if !actual.is_empty() && actual != expected {
                causes.push(Cause::invalid(field, actual, format!("must be {expected}")));
            }
            set_default(&mut decoded.object, field, expected);
        }
        if !causes.is_empty() {
            return Err(causes);
        }

        set_default(&mut decoded.object, "metadata", Value::Object(serde_json::Map::new()));
        Ok(decoded)
    }

    fn default(&self, object: &mut Value) {
        K::default(object);
        default_transition_times(&K::INFO, object);
    }

    fn prepare_create(&self, object: &mut Value, time: &RequestTime) {
        pod::drop_disabled_fields(&K::INFO, object, &Value::Null);
        server_metadata::initialize(object, time);
        if K::INFO.has_subresource(Subresource::Status) && !K::CREATES_STATUS {
            remove(object, "status");
        }
        if K::INFO.counts_generations {
            set(object, "metadata.generation", 1);
        }
        K::prepare_create(object);
    }

    fn preserved_paths(&self, subresource: Option<Subresource>) -> &'static [&'static str] {
        match subresource {
            Some(Subresource::Status) => K::STATUS_PRESERVED_PATHS,
            Some(Subresource::Approval) => &["spec", "status.certificate"],
            // What is approved must not change.
            None if K::INFO.has_subresource(Subresource::Approval) => &["spec", "status"],
            None
            | Some(
                Subresource::Scale | Subresource::Finalize | Subresource::EphemeralContainers | Subresource::Resize,
            ) if K::INFO.has_subresource(Subresource::Status) => &["status"],
            // A binding sets both the node and the scheduled condition.
            _ => &[],
        }
    }

    fn prepare_update(&self, object: &mut Value, old: &Value, subresource: Option<Subresource>) {
        if subresource != Some(Subresource::Status) {
            pod::drop_disabled_fields(&K::INFO, object, old);
        }
        if subresource == Some(Subresource::EphemeralContainers) {
            let new = std::mem::replace(object, old.clone());
            for path in ["metadata.managedFields", "metadata.resourceVersion", "spec.ephemeralContainers"] {
                copy(object, &new, path);
            }
        }

        for path in self.preserved_paths(subresource) {
            copy(object, old, path);
        }
        server_metadata::restore(object, old, subresource);
        K::prepare_update(object, old, subresource);

        let may_increment = matches!(subresource, None | Some(Subresource::EphemeralContainers | Subresource::Resize));
        if K::INFO.counts_generations && may_increment && K::increments_generation(object, old) {
            let generation = old.int("metadata.generation").unwrap_or(0);
            set(object, "metadata.generation", generation.saturating_add(1));
        }
    }

    fn set_update_times(&self, object: &mut Value, old: &Value, time: &RequestTime) {
        K::set_update_times(object, old, time);
    }

    fn validate(&self, object: &Value) -> Vec<Cause> {
        let validate = || typed(object).map_or_else(|causes| causes, |object| K::validate(&object));
        match K::validation_cache_key(object) {
            Some(key) => validate_cached(&key, validate),
            None => validate(),
        }
    }

    fn validate_update(&self, object: &Value, old: &Value, subresource: Option<Subresource>) -> Vec<Cause> {
        self.validate_change(object, old, subresource).update
    }

    fn validate_change(&self, object: &Value, old: &Value, subresource: Option<Subresource>) -> ChangeCauses {
        let mut update_causes = meta_validation::validate_update(object, old);
        if subresource == Some(Subresource::Status) && matches!(K::INFO.group, "" | "apps") {
            update_causes.extend(negative_counts(object.at("status"), old.at("status")));
        }

        if K::is_trivial_update(object, old, subresource) {
            return ChangeCauses { object: Vec::new(), update: update_causes };
        }

        let object_causes = match (typed::<K::Object>(object), typed::<K::Object>(old)) {
            (Ok(object), Ok(old)) => {
                update_causes.extend(K::validate_update(&object, &old, subresource));
                K::validate_updated(&object, &old, subresource)
            }
            (Ok(object), Err(causes)) => {
                update_causes.extend(causes);
                K::validate(&object)
            }
            (Err(causes), _) => {
                update_causes.extend(causes.iter().cloned());
                causes
            }
        };

        ChangeCauses { object: object_causes, update: update_causes }
    }

    fn validate_client_update(&self, object: &Value, old: &Value, subresource: Option<Subresource>) -> Vec<Cause> {
        K::validate_client_update(object, old, subresource)
    }

    fn prepare_delete(&self, object: &mut Value, time: &RequestTime) {
        K::prepare_delete(object, time);
    }

    fn create_warnings(&self, object: &Value) -> Vec<String> {
        K::create_warnings(object)
    }

    fn warnings(&self, object: &Value) -> Vec<String> {
        K::warnings(object)
    }

    fn update_warnings(&self, object: &Value, old: &Value, subresource: Option<Subresource>) -> Vec<String> {
        K::update_warnings(object, old, subresource)
    }

    fn orphans_by_default(&self) -> bool {
        K::ORPHANS_BY_DEFAULT
    }

    fn deprecation_warning(&self) -> Option<&str> {
        K::DEPRECATION
    }

    fn returns_deleted(&self) -> bool {
        K::RETURNS_DELETED
    }

    fn unconditional_update(&self) -> bool {
        K::UNCONDITIONAL_UPDATE
    }

    fn creates_on_update(&self) -> bool {
        K::CREATES_ON_UPDATE
    }

    fn selectable_fields(&self) -> &[&'static str] {
        K::SELECTABLE
    }

    fn fields(&self, object: &Value) -> Vec<(&'static str, String)> {
        K::SELECTABLE.iter().map(|path| (*path, K::field(object, path))).collect()
    }

    fn index(&self, object: &Value) -> Vec<(&'static str, String)> {
        K::index(object)
    }

    fn columns(&self) -> Vec<Value> {
        K::COLUMNS.iter().map(Column::definition).collect()
    }

    fn cells(&self, object: &Value, now: &str) -> Vec<Value> {
        K::cells(object, now)
    }

    fn deletion_grace(&self, object: &Value) -> DeletionGrace {
        K::deletion_grace(object)
    }
}

/// Top-level numbers in the status of a pod or workload are counts and generations, and must not be negative.
fn negative_counts<'a>(status: &'a Value, old: &'a Value) -> impl Iterator<Item = Cause> + 'a {
    let fields = status.as_object().into_iter().flatten();
    let negative =
        fields.filter(|(name, value)| value.as_i64().is_some_and(i64::is_negative) && old.get(name) != Some(value));
    negative.map(|(name, value)| {
        Cause::invalid(format!("status.{name}"), value.clone(), "must be greater than or equal to 0")
    })
}
