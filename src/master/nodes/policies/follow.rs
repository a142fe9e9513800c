//! Keeps the NetworkPolicy index in sync with this master's store.

use super::facts::PodFacts;
use super::index::{Index, Kind, StaleEntry};
use super::tenant;
use super::translate::{TranslatedPolicy, translate};
use super::update::PolicyUpdates;
use k8s_openapi::api::networking::v1::NetworkPolicy;
use raftsman_api::isolation::{Policy, TENANT_POLICY};
use raftsman_controllers::NodeSummary;
use raftsman_decode::decoded;
use raftsman_state::{Compacted, Key, Object, Resource, View};
use std::collections::BTreeSet;
use std::sync::LazyLock;

static POLICIES: LazyLock<Resource> = LazyLock::new(|| Resource::from("networking.k8s.io/networkpolicies"));
const KINDS: [Kind; 4] = [Kind::Namespace, Kind::Policy, Kind::Pod, Kind::Node];

/// The NetworkPolicy state of all node streams.
#[derive(Default)]
pub struct Policies {
    index: Index,
    /// The revision up to which the index is current. `None` until the first policy or tenant exists.
    cursor: Option<u64>,
    /// A revision at which there was no policy and no tenant.
    unused_at: Option<u64>,
    /// The namespaces for which the index has a tenant policy.
    tenants: BTreeSet<String>,
}

fn resource(kind: Kind) -> Resource {
    Resource::from(match kind {
        Kind::Namespace => "namespaces",
        Kind::Policy => POLICIES.as_str(),
        Kind::Pod => "pods",
        Kind::Node => "nodes",
    })
}

fn has_policies(view: &View) -> bool {
    view.table(&POLICIES).is_some_and(|table| !table.is_empty())
}

impl Policies {
    /// Whether following `view` would first index all pods.
    pub fn needs_index(&self, view: &View) -> bool {
        self.cursor.is_none() && !self.index.is_idle() && (has_policies(view) || self.has_tenants(view))
    }

    /// Reads only the namespaces that changed after `unused_at`, if the history has them.
    fn has_tenants(&self, view: &View) -> bool {
        let namespaces = resource(Kind::Namespace);

        if let Some(from) = self.unused_at {
            if from >= view.revision() {
                return false;
            }

            if let Ok(mut changes) = view.changes_after(&namespaces, from) {
                return changes.any(|change| tenant::is_tenant(&change.object));
            }
        }

        view.list(&namespaces, None).any(|namespace| tenant::is_tenant(namespace))
    }

    /// Indexes a view, for [`Self::install`]. Takes time in proportion to the number of pods.
    pub fn from_view(view: &View) -> Self {
        let mut policies = Self::default();
        policies.sync(view);
        policies
    }

    /// Moves the streams to the result of [`Self::from_view`], unless they already have an index.
    pub fn install(&mut self, indexed: Self) {
        if self.cursor.is_none() {
            let empty = std::mem::replace(self, indexed);
            self.index.adopt_streams(empty.index);
        }
    }

    /// Registers a node's stream.
    pub fn join(&mut self, id: u64, node: &str) {
        self.index.join(id, node);
    }

    /// Unregisters a stream.
    pub fn leave(&mut self, id: u64) {
        self.index.leave(id);
    }

    /// Returns the pending updates for a stream as of `view`.
    pub fn take_updates(&mut self, id: u64, view: &View) -> PolicyUpdates {
        self.sync(view);
        self.index.take_updates(id)
    }

    /// Applies the changes up to `view` and returns the affected streams.
    pub fn apply_changes(&mut self, view: &View) -> BTreeSet<u64> {
        if !self.index.is_idle() {
            self.sync(view);
        }
        self.index.take_woken()
    }

    fn sync(&mut self, view: &View) {
        let to = view.revision();
        let done = match self.cursor {
            Some(from) if from >= to => true,
            Some(from) => self.replay_changes(view, from).is_ok(),
            None if !has_policies(view) && !self.has_tenants(view) => {
                self.unused_at = self.unused_at.max(Some(to));
                return;
            }
            None => false,
        };
        if !done {
            self.relist(view);
        }

        self.cursor = self.cursor.max(Some(to));
    }

