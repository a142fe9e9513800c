//! HTTPRoutes: to which listeners they belong, their rules, and what their status says.

use crate::plan::backends::{PortName, backend, is_external_name};
use crate::plan::filters::{self, Filters};
use crate::plan::gateway::{API, FoundGateway, Problem};
use crate::plan::gateway_api::{GROUP, HttpRoute, HttpRouteMatch, HttpRouteRule, ObjectReference};
use crate::plan::grants::may_refer;
use crate::plan::hosts::HostPattern;
use crate::plan::paths::{PathMatch, Rule};
use crate::plan::regex_budget::RegexBudget;
use crate::plan::route::{Route, Weighted};
use crate::plan::status::{Condition, StatusChange, conditions};
use crate::plan::table::{Draft, Entry, Rank};
use crate::plan::world::{Name, Settings, World, created};
use raftsman_api::duration;
use serde_json::{Value, json};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Fields of a rule that the Gateway API has, and without which the rule can safely be served.
const IGNORED_FIELDS: [&str; 2] = ["retry", "sessionPersistence"];

/// A place where a route is reached: port, hosts and Gateway.
struct Place {
    port: u16,
    host: HostPattern,
    gateway: usize,
}

/// Puts the rules of all routes into the table and counts them at their listeners. Gives what is to be said of them.
pub fn plan(
    world: &World,
    settings: &Settings,
    gateways: &mut [FoundGateway<'_>],
    draft: &mut Draft,
    now: jiff::Timestamp,
) -> Vec<StatusChange> {
    let mut budgets: BTreeMap<String, RegexBudget> = BTreeMap::new();
    let planned = world.routes.iter().filter_map(|(name, route)| {
        let mut places = Vec::new();
        let mut parents = Vec::new();
        for parent in &route.spec.parent_refs {
            let Ok(reference) = serde_json::from_value::<ObjectReference>(parent.clone()) else { continue };
            if let Some(accepted) = attach(world, gateways, name, route, &reference, &mut places) {
                parents.push((parent, accepted));
            }
        }
        if parents.is_empty() {
            return status(settings, name, route, &[], &FoundRules::default(), now);
        }
        let budget = budgets.entry(name.namespace.clone()).or_default();
        let found =
            Rules { world, name, route, places: &places, draft: &mut *draft, budget, problems: Vec::new() }.plan();
        status(settings, name, route, &parents, &found, now)
    });
    planned.collect()
}

/// Looks for a parent's listeners. `None`: the parent is not one of this proxy's.
fn attach(
    world: &World,
    gateways: &mut [FoundGateway<'_>],
    name: &Name,
    route: &HttpRoute,
    parent: &ObjectReference,
    places: &mut Vec<Place>,
) -> Option<Result<(), Problem>> {
    if parent.group.as_deref().is_some_and(|group| group != GROUP) {
        return None;
    }
    let namespace = parent.namespace.as_deref().unwrap_or(&name.namespace);
    let wanted = Name::new(namespace, &parent.name);
    let (index, gateway) = gateways
        .iter_mut()
        .enumerate()
        .find(|(_, gateway)| parent.kind.as_deref().is_none_or(|kind| kind == "Gateway") && *gateway.name == wanted)?;
    let hosts: Vec<HostPattern> = match route.spec.hostnames.as_slice() {
        [] => vec![HostPattern::Any],
        names => names.iter().map(|host| HostPattern::parse(host)).collect(),
    };
    let mut problem = ("NoMatchingParent", format!("Gateway {wanted} has no such listener"));
    let mut attached = false;
    for position in 0..gateway.listeners.len() {
        let Some(found) = gateway.listeners.get(position) else { break };
        let listener = found.listener;
        if parent.section_name.as_ref().is_some_and(|section| *section != listener.name)
            || parent.port.is_some_and(|port| port != listener.port)
        {
            continue;
        }
        if !gateway.admits(world, found, &name.namespace) {
            if !attached && problem.0 == "NoMatchingParent" {
                problem = ("NotAllowedByListeners", format!("no listener of Gateway {wanted} allows this route"));
            }
            continue;
        }
        let common: Vec<HostPattern> = hosts.iter().filter_map(|host| host.common(&found.host)).collect();
        if common.is_empty() {
            problem =
                ("NoMatchingListenerHostname", format!("no listener of Gateway {wanted} has one of these hostnames"));
            continue;
        }
        attached = true;
        if found.is_served() {
            // A listener for fewer hosts takes them from this one.
            let others = gateway
                .listeners
                .iter()
                .filter(|other| other.holds_its_hosts() && other.listener.port == listener.port);
            let narrower: Vec<&HostPattern> = others
                .map(|other| &other.host)
                .filter(|other| **other != found.host && found.host.covers(other))
                .collect();
            let own = common.into_iter().filter(|host| !narrower.iter().any(|narrower| narrower.covers(host)));
            places.extend(own.map(|host| Place { port: listener.port, host, gateway: index }));
        }
        if let Some(found) = gateway.listeners.get_mut(position) {
            found.attached += 1;
        }
    }
    Some(if attached { Ok(()) } else { Err(problem) })
}

/// What was found out about a route's rules.
#[derive(Default)]
struct FoundRules {
    /// What could not be read; with whether all rules have such.
    unsupported: Option<(String, bool)>,
    /// References that lead nowhere.
    unresolved: Option<Problem>,
}

struct Rules<'a> {
    world: &'a World,
    name: &'a Name,
    route: &'a Arc<HttpRoute>,
    places: &'a [Place],
    draft: &'a mut Draft,
    budget: &'a mut RegexBudget,
    problems: Vec<Problem>,
}

impl Rules<'_> {
    fn plan(mut self) -> FoundRules {
        let (mut wrong, mut good) = (Vec::new(), 0);
        let route = self.route;
        for (index, rule) in route.spec.rules.iter().enumerate() {
            match self.rule(index, rule) {
                Ok(()) => good += 1,
                Err(why) => wrong.push(format!("spec.rules[{index}]: {why}")),
            }
        }
        FoundRules {
            unsupported: (!wrong.is_empty()).then(|| (wrong.join("; "), good == 0)),
            unresolved: self.problems.into_iter().next(),
        }
    }

    /// Adds a rule. One whose filters are not understood answers with an error, for it must not be served without them.
    fn rule(&mut self, index: usize, rule: &HttpRouteRule) -> Result<(), String> {
        let read = check_fields(rule).and_then(|()| Filters::read(&rule.filters));
        let (filters, problem) = match read {
            Ok(filters) => (filters, None),
            Err(why) => (Filters::default(), Some(why)),
        };
        let backends: Result<Vec<Weighted>, String> = match &problem {
            Some(_) => Ok(Vec::new()),
            None => rule.backend_refs.iter().map(|backend| self.weighted(backend)).collect(),
        };
        let (backends, problem) = match backends {
            Ok(backends) => (backends, problem),
            Err(why) => (Vec::new(), problem.or(Some(why))),
        };
        let timeouts = rule.timeouts.clone().unwrap_or_default();
        let mirrors = filters.mirrors.iter().filter_map(|mirror| self.resolve(mirror)).collect();
        let route = self.draft.route(Route {
            name: format!("HTTPRoute {}", self.name),
            denied: false,
            redirect: filters.redirect,
            rewrite: filters.rewrite,
            request_headers: filters.request_headers,
            response_headers: filters.response_headers,
            backends,
            mirrors,
            timeout: limit(timeouts.request.as_deref()),
            attempt_timeout: limit(timeouts.backend_request.as_deref()),
        });
        let all = [HttpRouteMatch::default()];
        let matches = if rule.matches.is_empty() { all.as_slice() } else { &rule.matches };
        for (number, wanted) in matches.iter().enumerate() {
            self.add(wanted, route, (index, number))?;
        }
        problem.map_or(Ok(()), Err)
    }

    fn add(&mut self, wanted: &HttpRouteMatch, route: usize, index: (usize, usize)) -> Result<(), String> {
        let path = filters::path(wanted, self.places.len(), self.budget)?;
        let when = filters::conditions(wanted, self.budget)?;
        let rank = Rank {
            default: false,
            pattern: Reverse(if let PathMatch::Pattern(pattern) = &path { pattern.len() } else { 0 }),
            method: Reverse(when.method.is_some()),
            headers: Reverse(when.headers.len()),
            queries: Reverse(when.queries.len()),
            created: created(&self.route.metadata),
            name: self.name.clone(),
            index,
        };
        for Place { port, host, gateway } in self.places {
            let rule = Rule { when: when.clone(), route, matched: 0, yields_above: None, gateway: Some(*gateway) };
            self.draft.add(Entry { port: *port, host: host.clone(), path: path.clone(), rank: rank.clone(), rule });
        }
        Ok(())
    }

    fn weighted(&mut self, reference: &crate::plan::gateway_api::BackendRef) -> Result<Weighted, String> {
        let filters = Filters::read(&reference.filters)?;
        if filters.redirect.is_some() || filters.rewrite != Default::default() || !filters.mirrors.is_empty() {
            return Err("a single backend can have filters for headers only here".to_owned());
        }
        Ok(Weighted {
            backend: self.resolve(&reference.object),
            weight: reference.weight.unwrap_or(1),
            request_headers: filters.request_headers,
            response_headers: filters.response_headers,
        })
    }

    /// The number of a backend. What leads nowhere is remembered.
    fn resolve(&mut self, reference: &ObjectReference) -> Option<usize> {
        let service = Name::new(reference.namespace.as_deref().unwrap_or(&self.name.namespace), &reference.name);
        let kind = reference.kind.as_deref().unwrap_or("Service");
        if kind != "Service" || reference.group.as_deref().is_some_and(|group| !matches!(group, "" | "core")) {
            self.problems.push(("InvalidKind", format!("{kind} {service} is no Service")));
            return None;
        }
        if !may_refer(self.world, "HTTPRoute", &self.name.namespace, "Service", &service) {
            self.problems.push(("RefNotPermitted", format!("no ReferenceGrant there allows Service {service}")));
            return None;
        }
        if is_external_name(self.world, &service) {
            let message = format!("Service {service} is of type ExternalName, which is not supported");
            self.problems.push(("InvalidKind", message));
            return None;
        }
        let port = reference.port.unwrap_or(0);
        let found = backend(self.world, service.clone(), PortName::Number(port.into()));
        if found.is_none() {
            self.problems.push(("BackendNotFound", format!("there is no Service {service} with port {port}")));
        }
        found.map(|found| self.draft.backend(found))
    }
}

