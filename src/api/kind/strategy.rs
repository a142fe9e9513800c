//! The seam at which a kind is added: one implementation and one line in the registry.

use crate::custom::Structural;
use crate::kind::{KindInfo, Subresource};
use crate::schema::{Shape, Unknown};
use crate::status::Cause;
use serde_json::Value;

/// What a strategy may know of the moment of a request.
#[derive(Debug, Clone)]
pub struct Moment {
    /// The time of the request, RFC 3339 with seconds, UTC: what `creationTimestamp` gets.
    pub now: String,
}

/// An object decoded under a kind's schema.
#[derive(Debug, Clone, PartialEq)]
pub struct Decoded {
    /// The object as the kind's type writes it: unknown fields dropped, quantities and times canonical.
    pub object: Value,
    /// The fields that the kind does not have.
    pub unknown: Vec<Unknown>,
}

/// How a kind answers a delete without an explicit grace period.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DeletionGrace {
    /// Gone at once (unless finalizers hold it), whatever period the delete asks for.
    Immediate,
    /// Marked, and removed by the node agent after so many seconds (pods).
    Seconds(i64),
}

/// What the objects of a kind are made of.
#[derive(Debug, Clone, Copy)]
pub enum Schema<'a> {
    /// A type that this program knows.
    BuiltIn(&'static Shape),
    /// What a definition in the cluster says.
    Custom(&'a Structural),
}

/// The rules of one kind in one version. Everything is synchronous and pure.
pub trait Strategy: Send + Sync + 'static {
    /// Names and scope.
    fn info(&self) -> &KindInfo;

    /// What its objects are made of.
    fn schema(&self) -> Schema<'_>;

    /// The `kind` of a list of its objects.
    fn list_kind(&self) -> String {
        format!("{}List", self.info().kind)
    }

    /// The kind whose objects are stored for those of this one; `None`: they are stored as they are.
    fn stored_as(&self) -> Option<&dyn Strategy> {
        None
    }

    /// Objects are stored as they are: there is no [`Strategy::stored_as`].
    fn is_stored(&self) -> bool {
        self.stored_as().is_none()
    }

    /// An object of this kind as it is stored.
    fn to_stored(&self, object: Value) -> Value {
        object
    }

    /// The JSON of a stored object as this kind shows it; `None` if it is shown as it stands. `revision` is that of its last change.
    fn shown(&self, _json: &[u8], _revision: u64) -> Option<Value> {
        None
    }

    /// Decodes client JSON. Wrong types are causes with field paths; unknown fields are reported, not refused.
    ///
    /// # Errors
    /// The causes, each with its field path, what was found and what was expected.
    fn decode(&self, json: Value) -> Result<Decoded, Vec<Cause>>;

    /// Fills in what the client left out, as Kubernetes defaults do. Idempotent.
    fn default(&self, object: &mut Value);

    /// Clears what a client may not set at creation (status, …) and sets what the server sets.
    fn prepare_create(&self, object: &mut Value, moment: &Moment);

    /// The paths that a write to the object, or to a part of it, leaves as they are, whatever it says of them.
    fn keeps(&self, part: Option<Subresource>) -> &'static [&'static str];

    /// Takes from `old` what this request may not change: the status on the main resource, the spec on `/status`. Counts
    /// the generation.
    fn prepare_update(&self, object: &mut Value, old: &Value, part: Option<Subresource>);

    /// What is wrong with a new object. Metadata is validated by the caller.
    fn validate(&self, object: &Value) -> Vec<Cause>;

    /// What is wrong with this change (immutable fields and the like); `object` passed [`Strategy::validate`] too.
    fn validate_update(&self, object: &Value, old: &Value, part: Option<Subresource>) -> Vec<Cause>;

    /// [`Strategy::validate`] and [`Strategy::validate_update`] in one: both read the object.
    fn validate_change(&self, object: &Value, old: &Value, part: Option<Subresource>) -> (Vec<Cause>, Vec<Cause>) {
        (self.validate(object), self.validate_update(object, old, part))
    }

    /// Causes for which a change of `old` is not refused: it was taken before the rules became stricter.
    fn tolerated(&self, old: &Value) -> Vec<Cause> {
        self.validate(old)
    }

    /// What is valid and yet not what the user may expect: told with the answer to a write.
    fn warnings(&self, object: &Value) -> Vec<String>;

    /// What everybody is told who asks for this version of the kind, if it is on its way out.
    fn deprecation(&self) -> Option<&str>;

    /// Who turns objects of another version into this one, where it takes more than another `apiVersion`
    /// (`spec.conversion.webhook` of a definition).
    fn converter(&self) -> Option<&Value> {
        None
    }

    /// What the kind as which objects are stored calls a selectable field.
    fn stored_field<'a>(&self, path: &'a str) -> &'a str {
        path
    }

    /// Where the objects have what `/scale` shows: the replicas that are wanted, those that are there, and the selector.
    fn scale_paths(&self) -> [&str; 3] {
        ["spec.replicas", "status.replicas", "spec.selector"]
    }

    /// Says in an object that is about to be deleted what must be known of that.
    fn prepare_delete(&self, _object: &mut Value, _moment: &Moment) {}

    /// Dependents stay when a delete says nothing of them.
    fn orphans_by_default(&self) -> bool;

    /// The answer to a delete is the object itself, not a Status.
    fn returns_deleted(&self) -> bool;

    /// A replacement without a resourceVersion takes whatever is there; otherwise it is refused.
    fn unconditional_update(&self) -> bool;

    /// A replacement of what is not there creates it.
    fn creates_on_update(&self) -> bool;

    /// Fields that field selectors may name, besides `metadata.name` and `metadata.namespace`.
    fn selectable_fields(&self) -> &[&'static str];

    /// The values of the selectable fields.
    fn fields(&self, object: &Value) -> Vec<(&'static str, String)>;

    /// Entries of the store's reverse index (`View::by_index`): name and value. Pods: (`pod-node`, node name).
    fn index(&self, object: &Value) -> Vec<(&'static str, String)>;

    /// Columns of `kubectl get`, each as a `meta.k8s.io/v1 TableColumnDefinition`.
    fn columns(&self) -> Vec<Value>;

    /// One row: as many cells as there are columns. `now` is RFC 3339, for ages.
    fn cells(&self, object: &Value, now: &str) -> Vec<Value>;

    /// What a delete without `gracePeriodSeconds` does to this object.
    fn deletion_grace(&self, object: &Value) -> DeletionGrace;
}