    fn replay_changes(&mut self, view: &View, from: u64) -> Result<(), Compacted> {
        for kind in KINDS {
            for change in view.changes_after(&resource(kind), from)? {
                self.apply_object(kind, &change.object.key, (!change.deleted).then_some(&*change.object));
            }
        }
        Ok(())
    }

    /// Rebuilds the index from a full list, when history does not reach back to the cursor.
    fn relist(&mut self, view: &View) {
        for kind in KINDS {
            view.list(&resource(kind), None).for_each(|object| self.apply_object(kind, &object.key, Some(object)));
        }

        let exists = |kind: Kind, namespace: &str, name: &str| {
            let (namespace, name) = if kind == Kind::Namespace { ("", namespace) } else { (namespace, name) };
            view.get(&Key::new(&resource(kind), namespace, name)).is_some()
        };
        for StaleEntry { kind, namespace, name } in self.index.stale_entries(exists) {
            match kind {
                Kind::Namespace => self.set_namespace(&namespace, None),
                Kind::Policy if &*name == TENANT_POLICY => {}
                Kind::Policy => self.index.set_policy(&namespace, &name, None),
                Kind::Pod => self.index.set_pod(&namespace, &name, None),
                Kind::Node => self.index.set_orphans(&name, BTreeSet::new()),
            }
        }
    }

    fn set_namespace(&mut self, name: &str, object: Option<&Object>) {
        self.index.set_namespace(name, object.map(|object| object.meta.labels.clone()));

        let is_tenant = object.is_some_and(tenant::is_tenant);
        let is_changed = if is_tenant { self.tenants.insert(name.to_owned()) } else { self.tenants.remove(name) };
        if is_changed {
            self.index.set_policy(name, TENANT_POLICY, is_tenant.then(|| tenant::policy(name)));
        }
    }

    /// `object` is `None` after its deletion.
    fn apply_object(&mut self, kind: Kind, key: &Key, object: Option<&Object>) {
        let namespace = key.namespace();
        let name = key.name();

        match kind {
            Kind::Namespace => self.set_namespace(name, object),
            Kind::Policy => self.index.set_policy(namespace, name, object.map(parse_policy)),
            Kind::Node => {
                let namespaces = object.map(|node| NodeSummary::of(node).orphan_namespaces.clone());
                self.index.set_orphans(name, namespaces.unwrap_or_default());
            }
            Kind::Pod => {
                let pod = object.map_or(Ok(None), PodFacts::from_object);
                let pod = pod.unwrap_or_else(|error| {
                    tracing::error!(namespace, name, %error, "failed to parse pod; it matches no network policy peer");
                    None
                });
                self.index.set_pod(namespace, name, pod);
            }
        }
    }
}

