//! The hub's controller that turns one template into its Works.

use super::assign::{self, Candidate, Current, Request, Share};
use super::policy::{Override, POLICIES, Policy, Strategy, is_template};
use super::template::{self, DEPENDENCIES, OverrideError, WORKLOADS};
use super::work::{Source, State, Work, WorkSpec, digest, work_key, work_name};
use crate::membership::{CLUSTER_PROFILES, Member, WORKS, json_of, local_cluster, members};
use crate::model::{GROUP, NAMESPACE, VERSION};
use raftsman_api::placement::is_placeable;
use raftsman_apimachinery::meta;
use raftsman_apimachinery::value::set;
use raftsman_controller::templates::target_namespace;
use raftsman_controller::{Action, Controller, Now, Plan, WorkKey};
use raftsman_state::{Change, Key, Object, Resource, View};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// After a partition, members reconnect one after another. The first to return must not take the others' replicas.
const RECONNECT_GRACE: Duration = Duration::from_secs(5);
/// How often to check whether a rollout still needs a dependency that its template no longer names.
const ROLLOUT_CHECK_INTERVAL: Duration = Duration::from_secs(5);
const HASH_DIGITS: usize = 32;

pub(super) struct PlacementController;

/// The members, and what their health as a whole permits.
pub(super) struct Fleet {
    pub members: Vec<Member>,
    hub: Option<String>,
    /// More than half of the members are silent, which more likely means that the hub is cut off.
    pub is_mostly_silent: bool,
    /// The rest of [`RECONNECT_GRACE`].
    reconnecting: Option<Duration>,
}

impl Fleet {
    pub fn read(view: &View, now: &Now) -> Self {
        let members = members(view);
        let known = || members.iter().filter(|member| member.since.is_some());
        let silent = known().filter(|member| !member.healthy).count();
        let is_mostly_silent = silent * 2 > known().count();
        let last_return = members.iter().filter(|member| member.healthy).filter_map(|member| member.since).max();
        let reconnecting = last_return
            .and_then(|since| RECONNECT_GRACE.checked_sub(now.since(since)))
            .filter(|remaining| silent > 0 && !remaining.is_zero());
        Self { hub: local_cluster(view).map(|hub| hub.name), members, is_mostly_silent, reconnecting }
    }
}

/// What a policy decides for one template.
pub(super) struct Decision {
    /// One per member.
    pub shares: Vec<Share>,
    pub problems: Vec<String>,
    recheck_after: Option<Duration>,
}

pub(super) fn decide(view: &View, fleet: &Fleet, policy: &Policy, key: &Key, template: &Value, now: &Now) -> Decision {
    let name = work_name(key);
    // The hub already has a cluster-scoped template itself, and runs nothing in a template namespace.
    let target = target_namespace(view, &policy.metadata.namespace);
    let excludes_hub = key.namespace().is_empty() || target.is_none_or(|name| target_namespace(view, name).is_some());
    let candidate = |member: &Member| Candidate {
        name: member.name.clone(),
        selected: policy.spec.clusters.matches(member) && !(excludes_hub && fleet.hub.as_ref() == Some(&member.name)),
        weight: policy.weight(member),
        healthy: member.healthy,
        unchanged_for: member.since.map_or(Duration::MAX, |since| now.since(since)),
        current: Work::get(view, &member.name, &name).filter(|work| !work.spec.withdrawn).map(|work| current(&work)),
    };
    let candidates: Vec<Candidate> = fleet.members.iter().map(candidate).collect();
    let mut request = Request {
        total: template::replicas(template).filter(|_| policy.spec.strategy == Strategy::Divide),
        pinned: template::is_pinned(view, key, template, &policy.overrides(key)),
        frozen: fleet.is_mostly_silent || fleet.reconnecting.is_some(),
        ordered_move: None,
        failover_delay: Duration::from_secs(policy.spec.failover_seconds),
        return_delay: Duration::from_secs(policy.spec.return_seconds),
        salt: name,
    };
    let mut problems = Vec::new();
    if !candidates.iter().any(|candidate| candidate.selected) {
        problems.push("spec.clusters selects no cluster that can run it".to_owned());
    }
    if let Some((from, to)) = template::ordered_move(template) {
        match resolve_move(&candidates, from, to) {
            Ok(indexes) if request.pinned || fleet.is_mostly_silent => request.ordered_move = Some(indexes),
            Ok(_) => {
                problems.push(format!("its policy places it; remove the annotation {}", template::MOVE_ANNOTATION))
            }
            Err(reason) => problems.push(format!("cannot move from {from:?} to {to:?}: {reason}")),
        }
    }
    let shares = assign::assign(&request, &candidates);
    for (candidate, share) in candidates.iter().zip(&shares) {
        let is_running = !matches!(share, Share::Absent | Share::Replicas(0));
        let is_stranded = !candidate.selected || (!candidate.healthy && request.total.is_some());
        if request.pinned && is_running && is_stranded {
            problems.push(format!("stays in {} until `raftsman federation move` moves it", candidate.name));
        }
    }
    let recheck_after = assign::next_deadline(&request, &candidates).into_iter().chain(fleet.reconnecting).min();
    Decision { shares, problems, recheck_after }
}

