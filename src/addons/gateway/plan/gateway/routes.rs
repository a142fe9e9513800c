//! Attaches routes to listeners, and computes their status.

use crate::plan::cache::{NamespacedName, ObjectCache, Settings, created};
use crate::plan::gateway::GatewayState;
use crate::plan::gateway::backend_tls::BackendTlsPolicies;
use crate::plan::gateway::listener::{ListenerState, Owner};
use crate::plan::gateway::rules::{self, RulePlanner, RuleProblems};
use crate::plan::gateway_api::{ObjectReference, RouteKind, RouteObject};
use crate::plan::hosts::HostPattern;
use crate::plan::ownership::{HostOwners, REFUSED_REASON, refusal_message};
use crate::plan::status::{Condition, ParentStatuses, Problem, StatusChange};
use crate::plan::table::{ListenerId, TableBuilder};
use crate::serve::policy::{ClientIdentity, Policies};
use serde::Deserialize as _;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;

const MAX_PARENTS: usize = 32;

/// The properties of a listener that affect how its routes forward. Listeners that agree on them share table routes.
#[derive(Debug, Default)]
pub struct Origin {
    /// `None` for a route that is not attached. Its references are still checked.
    pub gateway: Option<usize>,
    pub is_opaque: bool,
    pub policies: Option<Arc<Policies>>,
    /// The Gateway's certificate for backends, if it names one.
    pub identity: Option<Result<ClientIdentity, Problem>>,
}

/// A socket and host pattern at which a route is served.
#[derive(Debug)]
pub struct Attachment {
    pub socket: ListenerId,
    pub host: HostPattern,
    /// Index in [`Attachments::origins`].
    pub origin: usize,
}

#[derive(Debug, Default)]
pub struct Attachments {
    pub all: Vec<Attachment>,
    pub origins: Vec<Origin>,
}

impl Attachments {
    /// Serves `hosts` on a listener of the Gateway with this index.
    fn add(
        &mut self,
        index: usize,
        gateway: &GatewayState<'_>,
        state: &ListenerState<'_>,
        hosts: Vec<HostPattern>,
        owners: &HostOwners,
    ) {
        let policies = state.client_check().map(|check| Arc::clone(&check.policies));
        let is_same = |origin: &Origin| {
            origin.gateway == Some(index)
                && origin.is_opaque == state.is_opaque
                && origin.policies.as_ref().map(Arc::as_ptr) == policies.as_ref().map(Arc::as_ptr)
        };
        let origin = self.origins.iter().position(is_same).unwrap_or(self.origins.len());
        if origin == self.origins.len() {
            let identity = gateway.identity.clone().transpose();
            self.origins.push(Origin { gateway: Some(index), is_opaque: state.is_opaque, policies, identity });
        }

        if !state.is_served() {
            return;
        }

        // A more specific listener takes its hosts away from this one.
        let narrower: Vec<&ListenerState<'_>> = gateway
            .listeners
            .iter()
            .filter(|other| other.reserves_hosts() && other.listener.port == state.listener.port)
            .filter(|other| other.host != state.host && state.host.covers(&other.host))
            .collect();
        let takes = |other: &ListenerState<'_>, host: &HostPattern| {
            other.host.covers(host)
                && (other.owner.kind == "Gateway" || owners.admits(&gateway.address, host, &other.owner.name.namespace))
        };

        for host in hosts.into_iter().filter(|host| !narrower.iter().any(|other| takes(other, host))) {
            self.all.extend(state.sockets.iter().map(|socket| Attachment {
                socket: *socket,
                host: host.clone(),
                origin,
            }));
        }
    }
}

/// A route with its kind and name.
#[derive(Debug, Clone, Copy)]
pub struct NamedRoute<'a> {
    pub kind: RouteKind,
    pub name: &'a NamespacedName,
    pub object: &'a RouteObject,
}

