//! A built-in kind: what is special about it, and the rules that all built-in kinds share.

use crate::kind::unaccounted::Unaccounted;
use crate::kind::{Column, Deciding, Decoded, DeletionGrace, KindInfo, Moment, Schema, Strategy, Subresource, judged};
use crate::metadata;
use crate::registry;
use crate::schema::{self, Field, Shape};
use crate::status::Cause;
use crate::value::{At, copy, list_mut, remove, set, set_default};
use k8s_openapi::schemars::JsonSchema;
use k8s_openapi::{ListableResource, Resource};
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::marker::PhantomData;

/// What one built-in kind has of its own. Each is one file and one line in [`crate::registry`].
pub trait Kind: Send + Sync + 'static {
    /// Its type.
    type Object: DeserializeOwned + JsonSchema + ListableResource + 'static;
    /// Names and scope.
    const INFO: KindInfo;
    /// Columns of `kubectl get`.
    const COLUMNS: &'static [Column];
    /// Dotted paths that field selectors may name.
    const SELECTABLE: &'static [&'static str] = &[];
    /// What a write to `/status` leaves as it is, besides the metadata that only the server writes.
    const STATUS_KEEPS: &'static [&'static str] = &["spec"];

    /// A create may carry a status (nodes that register themselves).
    const CREATES_STATUS: bool = false;

    /// Dependents stay when a delete says nothing of them: kinds older than the garbage collector.
    const ORPHANS_BY_DEFAULT: bool = false;

    /// The answer to a delete is the object itself, not a Status (upstream `ReturnDeletedObject`).
    const RETURNS_DELETED: bool = false;

    /// A replacement without a resourceVersion takes whatever is there (upstream `AllowUnconditionalUpdate`).
    const UNCONDITIONAL_UPDATE: bool = true;

    /// A replacement of what is not there creates it (upstream `AllowCreateOnUpdate`).
    const CREATES_ON_UPDATE: bool = false;

    /// See [`Strategy::deprecation`].
    const DEPRECATION: Option<&'static str> = None;

    /// Group, version and plural of the kind as which its objects are stored, if it is another version of the same.
    const STORED_AS: Option<[&'static str; 3]> = None;

    /// An object as that kind has it.
    fn to_stored(object: Value) -> Value {
        object
    }

    /// An object of that kind as this one has it.
    fn from_stored(object: Value) -> Value {
        object
    }

    /// What that kind calls a selectable field.
    fn stored_field(path: &str) -> &str {
        path
    }

    /// Fills in defaults.
    fn default(_object: &mut Value) {}

    /// What the server sets or clears at creation, beyond status and generation.
    fn prepare_create(_object: &mut Value) {}

    /// What an update takes from the old object, beyond the split of status and generation.
    fn prepare_update(_object: &mut Value, _old: &Value, _part: Option<Subresource>) {}

    /// An update of the object changes what its generation counts.
    fn moves_generation(object: &Value, old: &Value) -> bool {
        object.at("spec") != old.at("spec")
    }

    /// What an object that is about to be deleted says of that.
    fn prepare_delete(_object: &mut Value, _moment: &Moment) {}

    /// What is wrong with an object.
    fn validate(object: &Self::Object) -> Vec<Cause>;

    /// All that decides on whether an object is right, for kinds whose objects are made alike by the hundred: what was right in one
    /// is not looked at in the next. `None`: each is judged by itself.
    fn deciding(_object: &Value) -> Option<Deciding<'_>> {
        None
    }

    /// [`Kind::validate_update`] has nothing to look at in a change.
    fn keeps_all(_object: &Value, _old: &Value, _part: Option<Subresource>) -> bool {
        false
    }

    /// What is wrong with a change.
    fn validate_update(_object: &Self::Object, _old: &Self::Object, _part: Option<Subresource>) -> Vec<Cause> {
        Vec::new()
    }

    /// What is valid and yet not what the user may expect.
    fn warnings(_object: &Value) -> Vec<String> {
        Vec::new()
    }

    /// The value of a selectable field.
    fn field(object: &Value, path: &'static str) -> String {
        shown(object.at(path))
    }

    /// Entries of the reverse index.
    fn index(_object: &Value) -> Vec<(&'static str, String)> {
        Vec::new()
    }

    /// One row of the table.
    fn cells(object: &Value, now: &str) -> Vec<Value>;

    /// What a delete without a grace period does.
    fn deletion_grace(_object: &Value) -> DeletionGrace {
        DeletionGrace::Immediate
    }
}