fn current(work: &Work) -> Current {
    let replicas = work.spec.replicas.unwrap_or(0);
    let has_pods = work.count("replicas") > 0 || work.count("terminatingReplicas") > 0;
    Current {
        replicas,
        ready_replicas: work.count("readyReplicas"),
        is_ready: work.is_ready(),
        is_stopped: replicas == 0 && work.is_ready() && !has_pods,
    }
}

fn resolve_move(candidates: &[Candidate], from: &str, to: &str) -> Result<(usize, usize), &'static str> {
    let index = |name: &str| candidates.iter().position(|candidate| candidate.name == name);
    // A completed move stays in effect when its destination fails later.
    let is_pending = |from: usize| candidates[from].current.is_some_and(|old| !old.is_stopped);
    match (index(from), index(to)) {
        (Some(from), Some(to)) if from == to => Err("the clusters are the same"),
        (Some(_), Some(to)) if !candidates[to].selected => Err("spec.clusters does not select the destination"),
        (Some(from), Some(to)) if !candidates[to].healthy && is_pending(from) => Err("the destination is not healthy"),
        (Some(from), Some(to)) => Ok((from, to)),
        _ => Err("no such member; see `raftsman federation status`"),
    }
}

/// A member's manifest, before its replicas are set.
pub(super) fn render(base: &Value, overrides: &[&Override], member: &Member) -> Result<Value, OverrideError> {
    let mut rules = overrides.iter().filter(|rule| rule.clusters.matches(member));
    rules.try_fold(base.clone(), |manifest, rule| template::apply_override(&manifest, rule))
}

