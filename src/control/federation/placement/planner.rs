//! The hub's controller that turns one template into its Works.
//!
//! A template is an object on the hub that a PlacementPolicy selects, or that a placed workload depends on. A Work holds
//! its manifest for one member cluster. To *withdraw* a Work is to tell the member to delete its copy.

use super::assign::Share;
use super::autoscaling;
use super::decision::{Decision, Fleet, decide};
use super::dependencies::{Usage, dependency_keys, dependents, usage};
use super::origin::{Origin, Origins};
use super::policy::{POLICIES, Policy, changes_only_status};
use super::rollout::{self, Turn};
use super::template::{self, OverrideError};
use super::work::{Source, State, Version, Work, WorkSpec, digest, work_key, work_name};
use super::work_index::WorkIndex;
use crate::membership::registration::cluster_of_namespace;
use crate::membership::{self, CLUSTER_PROFILES, Member, WORKS, json_of};
use crate::model::{GROUP, NAMESPACE, VERSION, member_namespace};
use raftsman_api::placement::is_placeable;
use raftsman_apimachinery::meta;
use raftsman_apimachinery::value::{At, set};
use raftsman_reconciler::templates::target_namespace;
use raftsman_reconciler::{Action, Controller, Now, Plan, WorkKey};
use raftsman_state::{Change, Key, Object, Resource, View};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// How often to check whether a rollout still needs a dependency that its template no longer names.
const ROLLOUT_CHECK_INTERVAL: Duration = Duration::from_secs(5);
const DIGEST_DIGITS: usize = 32;

#[derive(Default)]
pub(super) struct PlacementController {
    works: WorkIndex,
}

impl Controller for PlacementController {
    fn name(&self) -> &'static str {
        "federation-placement-controller"
    }

    fn watches(&self, resource: &Resource) -> bool {
        is_placeable(resource.group(), resource.plural())
            || [&*CLUSTER_PROFILES, &*WORKS, &*POLICIES].contains(&resource)
    }

    fn may_block(&self) -> bool {
        true
    }

    fn affected_keys(&self, change: &Change, view: &View) -> Vec<WorkKey> {
        let key = change.key();
        if key.resource == *CLUSTER_PROFILES {
            affected_by_profile(change, view)
        } else if key.resource == *WORKS {
            affected_by_work(change, view, &self.works)
        } else if key.resource == *POLICIES {
            affected_by_policy(change, view)
        } else if may_be_template(view, key) {
            autoscaling::targets(change).into_iter().chain([key.clone()]).collect()
        } else {
            Vec::new()
        }
    }

    fn all_keys(&self, view: &View) -> Vec<WorkKey> {
        templates(view, None)
    }

    fn plan(&self, view: &View, key: &WorkKey, now: &Now) -> Plan {
        let fleet = Fleet::read(view, now);
        let name = work_name(key);
        let origins = Origins::new(view, key);
        let read_work = |member: &Member| StoredWork::read(view, &work_key(&member.name, &name), &origins);
        let works: Vec<Option<StoredWork<'_>>> = fleet.members.iter().map(read_work).collect();

        let stored = view.get(key).filter(|object| !object.meta.deleting && !is_being_replaced(&fleet, &works));
        let template = stored.and_then(|object| Template::read(view, object));
        let decision = template
            .as_ref()
            .and_then(|template| Some(decide(view, &fleet, template.policy.as_deref()?, key, &template.json, now)));

        // An object that is placed only as a dependency follows the rollout of its workload's policy.
        let inherited_schedule = template.as_ref().filter(|_| decision.is_none()).and_then(|template| {
            Some(rollout::schedule(
                view,
                &fleet.members,
                template.dependent_policy.as_deref()?,
                key,
                &template.json,
                now,
            ))
        });

        let mut plan = Plan::none();
        plan.requeue_after = decision
            .as_ref()
            .and_then(|decision| decision.recheck_after)
            .or_else(|| inherited_schedule.as_ref()?.recheck_after);

        for (index, (member, existing)) in fleet.members.iter().zip(&works).enumerate() {
            let assignment = match &decision {
                Some(decision) => Assignment::of(decision, index),
                None => Assignment {
                    turn: inherited_schedule.as_ref().map(|schedule| schedule.turns[index]),
                    ..Assignment::default()
                },
            };
            let copy = MemberCopy { key, work_name: &name, member, existing: existing.as_ref(), assignment };

            copy.plan(view, template.as_ref(), now, &mut plan);
        }

        plan
    }
}

