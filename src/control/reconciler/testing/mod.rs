//! An in-memory fake API server for planner tests: it applies actions to a [`State`] like the write path, as far as
//! controllers can observe. Compiled only for tests and with the feature `testing`.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

pub mod extremes;

use crate::{Action, Controller, ExecuteError, Now, Plan, Propagation};
use jiff::Timestamp;
use raftsman_apimachinery::meta;
use raftsman_apimachinery::plural::guess_plural;
use raftsman_apimachinery::value::{At, copy, ensure, remove, set, set_default};
use raftsman_resources::kind::Subresource;
use raftsman_state::Key;
use raftsman_state::{Body, Meta, Object, Op, Owner, Resource, State, Txn, View};
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;

/// A cluster's state, its clock, and a counter for uids and seeds.
pub struct Cluster {
    pub state: State,
    /// Wall-clock time.
    pub time: Timestamp,
    /// Time since leadership began.
    pub mono: Duration,
    count: u64,
}

impl Default for Cluster {
    fn default() -> Self {
        let time = "2026-01-02T03:04:05Z".parse().unwrap();
        Self { state: State::default(), time, mono: Duration::ZERO, count: 0 }
    }
}

/// Whether the object was decoded as a `T`, and that result is still cached.
pub fn was_decoded<T: Send + Sync + 'static>(object: &Object) -> bool {
    object.typed(|_| Err::<T, ()>(())).is_ok()
}

fn resource(object: &Value) -> Resource {
    let group = object.text("apiVersion").rsplit_once('/').map_or("", |(group, _)| group);

    Resource::new(group, &guess_plural(object.text("kind")))
}

fn key_of(object: &Value) -> Key {
    Key::new(&resource(object), meta::namespace(object), meta::name(object))
}

fn meta_of(object: &Value) -> Meta {
    let pair = |key: &str, value: &str| (Arc::from(key), Arc::from(value));
    let mut index = Vec::new();
    let mut fields = Vec::new();

    if object.text("kind") == "Pod" {
        if object.has("spec.nodeName") {
            index.push(pair("pod-node", object.text("spec.nodeName")));
        }
        if meta::controller(object).is_none() {
            index.push(pair("pod-orphan", meta::namespace(object)));
        }

        for volume in object.list("spec.volumes") {
            let claim = match volume.has("ephemeral") {
                true => format!("{}-{}", meta::name(object), volume.text("name")),
                false if volume.has("persistentVolumeClaim") => {
                    volume.text("persistentVolumeClaim.claimName").to_owned()
                }
                false => continue,
            };
            index.push(pair("pod-claim", &format!("{}/{claim}", meta::namespace(object))));
        }

        index.extend(raftsman_api::devices::index(object).iter().map(|(name, value)| pair(name, value)));
        fields.push(pair("spec.nodeName", object.text("spec.nodeName")));
        fields.push(pair("status.phase", object.text("status.phase")));
    }

    match object.text("kind") {
        "PersistentVolumeClaim" => index.push(pair("claim-class", object.text("spec.storageClassName"))),
        "CustomResourceDefinition" => {
            let defines = format!("{}/{}", object.text("spec.group"), object.text("spec.names.kind"));
            index.push(pair(raftsman_resources::crd::KIND_INDEX, &defines));
        }
        "Secret" => {
            fields.push(pair("type", object.text("type")));
            index.extend(raftsman_api::token_secret::index(object).map(|(name, value)| pair(name, &value)));
        }
        "VolumeAttachment" => {
            index.push(pair("volume-node", object.text("spec.nodeName")));
            index.push(pair("volume-attachment", object.text("spec.source.persistentVolumeName")));
        }
        "PersistentVolume" => {
            index.push(pair("volume-class", object.text("spec.storageClassName")));
            if object.has("spec.claimRef.name") {
                let claim = format!("{}/{}", object.text("spec.claimRef.namespace"), object.text("spec.claimRef.name"));
                index.push(pair("volume-claim", &claim));
            }
        }
        _ => {}
    }

    Meta {
        uid: meta::uid(object).into(),
        labels: meta::labels(object).into_iter().map(|(key, value)| pair(key, value)).collect(),
        owners: meta::owners(object)
            .iter()
            .map(|owner| Owner {
                uid: owner.uid.into(),
                controller: owner.controller,
                block_deletion: owner.block_deletion,
            })
            .collect(),
        fields: fields.into_iter().collect(),
        index,
        deleting: meta::is_deleting(object),
    }
}

fn merge(target: &mut Value, patch: &Value) {
    let Value::Object(patch) = patch else {
        return *target = patch.clone();
    };
    if !target.is_object() {
        *target = json!({});
    }
    for (key, value) in patch {
        if value.is_null() {
            target.as_object_mut().unwrap().remove(key);
        } else {
            merge(&mut target[key], value);
        }
    }
}

impl Cluster {
    pub fn view(&self) -> View {
        self.state.view()
    }

    /// The current time, with a fresh seed.
    pub fn now(&mut self) -> Now {
        self.count += 1;
        Now { time: self.time, mono: self.mono, seed: self.count, failure: None, since_last_write: None }
    }