/// Parses and translates a policy. Parts that cannot be parsed allow nothing.
fn parse_policy(object: &Object) -> TranslatedPolicy {
    let parsed = decoded::<NetworkPolicy>(&object.json());
    let translated = parsed.map(|policy| translate(&object.key.object.namespace, &policy)).unwrap_or_else(|error| {
        let policy = Policy { ingress: Some(Vec::new()), egress: Some(Vec::new()), ..Policy::default() };
        TranslatedPolicy { policy, problems: vec![error.to_string()], ..TranslatedPolicy::default() }
    });
    for problem in &translated.problems {
        tracing::error!(policy = %object.key, problem, "part of a network policy is invalid and allows nothing");
    }
    translated
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftsman_state::{Body, Meta, Op, State, Txn};
    use std::sync::Arc;

    fn put(state: &mut State, kind: Kind, json: &'static str) {
        let key = Key::new(&resource(kind), "x", "a");
        let op = Op::Put { key, meta: Arc::new(Meta::default()), body: Body::plain(json) };
        state.apply(1, &Txn { ops: vec![op], ..Txn::default() });
    }

    fn put_namespace(state: &mut State, name: &str, tenant_label: Option<&str>) {
        let labels = tenant_label.map(|value| (raftsman_api::tenant::LABEL.into(), value.into())).into_iter().collect();
        let key = Key::new(&resource(Kind::Namespace), "", name);
        let op = Op::Put { key, meta: Arc::new(Meta { labels, ..Meta::default() }), body: Body::plain("{}") };
        state.apply(1, &Txn { ops: vec![op], ..Txn::default() });
    }

    #[test]
    fn a_tenant_admits_all_pods_except_those_of_other_tenants() {
        let mut state = State::default();
        let mut policies = Policies::default();
        policies.join(1, "n0");
        policies.apply_changes(&state.view());

        for (index, tenant_label) in [Some("true"), Some("yes"), Some("false"), None].into_iter().enumerate() {
            let namespace = format!("team{index}");
            put_namespace(&mut state, &namespace, tenant_label);

            let pod = format!(r#"{{"spec": {{"nodeName": "n{index}"}}, "status": {{"podIP": "10.244.{index}.2"}}}}"#);
            let key = Key::new(&resource(Kind::Pod), &namespace, "p");
            let op = Op::Put { key, meta: Arc::default(), body: Body::plain(pod) };
            state.apply(1, &Txn { ops: vec![op], ..Txn::default() });
        }

        let puts = policies.take_updates(1, &state.view()).puts;
        let sent: String = puts.iter().map(|put| String::from_utf8_lossy(&put.json)).collect();
        assert_eq!([0, 1, 2, 3].map(|index| sent.contains(&format!("10.244.{index}.2"))), [true, false, true, true]);

        put_namespace(&mut state, "team0", None);
        assert!(policies.take_updates(1, &state.view()).deletes.iter().any(|update| update.name == TENANT_POLICY));
    }

    #[test]
    fn a_node_gets_the_policies_of_its_orphans_until_they_are_gone() {
        let mut state = State::default();
        let mut policies = Policies::default();
        policies.join(1, "n1");
        policies.join(2, "n2");

        let report = |state: &mut State, orphans: &str| {
            let annotations = serde_json::json!({ (raftsman_api::orphans::REPORT_ANNOTATION): orphans });
            let node = serde_json::json!({ "metadata": { "annotations": annotations } }).to_string();
            let key = Key::new(&resource(Kind::Node), "", "n1");
            let op = Op::Put { key, meta: Arc::default(), body: Body::plain(node) };
            state.apply(1, &Txn { ops: vec![op], ..Txn::default() });
        };
        let mut counts = |state: &State| {
            [1, 2].map(|id| policies.take_updates(id, &state.view())).map(|sent| (sent.puts.len(), sent.deletes.len()))
        };

        report(&mut state, r#"{"pods": [{"namespace": "x", "name": "web"}]}"#);
        put(&mut state, Kind::Policy, r#"{"spec": {"podSelector": {}, "policyTypes": ["Ingress"]}}"#);
        assert_eq!(counts(&state), [(1, 0), (0, 0)]);

        put(&mut state, Kind::Policy, r#"{"spec": {"podSelector": {}, "policyTypes": ["Egress"]}}"#);
        assert_eq!(counts(&state), [(1, 0), (0, 0)]);

        report(&mut state, "");
        assert_eq!(counts(&state), [(0, 1), (0, 0)]);
    }

    #[test]
    fn pods_are_indexed_only_once_a_policy_exists() {
        let mut state = State::default();
        let mut policies = Policies::default();
        policies.join(1, "n1");
        put(&mut state, Kind::Pod, r#"{"spec": {"nodeName": "n1"}}"#);
        assert!(policies.apply_changes(&state.view()).is_empty());
        assert!(policies.index.stale_entries(|_, _, _| false).is_empty());
        put(&mut state, Kind::Policy, r#"{"spec": {"podSelector": {}, "policyTypes": ["Ingress"]}}"#);
        assert_eq!(policies.apply_changes(&state.view()), BTreeSet::from([1]));
        assert_eq!(policies.take_updates(1, &state.view()).puts.len(), 1);
    }
}