/// One member's copy of the template `key`.
struct MemberCopy<'a> {
    key: &'a Key,
    work_name: &'a str,
    member: &'a Member,
    existing: Option<&'a StoredWork<'a>>,
    assignment: Assignment,
}

impl MemberCopy<'_> {
    /// Adds the action that writes, withdraws or deletes the member's Work, if one is due.
    fn plan(&self, view: &View, template: Option<&Template>, now: &Now, plan: &mut Plan) {
        let Self { key, member, existing, .. } = *self;
        let desired = template.map_or(Ok(None), |template| template.work(view, member, &self.assignment, existing));

        let action = match (existing, desired) {
            (Some(old), _) if old.work.spec.withdrawn && old.work.state() == Some(State::Removed) => {
                Some(Action::delete_if_unchanged(old.object))
            }
            (Some(old), _) if old.is_deletion_pending() => old.withdraw(now),
            (_, Ok(Some(spec))) => write(work_key(&member.name, self.work_name), existing, spec, now),
            (Some(old), _) if old.origin == Origin::Orphaned => {
                Some(Action::merge(old.object, json!({ "spec": { "scope": "" } })))
            }
            // An object that merely lost its policy or its namespace stays as it is.
            (Some(old), Ok(None)) if old.is_unwanted(view, self.assignment.share) => {
                let usages = old.work.spec.required_by.iter().map(|name| usage(view, member, key, name));
                let usage = usages.max().unwrap_or(Usage::None);
                if usage == Usage::Rollout && member.healthy {
                    plan.requeue(ROLLOUT_CHECK_INTERVAL);
                }

                if usage == Usage::None { old.withdraw(now) } else { None }
            }
            // The policy's status reports a failed override, and the member keeps its last good manifest.
            _ => None,
        };

        plan.chain(action.into_iter().collect());
    }
}

/// The templates that a policy selects, and those of the Works in one member's namespace or in all.
fn templates(view: &View, namespace: Option<&str>) -> Vec<Key> {
    let mut keys = BTreeSet::new();
    for policy in view.list(&POLICIES, None).filter_map(|object| Policy::parse(object).ok()) {
        keys.extend(policy.selected(view).into_iter().map(|object| object.key.clone()));
    }
    for work in view.list(&WORKS, namespace).filter(|object| object.key.namespace() != NAMESPACE) {
        if let Some(work) = Work::parse(work) {
            keys.insert(work.spec.source.key());
            keys.extend(dependency_keys(&work.spec));
        }
    }
    keys.into_iter().collect()
}

/// One member's part of a decision.
#[derive(Default)]
struct Assignment {
    /// `None` if no policy selects the template.
    share: Option<Share>,
    /// The member's state in the rollout.
    turn: Option<Turn>,
    /// See [`WorkSpec::handover`].
    handover: Option<u32>,
    /// See [`WorkSpec::takes_over`].
    takes_over: bool,
}

impl Assignment {
    fn of(decision: &Decision, index: usize) -> Self {
        let handover = decision.handovers[index];
        let takes_over = handover.is_none() && decision.handovers.iter().any(Option::is_some);

        Self { share: Some(decision.shares[index]), turn: Some(decision.turns[index]), handover, takes_over }
    }
}

/// A member's Work on the hub.
struct StoredWork<'a> {
    object: &'a Arc<Object>,
    work: Arc<Work>,
    origin: Origin,
}

impl<'a> StoredWork<'a> {
    fn read(view: &'a View, key: &Key, origins: &Origins<'_>) -> Option<Self> {
        let object = view.get(key)?;
        let work = Work::parse(object)?;
        Some(Self { object, origin: origins.of(object, &work), work })
    }

    /// For a Work that is not desired: whether its policy decided so, or it was placed only as a dependency.
    fn is_unwanted(&self, view: &View, share: Option<Share>) -> bool {
        let spec = &self.work.spec;
        self.origin == Origin::Present
            && (share.is_some() || !spec.required_by.is_empty())
            && template::scope(view, &spec.policy_namespace, &spec.source.key().resource).is_some()
    }