impl Controller for PlacementController {
    fn name(&self) -> &'static str {
        "federation-placement-controller"
    }

    fn affected_keys(&self, change: &Change, view: &View) -> Vec<WorkKey> {
        let key = change.key();
        if key.resource == *CLUSTER_PROFILES {
            self.all_keys(view)
        } else if key.resource == *WORKS {
            affected_by_work(change)
        } else if key.resource == *POLICIES {
            affected_by_policy(change, view)
        } else if may_be_template(view, key) {
            vec![key.clone()]
        } else {
            Vec::new()
        }
    }

    fn all_keys(&self, view: &View) -> Vec<WorkKey> {
        let mut keys = BTreeSet::new();
        for policy in view.list(&POLICIES, None).filter_map(|object| Policy::parse(object).ok()) {
            keys.extend(policy.selected(view).into_iter().map(|object| object.key.clone()));
        }
        for work in view.list(&WORKS, None).filter(|object| object.key.namespace() != NAMESPACE) {
            if let Some(work) = Work::parse(work) {
                keys.insert(work.spec.source.key());
                keys.extend(dependency_keys(&work.spec));
            }
        }
        keys.into_iter().collect()
    }

    fn plan(&self, view: &View, key: &WorkKey, now: &Now) -> Plan {
        let (fleet, name) = (Fleet::read(view, now), work_name(key));
        let mut plan = Plan::none();
        let stored = view.get(key).filter(|object| !object.meta.deleting);
        let template = stored.and_then(|object| Template::read(view, object));
        let decision = template
            .as_ref()
            .and_then(|template| Some(decide(view, &fleet, template.policy.as_deref()?, key, &template.json, now)));
        plan.requeue_after = decision.as_ref().and_then(|decision| decision.recheck_after);
        for (index, member) in fleet.members.iter().enumerate() {
            let share = decision.as_ref().map(|decision| decision.shares[index]);
            let desired = template.as_ref().map_or(Ok(None), |template| template.work(view, member, share));
            let work_key = work_key(&member.name, &name);
            let existing = view.get(&work_key);
            match (desired, existing.and_then(|object| Work::parse(object))) {
                // The policy's status reports it, and the member keeps its last good manifest.
                (Err(_), _) | (Ok(None), None) => {}
                (Ok(Some(spec)), work) => {
                    if work.is_none_or(|work| spec["hash"] != work.spec.hash) {
                        plan.push(write(work_key, existing, spec));
                    }
                }
                (Ok(None), Some(work)) if work.spec.withdrawn => {
                    if let Some(object) = existing.filter(|_| work.state() == Some(State::Removed)) {
                        plan.push(Action::delete_if_unchanged(object));
                    }
                }
                (Ok(None), Some(work)) => {
                    let is_in_scope = template::scope(view, &work.spec.policy_namespace, &key.resource)
                        .is_some_and(|scope| scope == work.spec.scope);
                    // An object that merely lost its policy stays as it is.
                    let is_unwanted = stored.is_none() || share.is_some() || !work.spec.required_by.is_empty();
                    let usage = if stored.is_some() { usage(view, member, key, &work) } else { Usage::None };
                    if usage == Usage::Rollout && member.healthy {
                        plan.requeue(ROLLOUT_CHECK_INTERVAL);
                    }
                    if is_in_scope && is_unwanted && usage == Usage::None {
                        let spec = WorkSpec { withdrawn: true, replicas: None, ..work.spec.clone() };
                        plan.push(write(work_key, existing, with_hash(&spec, None)));
                    }
                }
            }
        }
        plan
    }
}

pub(super) fn may_be_template(view: &View, key: &Key) -> bool {
    is_placeable(key.resource.group(), key.resource.plural())
        && (key.namespace().is_empty() || target_namespace(view, key.namespace()).is_some())
}

fn affected_by_policy(change: &Change, view: &View) -> Vec<Key> {
    let versions = change.previous.iter().chain([&change.object]);
    let policies: Vec<Arc<Policy>> = versions.filter_map(|object| Policy::parse(object).ok()).collect();
    let has_same_spec = matches!(policies.as_slice(), [old, new] if old.metadata.generation == new.metadata.generation);
    if has_same_spec && !change.deleted {
        return Vec::new();
    }
    policies.iter().flat_map(|policy| policy.selected(view)).map(|object| object.key.clone()).collect()
}

fn affected_by_work(change: &Change) -> Vec<Key> {
    let Some(work) = Work::parse(&change.object).filter(|_| change.key().namespace() != NAMESPACE) else {
        return Vec::new();
    };
    let previous = change.previous.as_ref().and_then(|object| Work::parse(object));
    let mut keys = vec![work.spec.source.key()];
    if change.deleted || previous.as_ref().is_none_or(|previous| previous.spec.hash != work.spec.hash) {
        keys.extend(previous.iter().chain([&work]).flat_map(|work| dependency_keys(&work.spec)));
    }
    keys
}

pub(super) fn dependency_keys(spec: &WorkSpec) -> Vec<Key> {
    let named = spec.dependencies.iter().filter_map(|dependency| dependency.split_once('/'));
    named.map(|(resource, name)| Key::new(&Resource::from(resource), &spec.source.namespace, name)).collect()
}

/// A template that a policy selects or a placed workload names.
struct Template {
    json: Value,
    policy: Option<Arc<Policy>>,
    key: Key,
    manifest: Value,
    /// The fields that are the same for all members.
    spec: WorkSpec,
    /// The Work names of the workloads that name it.
    dependents: Vec<String>,
}