    pub fn advance(&mut self, seconds: u64) {
        self.mono += Duration::from_secs(seconds);
        self.time += Duration::from_secs(seconds);
    }

    /// Creates or replaces an object as it is, filling in uid and creation time.
    pub fn put(&mut self, mut object: Value) -> Arc<Object> {
        let key = key_of(&object);
        self.count += 1;

        let existing = self.view().get(&key).map(|existing| serde_json::from_slice::<Value>(&existing.json()).unwrap());
        match existing {
            Some(existing) => copy(&mut object, &existing, "metadata.uid"),
            None => set_default(&mut object, "metadata.uid", format!("u{}", self.count)),
        }
        set_default(&mut object, "metadata.creationTimestamp", raftsman_apimachinery::time::format_seconds(self.time));
        set(&mut object, "metadata.resourceVersion", "");

        let meta = Arc::new(meta_of(&object));
        let text = object.to_string();
        let at = text.find("\"resourceVersion\":\"\"").unwrap() + "\"resourceVersion\":\"".len();
        let body = Body::spliced(text, at).unwrap();

        self.apply(Op::Put { key: key.clone(), meta, body });
        self.view().get(&key).unwrap().clone()
    }

    fn apply(&mut self, op: Op) {
        self.state.apply(1, &Txn { ops: vec![op], ..Txn::default() });
    }

    /// Removes an object at once.
    pub fn remove(&mut self, key: &Key) {
        self.apply(Op::Delete { key: key.clone() });
    }

    /// Drops the history of a resource.
    pub fn compact(&mut self, resource: &Resource) {
        self.apply(Op::Compact { resource: resource.clone(), floor: self.view().revision() });
    }

    pub fn json(&self, key: &Key) -> Value {
        serde_json::from_slice(&self.view().get(key).unwrap_or_else(|| panic!("no {key}")).json()).unwrap()
    }

    /// Changes an object's JSON as a client or an agent would, spec, status and all.
    pub fn edit(&mut self, key: &Key, change: impl FnOnce(&mut Value)) {
        let old = self.json(key);
        let mut new = old.clone();
        change(&mut new);
        self.replace(&old, new);
    }

    /// Sets the conditions and phase of a running pod, ready or not.
    pub fn run_pod(&mut self, key: &Key, ready: bool) {
        let time = raftsman_apimachinery::time::format_seconds(self.time);
        self.edit(key, |pod| {
            let status = if ready { "True" } else { "False" };
            set(pod, "status.phase", "Running");
            if meta::condition(pod, "Ready").is_none_or(|ready| ready.text("status") != status) {
                let condition = json!([{"type": "Ready", "status": status, "lastTransitionTime": time}]);
                set(pod, "status.conditions", condition);
            }
        });
    }

    fn replace(&mut self, old: &Value, mut new: Value) {
        if new.at("spec") != old.at("spec") {
            let generation = meta::generation(old) + 1;
            set(&mut new, "metadata.generation", generation);
        }

        let is_blocked = new.text("kind") == "Pod" && new.int("metadata.deletionGracePeriodSeconds").unwrap_or(0) > 0;
        let is_blocked = is_blocked || new.text("kind") == "Namespace" && !new.list("spec.finalizers").is_empty();
        if meta::is_deleting(&new) && meta::finalizers(&new).is_empty() && !is_blocked {
            return self.remove(&key_of(&new));
        }

        if new != *old {
            self.put(new);
        }
    }

    fn get_checked(&self, key: &Key, uid: Option<&str>, revision: Option<u64>) -> Result<Value, ExecuteError> {
        let view = self.view();
        let object = view.get(key).ok_or_else(|| ExecuteError::NotFound(key.to_string()))?;
        if uid.is_some_and(|uid| uid != &*object.meta.uid) || revision.is_some_and(|at| at != object.revision) {
            return Err(ExecuteError::Conflict(key.to_string()));
        }
        Ok(serde_json::from_slice(&object.json()).unwrap())
    }

