//! [`Strategy`]: the per-kind behavior of the API server. A new kind needs one implementation and one line in the
//! registry.
//!
//! Mirrors these files of Kubernetes:
//! - `staging/src/k8s.io/apiserver/pkg/registry/rest/create.go`
//! - `staging/src/k8s.io/apiserver/pkg/registry/rest/update.go`
//! - `staging/src/k8s.io/apiserver/pkg/registry/rest/delete.go`

use crate::crd::Structural;
use crate::kind::{KindInfo, Subresource};
pub use raftsman_apimachinery::schema::Decoded;
use raftsman_apimachinery::schema::Shape;
use raftsman_apimachinery::status::Cause;
use serde_json::Value;

#[derive(Debug, Clone)]
pub struct RequestTime {
    /// RFC 3339 in UTC with second precision, as used for `creationTimestamp`.
    pub now: String,
}

/// How a delete without an explicit grace period is handled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DeletionGrace {
    /// Removed immediately (unless it has finalizers), whatever grace period is requested.
    Immediate,
    /// Marked for deletion, and removed by the node agent after this many seconds (pods).
    Seconds(i64),
}

/// The schema of a kind's objects.
#[derive(Debug, Clone, Copy)]
pub enum Schema<'a> {
    /// Compiled into the binary.
    BuiltIn(&'static Shape),
    /// From a CRD.
    Custom(&'a Structural),
}

/// The result of [`Strategy::validate_change`].
#[derive(Debug, Clone, Default, PartialEq)]
pub struct ChangeCauses {
    /// Of [`Strategy::validate`]. May omit the [`Strategy::tolerated_causes`] of the old object.
    pub object: Vec<Cause>,
    /// Of [`Strategy::validate_update`].
    pub update: Vec<Cause>,
}

/// The dotted paths of the fields behind `/scale`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScalePaths<S = String> {
    /// The desired number of replicas.
    pub spec_replicas: S,
    /// The current number of replicas.
    pub status_replicas: S,
    /// Empty if a CRD declares none.
    pub selector: S,
}

impl ScalePaths {
    pub fn as_deref(&self) -> ScalePaths<&str> {
        ScalePaths {
            spec_replicas: &self.spec_replicas,
            status_replicas: &self.status_replicas,
            selector: &self.selector,
        }
    }
}

impl ScalePaths<&str> {
    pub fn into_owned(self) -> ScalePaths {
        ScalePaths {
            spec_replicas: self.spec_replicas.to_owned(),
            status_replicas: self.status_replicas.to_owned(),
            selector: self.selector.to_owned(),
        }
    }
}