/// Adds the rules of all routes to the table, counts attached routes per listener, and returns the routes' status
/// updates.
pub(super) fn plan(
    cache: &ObjectCache,
    settings: &Settings,
    owners: &HostOwners,
    gateways: &mut [GatewayState<'_>],
    policies: &mut BackendTlsPolicies<'_>,
    draft: &mut TableBuilder,
    now: jiff::Timestamp,
) -> Vec<StatusChange> {
    let mut routes = Vec::new();
    for (kind, objects) in &cache.routes {
        let served = objects.iter().filter(|(name, _)| !cache.is_template(name));
        routes.extend(served.map(|(name, object)| NamedRoute { kind: *kind, name, object }));
    }
    // Oldest first, so that a new route cannot take the budget or the stream of one that is already served.
    routes.sort_by_key(|route| (created(&route.object.metadata), route.name));

    let mut gateway_indexes: BTreeMap<(&str, NamespacedName), usize> = BTreeMap::new();
    for (index, gateway) in gateways.iter().enumerate() {
        gateway_indexes.insert(("Gateway", gateway.name.clone()), index);
        gateway_indexes.extend(gateway.sets.iter().map(|set| (("ListenerSet", set.name.clone()), index)));
    }

    let mut changes = Vec::new();
    for route in routes {
        let mut attachments = Attachments::default();
        let mut parents = Vec::new();
        for parent in &route.object.spec.parent_refs {
            let Ok(reference) = ObjectReference::deserialize(parent) else { continue };
            let kind = ["Gateway", "ListenerSet"].into_iter().find(|kind| reference.parent_kind() == Some(*kind));
            let target = reference.target(&route.name.namespace);
            if let Some(kind) = kind
                && let Some(&index) = gateway_indexes.get(&(kind, target.clone()))
                && let Some(gateway) = gateways.get_mut(index)
            {
                let owner = Owner { kind, name: &target };
                parents.push((
                    parent,
                    attach(cache, owners, route, owner, &reference, (index, gateway), &mut attachments).err(),
                ));
            }
        }

        let mut problems = RuleProblems::default();
        if !parents.is_empty() {
            if attachments.origins.is_empty() {
                attachments.origins.push(Origin::default());
            }
            draft.set_namespace(&route.name.namespace);
            let policies = &mut *policies;
            let draft = &mut *draft;
            problems =
                RulePlanner { cache, route, attachments: &attachments, policies, draft, unresolved: None }.plan();
        }

        changes.extend(status(settings, route, &parents, &problems, now));
    }

    changes
}

pub fn route_hosts(route: &RouteObject) -> Vec<HostPattern> {
    match route.spec.hostnames.as_slice() {
        [] => vec![HostPattern::Any],
        names => names.iter().map(|host| HostPattern::parse(host)).collect(),
    }
}

/// Attaches a route to those listeners of `owner` that the reference selects.
fn attach(
    cache: &ObjectCache,
    owners: &HostOwners,
    route: NamedRoute<'_>,
    owner: Owner<'_>,
    parent: &ObjectReference,
    (index, gateway): (usize, &mut GatewayState<'_>),
    attachments: &mut Attachments,
) -> Result<(), Problem> {
    let hosts = route_hosts(route.object);
    let mut foreign_host = None;
    let mut any_selected = false;
    let mut any_allowed = false;
    let mut attached = Vec::new();
    for (position, state) in gateway.listeners.iter().enumerate() {
        if state.owner != owner || !state.is_selected_by(parent) {
            continue;
        }
        any_selected = true;
        if !state.allows(cache, route.kind, &route.name.namespace) {
            continue;
        }
        any_allowed = true;

        let (common, mut foreign): (Vec<_>, Vec<_>) = hosts
            .iter()
            .filter_map(|host| host.intersect(&state.host))
            .partition(|host| owners.admits(&gateway.address, host, &route.name.namespace));
        foreign_host = foreign_host.or(foreign.pop());

        if !common.is_empty() {
            attachments.add(index, gateway, state, common, owners);
            attached.push(position);
        }
    }
    for position in &attached {
        if let Some(state) = gateway.listeners.get_mut(*position) {
            state.attached_routes += 1;
        }
    }
    let Owner { kind, name } = owner;
    if !any_selected {
        Err(("NoMatchingParent", format!("{kind} {name} has no such listener")))
    } else if !any_allowed {
        Err(("NotAllowedByListeners", format!("no listener of {kind} {name} allows this route's kind and namespace")))
    } else if let Some(host) = foreign_host.filter(|_| attached.is_empty()) {
        Err((REFUSED_REASON, refusal_message(&host)))
    } else if attached.is_empty() {
        Err(("NoMatchingListenerHostname", format!("no listener of {kind} {name} has one of these hostnames")))
    } else {
        Ok(())
    }
}

/// `parents` has the references to this proxy's parents, each with the reason why the route is not attached to it.
fn status(
    settings: &Settings,
    route: NamedRoute<'_>,
    parents: &[(&Value, Option<Problem>)],
    problems: &RuleProblems,
    now: jiff::Timestamp,
) -> Option<StatusChange> {
    let object = route.object;
    let mut entries = Vec::new();
    for (parent, rejection) in parents {
        let accepted = match (rejection, &problems.unsupported) {
            (Some(problem), _) => Condition::unless("Accepted", Some(problem)),
            (None, Some(message)) if !problems.has_valid_rule => {
                Condition::new_false("Accepted", "UnsupportedValue", message.clone())
            }
            (None, _) => Condition::new_true("Accepted", "Accepted").ignoring(&rules::ignored_fields(object)),
        };
        let mut conditions = vec![accepted, Condition::unless("ResolvedRefs", problems.unresolved.as_ref())];
        if let Some(message) = problems.unsupported.as_ref().filter(|_| problems.has_valid_rule) {
            let partly = Condition::new_true("PartiallyInvalid", "UnsupportedValue");
            conditions.push(Condition { message: message.clone(), ..partly });
        }
        entries.push((Value::clone(parent), conditions));
    }

    let controller = settings.gateway_controller.as_str();
    let generation = object.metadata.generation;
    let statuses = ParentStatuses { key: "parentRef", controller, generation, now };
    let merged = statuses.merge(&object.status["parents"], entries, MAX_PARENTS)?;
    StatusChange::if_changed(route.kind.plural(), &object.metadata, &object.status, json!({ "parents": merged }))
}