    /// A deletion that the member has refused does not hold up a new template.
    fn is_deletion_pending(&self) -> bool {
        self.origin == Origin::Deleted && !(self.work.spec.withdrawn && self.work.state() == Some(State::Failed))
    }

    fn withdraw(&self, now: &Now) -> Option<Action> {
        let old = &self.work.spec;
        let spec = WorkSpec {
            withdrawn: true,
            replicas: None,
            initial: false,
            first_version: None,
            version: String::new(),
            ..old.clone()
        };
        if old.withdrawn { None } else { write(self.object.key.clone(), Some(self), json!(spec), now) }
    }
}

/// A template that was deleted and created again is placed once the healthy members have deleted the old copies.
fn is_being_replaced(fleet: &Fleet, works: &[Option<StoredWork<'_>>]) -> bool {
    !works.iter().flatten().any(|old| old.origin == Origin::Present)
        && fleet
            .members
            .iter()
            .zip(works)
            .any(|(member, old)| member.healthy && old.as_ref().is_some_and(StoredWork::is_deletion_pending))
}

fn may_be_template(view: &View, key: &Key) -> bool {
    is_placeable(key.resource.group(), key.resource.plural())
        && (key.namespace().is_empty() || target_namespace(view, key.namespace()).is_some())
}

/// Every decision reads all members: the health of one can freeze the others' replicas.
fn affected_by_profile(change: &Change, view: &View) -> Vec<Key> {
    if !membership::changes_member(change) {
        return Vec::new();
    }

    templates(view, Some(&member_namespace(change.key().name())))
}

fn affected_by_policy(change: &Change, view: &View) -> Vec<Key> {
    if changes_only_status(change) {
        return Vec::new();
    }

    let versions = change.previous.iter().chain([&change.object]);
    let policies = versions.filter_map(|object| Policy::parse(object).ok());
    policies.flat_map(|policy| policy.selected(view)).map(|object| object.key.clone()).collect()
}

fn affected_by_work(change: &Change, view: &View, works: &WorkIndex) -> Vec<Key> {
    let (Some(work), Some(cluster)) = (Work::parse(&change.object), cluster_of_namespace(change.key().namespace()))
    else {
        return Vec::new();
    };
    let previous = change.previous.as_ref().and_then(|object| Work::parse(object));
    let source = work.spec.source.key();
    let mut keys = Vec::new();
    if change.deleted || previous.as_ref().is_none_or(|previous| previous.spec.version != work.spec.version) {
        keys.extend(previous.iter().chain([&work]).flat_map(|work| dependency_keys(&work.spec)));
    }
    // The other objects leave a deselected cluster after its last workload.
    if change.deleted
        && template::is_workload(view, &source.resource)
        && let Some(member) = membership::member(view, cluster)
    {
        let policies = view.list(&POLICIES, Some(&work.spec.policy_namespace));
        let policies = policies.filter_map(|object| Policy::parse(object).ok());
        for policy in policies.filter(|policy| !policy.spec.clusters.matches(&member)) {
            keys.extend(policy.selected(view).into_iter().map(|object| object.key.clone()));
        }
    }

    if change.deleted || previous.is_none_or(|previous| previous.state() != work.state()) {
        keys.extend(waiting_for(view, &work, cluster, works));
    }

    keys.push(source);
    keys
}

/// The other templates whose rollout may wait for a Work's state.
fn waiting_for(view: &View, work: &Work, cluster: &str, works: &WorkIndex) -> Vec<Key> {
    let users = work.spec.required_by.iter().filter_map(|name| Work::get(view, cluster, name));
    let mut keys: Vec<Key> = users.map(|user| user.spec.source.key()).collect();

    if template::ROLLING_WORKLOADS.contains(&work.spec.source.resource.as_str()) {
        // A template that begins to wait later is queued by the write that marks its Work as outdated.
        let in_rollout = works.in_rollout(view, &work.spec.policy_namespace);
        keys.extend(in_rollout.into_iter().filter(|key| !template::is_workload(view, &key.resource)));
    }

    keys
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
    /// The first of their policies that has a rollout.
    dependent_policy: Option<Arc<Policy>>,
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
        let target = target_namespace(view, namespace)?;
        let json = json_of(object);
        let spec = WorkSpec {
            source: Source::of(key),
            template_uid: object.meta.uid.to_string(),
            generation: meta::generation(&json),
            policy_namespace: namespace.to_owned(),
            policy_generation: policy.as_ref().map_or(0, |policy| policy.metadata.generation),
            scope: template::scope(view, namespace, &key.resource)?,
            target_namespace: target.to_owned(),
            dependencies: template::dependencies(key, &json),
            ..WorkSpec::default()
        };

        let mut dependent_policies = dependents.iter().filter_map(|workload| Policy::of(view, view.get(workload)?));
        let dependent_policy = dependent_policies.find(|policy| policy.spec.rollout.is_some());

        Some(Self {
            manifest: template::manifest(key, &json, target),
            json,
            policy,
            key: key.clone(),
            spec,
            dependents: dependents.iter().map(work_name).collect(),
            dependent_policy,
        })
    }

    /// The spec of a member's Work, without its version; `None` if the member should not have the object.
    fn work(
        &self,
        view: &View,
        member: &Member,
        assignment: &Assignment,
        existing: Option<&StoredWork<'_>>,
    ) -> Result<Option<Value>, OverrideError> {
        let share = assignment.share;
        let is_placed = |name: &&String| Work::get(view, &member.name, name).is_some_and(|work| !work.spec.withdrawn);
        let mut required_by: BTreeSet<&String> = self.dependents.iter().filter(is_placed).collect();
        if required_by.is_empty() && share.is_none_or(|share| share == Share::Absent) {
            return Ok(None);
        }

        // A workload that has lost its policy or its template still runs, and needs the object.
        let earlier = existing.into_iter().flat_map(|old| &old.work.spec.required_by);
        required_by.extend(earlier.filter(|name| usage(view, member, &self.key, name) == Usage::Named));

        let overrides = self.policy.as_ref().map(|policy| policy.overrides(&self.key)).unwrap_or_default();
        let mut manifest = template::render(&self.manifest, &overrides, member)?;
        if let Some(Share::Replicas(replicas)) = share {
            set(&mut manifest, "spec.replicas", replicas);
        }

        let mut spec = self.spec.clone();
        spec.replicas = template::replicas(&manifest);
        spec.required_by = required_by.into_iter().cloned().collect();
        if !overrides.is_empty() {
            spec.dependencies = template::dependencies(&self.key, &manifest);
        }

        // Scaling and failover do not wait for a rollout.
        if let Some(old) = existing.filter(|_| assignment.turn.is_some_and(Turn::keeps_old_revision)) {
            manifest = json_of(old.object).at("spec.manifest").clone();
            if let Some(replicas) = spec.replicas {
                set(&mut manifest, "spec.replicas", replicas);
            }

            spec.generation = old.work.spec.generation;
            spec.dependencies.clone_from(&old.work.spec.dependencies);
            spec.outdated = true;
        }

        spec.revision = template::revision(&manifest);
        spec.handover = assignment.handover;
        spec.takes_over = assignment.takes_over;

        let mut spec = json!(spec);
        spec["manifest"] = manifest;
        Ok(Some(spec))
    }
}

/// Writes a Work under a new version, unless it has this spec already.
fn write(key: Key, existing: Option<&StoredWork<'_>>, mut spec: Value, now: &Now) -> Option<Action> {
    let digest = digest(&spec.to_string(), DIGEST_DIGITS);
    let old = existing.map(|existing| &*existing.work);
    if old.is_some_and(|old| old.version().digest == digest && spec["withdrawn"] == old.spec.withdrawn) {
        return None;
    }

    spec["version"] = old.map_or_else(Version::default, Work::version).next(&digest, now.time).into();
    if old.is_none_or(|old| old.spec.initial && old.status.observed_version.is_empty()) {
        spec["initial"] = true.into();

        if let Some(old) = old {
            spec["firstVersion"] = old.spec.first_version.as_ref().unwrap_or(&old.spec.version).as_str().into();
        }
    }

    let object = json!({
        "apiVersion": format!("{GROUP}/{VERSION}"),
        "kind": "Work",
        "metadata": { "namespace": key.namespace(), "name": key.name() },
        "spec": spec,
    });
    Some(match existing {
        Some(existing) => Action::Update { key, revision: existing.object.revision, object, subresource: None },
        None => Action::Create { key, object },
    })
}