fn shown(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}

/// The object in its type.
///
/// # Errors
/// The field that does not fit, with its path.
pub fn typed<T: DeserializeOwned>(object: &Value) -> Result<T, Vec<Cause>> {
    if let Ok(read) = T::deserialize(Unaccounted::new(object)) {
        return Ok(read);
    }
    // Once more, to learn which field does not fit: to keep the path on the way costs as much as all the rest.
    let mut track = serde_path_to_error::Track::new();
    let tracked = serde_path_to_error::Deserializer::new(object, &mut track);
    T::deserialize(tracked).map_err(|error| {
        let message = format!("Invalid value: {error}");
        vec![Cause { reason: "FieldValueTypeInvalid".to_owned(), message, field: track.path().to_string() }]
    })
}

/// Go's time that nobody has set; its clients send `null` for it.
const NO_TIME: &str = "0001-01-01T00:00:00Z";

/// Gives conditions whose type always has a time one: without it nobody could read the object.
fn timed_conditions(info: &KindInfo, object: &mut Value) {
    let conditions = object.list("status.conditions");
    if conditions.iter().all(|condition| condition.has("lastTransitionTime")) || !has_timed_conditions(info) {
        return;
    }
    for condition in list_mut(object, "status.conditions").iter_mut().filter(|condition| condition.is_object()) {
        set_default(condition, "lastTransitionTime", NO_TIME);
    }
}

fn has_timed_conditions(info: &KindInfo) -> bool {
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
    /// The one value of this type.
    pub const NEW: Self = Self(PhantomData);
}

/// Metadata that only the server writes.
const SERVER_METADATA: &[&str] = &["creationTimestamp", "deletionTimestamp", "deletionGracePeriodSeconds", "selfLink"];