/// The behavior of one kind in one version. All methods are synchronous and pure.
pub trait Strategy: Send + Sync + 'static {
    fn info(&self) -> &KindInfo;

    fn schema(&self) -> Schema<'_>;

    /// The `kind` of a list of its objects.
    fn list_kind(&self) -> String {
        format!("{}List", self.info().kind)
    }

    /// The storage version. `None` if it is this one.
    fn stored_as(&self) -> Option<&dyn Strategy> {
        None
    }

    /// The group and plural under which objects are stored.
    fn stored_resource(&self) -> [&'static str; 2] {
        let stored = self.stored_as().map_or_else(|| self.info(), Strategy::info);
        [stored.group, stored.plural]
    }

    /// Whether this is the storage version.
    fn is_stored(&self) -> bool {
        self.stored_as().is_none()
    }

    /// Converts an object to the storage version.
    fn to_stored(&self, object: Value) -> Value {
        object
    }

    /// Converts stored JSON to this version. `None` if the stored bytes can be served unchanged. `revision` is that of
    /// the object's last change.
    fn convert_stored(&self, _json: &[u8], _revision: u64) -> Option<Value> {
        None
    }

    /// Decodes client JSON. Unknown fields are reported, not rejected.
    ///
    /// # Errors
    ///
    /// Type mismatches, each with its field path and the actual and expected type.
    fn decode(&self, json: Value) -> Result<Decoded, Vec<Cause>>;

    /// Applies Kubernetes' defaults. Idempotent.
    fn default(&self, object: &mut Value);

    /// Clears fields that a client may not set on create (status, …) and sets server-managed ones.
    fn prepare_create(&self, object: &mut Value, time: &RequestTime);

    /// The paths that a write to the object or to this subresource leaves unchanged.
    fn preserved_paths(&self, subresource: Option<Subresource>) -> &'static [&'static str];

    /// Restores from `old` what this request may not change (the status on the main resource, the spec on `/status`)
    /// and updates the generation.
    fn prepare_update(&self, object: &mut Value, old: &Value, subresource: Option<Subresource>);

    /// Sets the timestamps that an update omits. Called after [`Strategy::prepare_update`].
    fn set_update_times(&self, _object: &mut Value, _old: &Value, _time: &RequestTime) {}

    /// Validates a new object. The caller validates the metadata.
    fn validate(&self, object: &Value) -> Vec<Cause>;

    /// Validates an update (immutable fields and the like). `object` has also passed [`Strategy::validate`].
    fn validate_update(&self, object: &Value, old: &Value, subresource: Option<Subresource>) -> Vec<Cause>;

    /// Runs [`Strategy::validate`] and [`Strategy::validate_update`] together, so that the object is decoded only once.
    fn validate_change(&self, object: &Value, old: &Value, subresource: Option<Subresource>) -> ChangeCauses {
        ChangeCauses { object: self.validate(object), update: self.validate_update(object, old, subresource) }
    }

    /// Rules of an update that bind only clients. raftsman's own controllers and nodes may break them.
    fn validate_client_update(&self, _object: &Value, _old: &Value, _subresource: Option<Subresource>) -> Vec<Cause> {
        Vec::new()
    }

    /// Causes that do not block an update of `old`, because it was accepted before validation became stricter.
    fn tolerated_causes(&self, old: &Value) -> Vec<Cause> {
        self.validate(old)
    }

    /// Warnings that depend on a new object as it is before `prepare_create`.
    fn create_warnings(&self, _object: &Value) -> Vec<String> {
        Vec::new()
    }

    /// Warnings for valid but surprising content, returned with the response to a create.
    fn warnings(&self, object: &Value) -> Vec<String>;

    /// The warnings for an update of the object or of a subresource.
    fn update_warnings(&self, object: &Value, old: &Value, subresource: Option<Subresource>) -> Vec<String>;

    /// The warning for every request to this version, if it is deprecated.
    fn deprecation_warning(&self) -> Option<&str>;

    /// The names of a CRD's versions, served or not. `None` for a built-in kind.
    fn defined_versions(&self) -> Option<&[String]> {
        None
    }

    /// A CRD's `spec.conversion.webhook`, if converting between versions takes more than changing `apiVersion`.
    fn conversion_webhook(&self) -> Option<&Value> {
        None
    }

    /// The name of a selectable field in the storage version.
    fn stored_field<'a>(&self, path: &'a str) -> &'a str {
        path
    }

    fn scale_paths(&self) -> ScalePaths<&str> {
        ScalePaths { spec_replicas: "spec.replicas", status_replicas: "status.replicas", selector: "spec.selector" }
    }

    /// Updates an object that is about to be deleted.
    fn prepare_delete(&self, _object: &mut Value, _time: &RequestTime) {}

    /// Whether dependents are orphaned if a delete specifies no propagation policy.
    fn orphans_by_default(&self) -> bool;

    /// Whether a delete returns the object instead of a Status.
    fn returns_deleted(&self) -> bool;

    /// Whether an update without a resourceVersion is allowed.
    fn unconditional_update(&self) -> bool;

    /// Whether an update of a missing object creates it.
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

    /// The grace period for a delete of this object without `gracePeriodSeconds`.
    fn deletion_grace(&self, object: &Value) -> DeletionGrace;
}