/// A rule without its misspelled `match:` or `filter:` would serve more than its author meant.
fn check_fields(rule: &HttpRouteRule) -> Result<(), String> {
    let in_rule = rule.other.keys().filter(|field| *field != "name" && !IGNORED_FIELDS.contains(&field.as_str()));
    let mut unknown = in_rule.chain(rule.matches.iter().flat_map(|wanted| wanted.other.keys()));
    unknown.next().map_or(Ok(()), |field| Err(format!("unknown field {field:?}")))
}

fn ignored_fields(route: &HttpRoute) -> Vec<String> {
    let of_rule = |(index, rule): (usize, &HttpRouteRule)| {
        let present = IGNORED_FIELDS.iter().filter(|field| rule.other.contains_key(**field));
        present.map(|field| format!("spec.rules[{index}].{field}")).collect::<Vec<_>>()
    };
    route.spec.rules.iter().enumerate().flat_map(of_rule).collect()
}

/// Zero means none.
fn limit(text: Option<&str>) -> Option<Duration> {
    text.and_then(duration::parse).filter(|limit| !limit.is_zero())
}

fn status(
    settings: &Settings,
    name: &Name,
    route: &HttpRoute,
    parents: &[(&Value, Result<(), Problem>)],
    found: &FoundRules,
    now: jiff::Timestamp,
) -> Option<StatusChange> {
    let generation = route.metadata.generation;
    let old: &[Value] = route.status["parents"].as_array().map_or(&[], Vec::as_slice);
    let ours = |entry: &&Value| entry["controllerName"] == settings.gateway_controller.as_str();
    let mut all: Vec<Value> = old.iter().filter(|entry| !ours(entry)).cloned().collect();
    if parents.is_empty() && all.len() == old.len() {
        // It has never been this proxy's.
        return None;
    }
    let resolved = match &found.unresolved {
        None => Condition::yes("ResolvedRefs", "ResolvedRefs"),
        Some((reason, message)) => Condition::no("ResolvedRefs", reason, message.clone()),
    };
    for (parent, accepted) in parents {
        let accepted = match (accepted, &found.unsupported) {
            (Err((reason, message)), _) => Condition::no("Accepted", reason, message.clone()),
            (Ok(()), Some((message, true))) => Condition::no("Accepted", "UnsupportedValue", message.clone()),
            (Ok(()), _) => Condition::yes("Accepted", "Accepted").ignoring(&ignored_fields(route)),
        };
        let mut new = vec![accepted, resolved.clone()];
        if let Some((message, false)) = &found.unsupported {
            let partly = Condition::yes("PartiallyInvalid", "UnsupportedValue");
            new.push(Condition { message: message.clone(), ..partly });
        }
        let before = old.iter().filter(ours).find(|entry| entry["parentRef"] == **parent);
        let mut before = before.map(|entry| entry["conditions"].clone()).unwrap_or_default();
        if let Some(before) = before.as_array_mut() {
            // It goes when it no longer holds.
            before.retain(|old| {
                old["type"] != "PartiallyInvalid" || new.iter().any(|new| new.kind == "PartiallyInvalid")
            });
        }
        all.push(json!({
            "parentRef": parent,
            "controllerName": settings.gateway_controller,
            "conditions": conditions(&before, &new, generation, now),
        }));
    }
    Some(StatusChange {
        api: API,
        plural: "httproutes",
        name: name.clone(),
        resource_version: route.metadata.resource_version.clone(),
        status: json!({ "parents": all }),
    })
}