impl Template {
    fn read(view: &View, object: &Object) -> Option<Self> {
        let key = &object.key;
        let policy = Policy::of(view, object);
        let dependents = dependents(view, object);
        if policy.is_none() && dependents.is_empty() {
            return None;
        }
        let namespace = policy.as_ref().map_or(key.namespace(), |policy| policy.metadata.namespace.as_str());
        let (target, json) = (target_namespace(view, namespace)?, json_of(object));
        let follows_dependencies = policy.as_ref().is_some_and(|policy| policy.spec.dependencies);
        let spec = WorkSpec {
            source: Source::of(key),
            generation: meta::generation(&json),
            policy_namespace: namespace.to_owned(),
            policy_generation: policy.as_ref().map_or(0, |policy| policy.metadata.generation),
            scope: template::scope(view, namespace, &key.resource)?,
            target_namespace: target.to_owned(),
            dependencies: if follows_dependencies { template::dependencies(key, &json) } else { Vec::new() },
            ..WorkSpec::default()
        };
        Some(Self {
            manifest: template::manifest(key, &json, target),
            json,
            policy,
            key: key.clone(),
            spec,
            dependents,
        })
    }

    /// The spec of a member's Work; `None` if the member should not have the object.
    fn work(&self, view: &View, member: &Member, share: Option<Share>) -> Result<Option<Value>, OverrideError> {
        let is_placed = |name: &&String| Work::get(view, &member.name, name).is_some_and(|work| !work.spec.withdrawn);
        let required_by: Vec<String> = self.dependents.iter().filter(is_placed).cloned().collect();
        if required_by.is_empty() && share.is_none_or(|share| share == Share::Absent) {
            return Ok(None);
        }
        let overrides = self.policy.as_ref().map(|policy| policy.overrides(&self.key)).unwrap_or_default();
        let mut manifest = render(&self.manifest, &overrides, member)?;
        if let Some(Share::Replicas(replicas)) = share {
            set(&mut manifest, "spec.replicas", replicas);
        }
        let spec = WorkSpec { replicas: template::replicas(&manifest), required_by, ..self.spec.clone() };
        Ok(Some(with_hash(&spec, Some(manifest))))
    }
}

/// The Work names of the workloads that name an object, and whose policy places dependencies.
fn dependents(view: &View, object: &Object) -> Vec<String> {
    let key = &object.key;
    let mut names = Vec::new();
    if !DEPENDENCIES.contains(&key.resource.as_str()) || !is_template(object) {
        return names;
    }
    let reference = format!("{}/{}", key.resource, key.name());
    for (resource, _) in WORKLOADS {
        for workload in view.list(&Resource::from(resource), Some(key.namespace())) {
            if Policy::of(view, workload).is_some_and(|policy| policy.spec.dependencies)
                && template::dependencies(&workload.key, &json_of(workload)).contains(&reference)
            {
                names.push(work_name(&workload.key));
            }
        }
    }
    names
}

/// Why a member still needs a dependency that no placed template names.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Usage {
    None,
    /// Old pods may still use it.
    Rollout,
    /// A Work names it.
    Named,
}

fn usage(view: &View, member: &Member, key: &Key, dependency: &Work) -> Usage {
    let dependents = dependency.spec.required_by.iter().filter_map(|name| Work::get(view, &member.name, name));
    let usage = |work: Arc<Work>| match (dependency_keys(&work.spec).contains(key), work.is_ready()) {
        (true, _) => Usage::Named,
        (false, false) => Usage::Rollout,
        (false, true) => Usage::None,
    };
    dependents.map(usage).max().unwrap_or(Usage::None)
}

fn with_hash(spec: &WorkSpec, manifest: Option<Value>) -> Value {
    let mut spec = json!(spec);
    if let Some(manifest) = manifest {
        spec["manifest"] = manifest;
    }
    spec["hash"] = digest(&spec.to_string(), HASH_DIGITS).into();
    spec
}

fn write(key: Key, existing: Option<&Arc<Object>>, spec: Value) -> Action {
    let object = json!({
        "apiVersion": format!("{GROUP}/{VERSION}"),
        "kind": "Work",
        "metadata": { "namespace": key.namespace(), "name": key.name() },
        "spec": spec,
    });
    match existing {
        Some(existing) => Action::Update { key, revision: existing.revision, object, subresource: None },
        None => Action::Create { key, object },
    }
}