/// `metadata.FIELD`, kept from the old object.
fn keep(object: &mut Value, old: &Value, fields: &[&str]) {
    for field in fields {
        copy(object, old, &format!("metadata.{field}"));
    }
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

    /// Asked while the kinds are put together: the other one is not to be looked for.
    fn is_stored(&self) -> bool {
        K::STORED_AS.is_none()
    }

    fn to_stored(&self, object: Value) -> Value {
        K::to_stored(object)
    }

    fn shown(&self, json: &[u8], _: u64) -> Option<Value> {
        let mut object = K::STORED_AS.and_then(|_| serde_json::from_slice(json).ok()).map(K::from_stored)?;
        schema::add_unset_fields(self.schema(), &mut object);
        Some(object)
    }

    fn stored_field<'a>(&self, path: &'a str) -> &'a str {
        K::stored_field(path)
    }

    fn decode(&self, json: Value) -> Result<Decoded, Vec<Cause>> {
        let mut decoded = schema::decode(registry::definitions(), registry::shape(&K::INFO), json)?;
        let mut causes = Vec::new();
        for (field, own) in [("apiVersion", K::Object::API_VERSION), ("kind", K::Object::KIND)] {
            let found = decoded.object.text(field);
            if !found.is_empty() && found != own {
                causes.push(Cause::invalid(field, found, format!("must be {own}")));
            }
            set_default(&mut decoded.object, field, own);
        }
        if !causes.is_empty() {
            return Err(causes);
        }
        set_default(&mut decoded.object, "metadata", Value::Object(serde_json::Map::new()));
        Ok(decoded)
    }

    fn default(&self, object: &mut Value) {
        K::default(object);
        timed_conditions(&K::INFO, object);
    }

    fn prepare_create(&self, object: &mut Value, moment: &Moment) {
        for field in SERVER_METADATA {
            remove(object, &format!("metadata.{field}"));
        }
        remove(object, "metadata.generation");
        set(object, "metadata.creationTimestamp", moment.now.as_str());
        if K::INFO.has(Subresource::Status) && !K::CREATES_STATUS {
            remove(object, "status");
        }
        if K::INFO.counts_generations {
            set(object, "metadata.generation", 1);
        }
        K::prepare_create(object);
    }

    fn keeps(&self, part: Option<Subresource>) -> &'static [&'static str] {
        match part {
            Some(Subresource::Status) => K::STATUS_KEEPS,
            Some(Subresource::Approval) => &["spec", "status.certificate"],
            None
            | Some(
                Subresource::Scale | Subresource::Finalize | Subresource::EphemeralContainers | Subresource::Resize,
            ) if K::INFO.has(Subresource::Status) => &["status"],
            // A binding sets the node and the condition that says so.
            _ => &[],
        }
    }

    fn prepare_update(&self, object: &mut Value, old: &Value, part: Option<Subresource>) {
        if part == Some(Subresource::EphemeralContainers) {
            let new = std::mem::replace(object, old.clone());
            for path in ["metadata.managedFields", "metadata.resourceVersion", "spec.ephemeralContainers"] {
                copy(object, &new, path);
            }
        }
        for path in self.keeps(part) {
            copy(object, old, path);
        }
        keep(object, old, SERVER_METADATA);
        keep(object, old, &["generation", "generateName"]);
        if !object.has("metadata.uid") {
            keep(object, old, &["uid"]);
        }
        K::prepare_update(object, old, part);
        let counted = matches!(part, None | Some(Subresource::EphemeralContainers | Subresource::Resize));
        if K::INFO.counts_generations && counted && K::moves_generation(object, old) {
            let generation = old.int("metadata.generation").unwrap_or(0);
            set(object, "metadata.generation", generation.saturating_add(1));
        }
    }

    fn validate(&self, object: &Value) -> Vec<Cause> {
        let judge = || typed(object).map_or_else(|causes| causes, |object| K::validate(&object));
        match K::deciding(object) {
            Some(deciding) => judged(&deciding, judge),
            None => judge(),
        }
    }

    fn validate_update(&self, object: &Value, old: &Value, part: Option<Subresource>) -> Vec<Cause> {
        self.validate_change(object, old, part).1
    }

    fn validate_change(&self, object: &Value, old: &Value, part: Option<Subresource>) -> (Vec<Cause>, Vec<Cause>) {
        let mut changed = metadata::validate_update(object, old);
        if part == Some(Subresource::Status) {
            changed.extend(negative_counts(object.at("status"), old.at("status")));
        }
        if K::keeps_all(object, old, part) && self.validate(object).is_empty() {
            return (Vec::new(), changed);
        }
        match (typed::<K::Object>(object), typed::<K::Object>(old)) {
            (Ok(object), Ok(old)) => {
                changed.extend(K::validate_update(&object, &old, part));
                (K::validate(&object), changed)
            }
            (Ok(object), Err(wrong)) => {
                changed.extend(wrong);
                (K::validate(&object), changed)
            }
            (Err(wrong), _) => {
                changed.extend(wrong.iter().cloned());
                (wrong, changed)
            }
        }
    }

    fn prepare_delete(&self, object: &mut Value, moment: &Moment) {
        K::prepare_delete(object, moment);
    }

    fn warnings(&self, object: &Value) -> Vec<String> {
        K::warnings(object)
    }

    fn orphans_by_default(&self) -> bool {
        K::ORPHANS_BY_DEFAULT
    }

    fn deprecation(&self) -> Option<&str> {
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

/// The numbers at the top of a built-in status are counts and generations.
fn negative_counts<'a>(status: &'a Value, old: &'a Value) -> impl Iterator<Item = Cause> + 'a {
    let fields = status.as_object().into_iter().flatten();
    let negative =
        fields.filter(|(name, value)| value.as_i64().is_some_and(i64::is_negative) && old.get(name) != Some(value));
    negative.map(|(name, value)| {
        Cause::invalid(format!("status.{name}"), value.clone(), "must be greater than or equal to 0")
    })
}