    pub fn execute(&mut self, action: &Action) -> Result<(), ExecuteError> {
        match action {
            Action::Create { key, object } => {
                if self.view().get(key).is_some() {
                    return Err(ExecuteError::AlreadyExists(key.to_string()));
                }
                assert_eq!(*key, key_of(object), "the key must match the created object");

                let mut object = object.clone();
                remove(&mut object, "status");
                set(&mut object, "metadata.generation", 1);
                if object.text("kind") == "Pod" {
                    set(&mut object, "status.phase", "Pending");
                }
                self.put(object);
            }
            Action::Update { key, revision, object, subresource } => {
                let old = self.get_checked(key, None, Some(*revision))?;
                self.write(&old, object.clone(), *subresource);
            }
            Action::Patch { key, uid, revision, patch, subresource } => {
                let old = self.get_checked(key, Some(uid), *revision)?;
                let mut new = old.clone();
                merge(&mut new, patch);
                self.write(&old, new, *subresource);
            }
            Action::Delete { key, uid, revision, grace, propagation } => {
                let object = self.get_checked(key, Some(uid), *revision)?;
                self.delete(object, *grace, *propagation);
            }
            Action::Event(event) => {
                let source = crate::events::EventSource::controller("tests");
                let occurrence = crate::events::CorrelatedEvent::unaggregated(event, source);
                self.execute(&crate::events::record(&self.view(), event, source, &occurrence, self.time))?;
            }
            Action::Query { .. } => {
                return Err(ExecuteError::Rejected("the test cluster does not support queries".to_owned()));
            }
            Action::Bind { pod, uid, node } => {
                let old = self.get_checked(pod, Some(uid), None)?;
                if old.has("spec.nodeName") {
                    return Err(ExecuteError::Conflict(format!("{pod} is bound")));
                }

                let mut new = old;
                set(&mut new, "spec.nodeName", &**node);
                self.put(new);
            }
            Action::AssignPodCidr { node, uid, cidrs } => {
                let mut new = self.get_checked(node, Some(uid), None)?;
                set(&mut new, "spec.podCIDR", json!(cidrs.first()));
                set(&mut new, "spec.podCIDRs", json!(cidrs));
                self.put(new);
            }
        }

        Ok(())
    }

    fn write(&mut self, old: &Value, new: Value, subresource: Option<Subresource>) {
        let mut object = if subresource.is_some() { old.clone() } else { new.clone() };
        match subresource {
            Some(Subresource::Status) => {
                ["status", "metadata.annotations"].iter().for_each(|path| copy(&mut object, &new, path));
            }
            Some(Subresource::Finalize) => copy(&mut object, &new, "spec.finalizers"),
            Some(other) => panic!("unsupported subresource: {other:?}"),
            None => copy(&mut object, old, "status"),
        }

        if subresource == Some(Subresource::Status) && old.text("kind") == "Job" {
            let kind = raftsman_resources::registry::by_kind("batch", "v1", "Job").unwrap();
            let causes = kind.validate_update(&object, old, subresource);
            assert!(causes.is_empty(), "the API would reject this status: {causes:?} {object}");
        }

        self.replace(old, object);
    }

    /// Deletes like the API: an object with finalizers or a grace period is only marked as terminating.
    pub fn delete(&mut self, mut object: Value, grace: Option<i64>, propagation: Option<Propagation>) {
        let key = key_of(&object);

        let finalizer = match propagation {
            Some(Propagation::Foreground) => Some("foregroundDeletion"),
            Some(Propagation::Orphan) => Some("orphan"),
            _ => None,
        };
        let mut finalizers: Vec<Value> = object.list("metadata.finalizers").to_vec();
        finalizers.retain(|name| propagation.is_none() || *name != "foregroundDeletion" && *name != "orphan");
        finalizers.extend(finalizer.map(Value::from));

        let namespace = object.text("kind") == "Namespace" && !object.list("spec.finalizers").is_empty();
        let graceful = object.text("kind") == "Pod"
            && object.has("spec.nodeName")
            && grace != Some(0)
            && !crate::pods::is_terminal(&object);

        if finalizers.is_empty() && !graceful && !namespace {
            return self.remove(&key);
        }
        if meta::is_deleting(&object) && (graceful || namespace) && finalizer.is_none() {
            return;
        }

        if finalizers.is_empty() {
            remove(&mut object, "metadata.finalizers");
        } else {
            ensure(&mut object, "metadata").unwrap().insert("finalizers".into(), finalizers.into());
        }

        set_default(&mut object, "metadata.deletionTimestamp", raftsman_apimachinery::time::format_seconds(self.time));
        set(&mut object, "metadata.deletionGracePeriodSeconds", if graceful { 30 } else { 0 });
        if namespace {
            set(&mut object, "status.phase", "Terminating");
        }

        self.put(object);
    }

    /// Plans one key and executes the chains in order, each until its first failure. Returns the plan.
    pub fn step(&mut self, controller: &dyn Controller, key: &Key) -> Plan {
        let now = self.now();
        let plan = controller.plan(&self.view(), key, &now);
        for action in plan.actions() {
            assert!(action.is_allowed_for(controller.name()), "{} is not allowed to {action}", controller.name());
        }

        for chain in plan.all_chains() {
            for action in chain {
                if self.execute(action).is_err() {
                    break;
                }
            }
        }

        plan
    }

    /// Plans all keys until only Events are left to write. Panics if the controllers do not converge.
    pub fn settle(&mut self, controllers: &[&dyn Controller]) {
        for _ in 0..200 {
            let mut busy = false;
            for controller in controllers {
                for key in controller.all_keys(&self.view()) {
                    busy |= self.step(*controller, &key).actions().any(|action| !matches!(action, Action::Event(_)));
                }
            }
            if !busy {
                return;
            }
        }

        panic!("the controllers did not converge");
    }

    /// Names of a resource's objects.
    pub fn names(&self, resource: &Resource) -> Vec<String> {
        self.view().list(resource, None).map(|object| object.key.name().to_owned()).collect()
    }
}
