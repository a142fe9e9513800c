//! Attaches HTTPRoutes to listeners, adds their rules to the table, and computes their status.

use crate::plan::backends::{PortRef, backend, is_external_name};
use crate::plan::cache::{NamespacedName, ObjectCache, Settings, created};
use crate::plan::filters::{self, Filters};
use crate::plan::gateway::{API, GatewayState, Problem};
use crate::plan::gateway_api::{GROUP, HttpRoute, HttpRouteMatch, HttpRouteRule, ObjectReference};
use crate::plan::grants::may_refer;
use crate::plan::hosts::HostPattern;
use crate::plan::paths::{PathMatch, Rule};
use crate::plan::regex_budget::RegexBudget;
use crate::plan::route::{Route, WeightedBackend};
use crate::plan::status::{Condition, StatusChange, conditions};
use crate::plan::table::{Entry, Rank, TableBuilder};
use raftsman_apimachinery::duration;
use serde_json::{Value, json};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Gateway API rule fields that are unsupported but safe to ignore.
const IGNORED_FIELDS: [&str; 2] = ["retry", "sessionPersistence"];

/// A port, host pattern and Gateway at which a route is served.
struct Attachment {
    port: u16,
    host: HostPattern,
    gateway: usize,
}

/// Adds the rules of all routes to the table, counts attached routes per listener, and returns the routes' status
/// updates.
pub fn plan(
    cache: &ObjectCache,
    settings: &Settings,
    gateways: &mut [GatewayState<'_>],
    draft: &mut TableBuilder,
    now: jiff::Timestamp,
) -> Vec<StatusChange> {
    let mut budgets: BTreeMap<String, RegexBudget> = BTreeMap::new();
    // Oldest first, so that a new route cannot take the budget of one that is already served.
    let mut routes: Vec<_> = cache.routes.iter().filter(|(name, _)| !cache.is_template(name)).collect();
    routes.sort_by_key(|(name, route)| (created(&route.metadata), *name));
    let planned = routes.into_iter().filter_map(|(name, route)| {
        let mut attachments = Vec::new();
        let mut parents = Vec::new();
        for parent in &route.spec.parent_refs {
            let Ok(reference) = serde_json::from_value::<ObjectReference>(parent.clone()) else { continue };
            if let Some(accepted) = attach(cache, gateways, name, route, &reference, &mut attachments) {
                parents.push((parent, accepted));
            }
        }
        if parents.is_empty() {
            return status(settings, name, route, &[], &RuleProblems::default(), now);
        }
        let budget = budgets.entry(name.namespace.clone()).or_default();
        let found = RulePlanner {
            cache,
            name,
            route,
            attachments: &attachments,
            draft: &mut *draft,
            budget,
            problems: Vec::new(),
        }
        .plan();
        status(settings, name, route, &parents, &found, now)
    });
    planned.collect()
}

/// Attaches a route to the matching listeners of a parent. Returns `None` if this proxy does not serve the parent.
fn attach(
    cache: &ObjectCache,
    gateways: &mut [GatewayState<'_>],
    name: &NamespacedName,
    route: &HttpRoute,
    parent: &ObjectReference,
    attachments: &mut Vec<Attachment>,
) -> Option<Result<(), Problem>> {
    if parent.group.as_deref().is_some_and(|group| group != GROUP) {
        return None;
    }
    let namespace = parent.namespace.as_deref().unwrap_or(&name.namespace);
    let gateway_name = NamespacedName::new(namespace, &parent.name);
    let (index, gateway) = gateways.iter_mut().enumerate().find(|(_, gateway)| {
        parent.kind.as_deref().is_none_or(|kind| kind == "Gateway") && *gateway.name == gateway_name
    })?;
    let hosts: Vec<HostPattern> = match route.spec.hostnames.as_slice() {
        [] => vec![HostPattern::Any],
        names => names.iter().map(|host| HostPattern::parse(host)).collect(),
    };
    let mut problem = ("NoMatchingParent", format!("Gateway {gateway_name} has no such listener"));
    let mut attached = false;
    for position in 0..gateway.listeners.len() {
        let Some(found) = gateway.listeners.get(position) else { break };
        let listener = found.listener;
        if parent.section_name.as_ref().is_some_and(|section| *section != listener.name)
            || parent.port.is_some_and(|port| port != listener.port)
        {
            continue;
        }
        if !gateway.allows_namespace(cache, found, &name.namespace) {
            if !attached && problem.0 == "NoMatchingParent" {
                problem = ("NotAllowedByListeners", format!("no listener of Gateway {gateway_name} allows this route"));
            }
            continue;
        }
        let common: Vec<HostPattern> = hosts.iter().filter_map(|host| host.intersect(&found.host)).collect();
        if common.is_empty() {
            problem = (
                "NoMatchingListenerHostname",
                format!("no listener of Gateway {gateway_name} has one of these hostnames"),
            );
            continue;
        }
        attached = true;
        if found.is_served() {
            // A more specific listener takes its hosts away from this one.
            let others =
                gateway.listeners.iter().filter(|other| other.reserves_hosts() && other.listener.port == listener.port);
            let narrower: Vec<&HostPattern> = others
                .map(|other| &other.host)
                .filter(|other| **other != found.host && found.host.covers(other))
                .collect();
            let own = common.into_iter().filter(|host| !narrower.iter().any(|narrower| narrower.covers(host)));
            attachments.extend(own.map(|host| Attachment { port: listener.port, host, gateway: index }));
        }
        if let Some(found) = gateway.listeners.get_mut(position) {
            found.attached_routes += 1;
        }
    }
    Some(if attached { Ok(()) } else { Err(problem) })
}

/// Problems found in a route's rules.
#[derive(Default)]
struct RuleProblems {
    /// The error message, and whether every rule is invalid.
    unsupported: Option<(String, bool)>,
    /// The first unresolved reference.
    unresolved: Option<Problem>,
}

struct RulePlanner<'a> {
    cache: &'a ObjectCache,
    name: &'a NamespacedName,
    route: &'a Arc<HttpRoute>,
    attachments: &'a [Attachment],
    draft: &'a mut TableBuilder,
    budget: &'a mut RegexBudget,
    problems: Vec<Problem>,
}

impl RulePlanner<'_> {
    fn plan(mut self) -> RuleProblems {
        let (mut errors, mut valid) = (Vec::new(), 0);
        let route = self.route;
        for (index, rule) in route.spec.rules.iter().enumerate() {
            match self.add_rule(index, rule) {
                Ok(()) => valid += 1,
                Err(error) => errors.push(format!("spec.rules[{index}]: {error}")),
            }
        }
        RuleProblems {
            unsupported: (!errors.is_empty()).then(|| (errors.join("; "), valid == 0)),
            unresolved: self.problems.into_iter().next(),
        }
    }

    /// Adds a rule. A rule with unsupported filters responds with an error, because it must not be served without them.
    fn add_rule(&mut self, index: usize, rule: &HttpRouteRule) -> Result<(), String> {
        let parsed = check_fields(rule).and_then(|()| Filters::parse(&rule.filters));
        let (filters, problem) = match parsed {
            Ok(filters) => (filters, None),
            Err(error) => (Filters::default(), Some(error)),
        };
        let backends: Result<Vec<WeightedBackend>, String> = match &problem {
            Some(_) => Ok(Vec::new()),
            None => rule.backend_refs.iter().map(|backend| self.weighted(backend)).collect(),
        };
        let (backends, problem) = match backends {
            Ok(backends) => (backends, problem),
            Err(error) => (Vec::new(), problem.or(Some(error))),
        };
        let timeouts = rule.timeouts.clone().unwrap_or_default();
        let mirrors = filters.mirrors.iter().filter_map(|mirror| self.resolve(mirror)).collect();
        let route = self.draft.add_route(Route {
            name: format!("HTTPRoute {}", self.name),
            denied: false,
            redirect: filters.redirect,
            rewrite: filters.rewrite,
            request_headers: filters.request_headers,
            response_headers: filters.response_headers,
            backends,
            mirrors,
            timeout: parse_timeout(timeouts.request.as_deref()),
            attempt_timeout: parse_timeout(timeouts.backend_request.as_deref()),
        });
        let all = [HttpRouteMatch::default()];
        let matches = if rule.matches.is_empty() { all.as_slice() } else { &rule.matches };
        for (number, spec) in matches.iter().enumerate() {
            self.add_match(spec, route, (index, number))?;
        }
        problem.map_or(Ok(()), Err)
    }

    fn add_match(&mut self, spec: &HttpRouteMatch, route: usize, index: (usize, usize)) -> Result<(), String> {
        let path = filters::path(spec, self.attachments.len(), self.budget)?;
        let when = filters::conditions(spec, self.budget)?;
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
        for Attachment { port, host, gateway } in self.attachments {
            let rule =
                Rule { conditions: when.clone(), route, prefix_len: 0, yields_above: None, gateway: Some(*gateway) };
            self.draft.add(Entry { port: *port, host: host.clone(), path: path.clone(), rank: rank.clone(), rule });
        }
        Ok(())
    }

    fn weighted(&mut self, reference: &crate::plan::gateway_api::BackendRef) -> Result<WeightedBackend, String> {
        let filters = Filters::parse(&reference.filters)?;
        if filters.redirect.is_some() || filters.rewrite != Default::default() || !filters.mirrors.is_empty() {
            return Err("only header filters are supported on a backendRef".to_owned());
        }
        Ok(WeightedBackend {
            backend: self.resolve(&reference.object),
            weight: reference.weight.unwrap_or(1),
            request_headers: filters.request_headers,
            response_headers: filters.response_headers,
        })
    }

    /// Returns the backend's index in the table, or records why the reference cannot be resolved.
    fn resolve(&mut self, reference: &ObjectReference) -> Option<usize> {
        let service =
            NamespacedName::new(reference.namespace.as_deref().unwrap_or(&self.name.namespace), &reference.name);
        let kind = reference.kind.as_deref().unwrap_or("Service");
        if kind != "Service" || reference.group.as_deref().is_some_and(|group| !matches!(group, "" | "core")) {
            self.problems.push(("InvalidKind", format!("{kind} {service} is not a Service")));
            return None;
        }
        if !may_refer(self.cache, "HTTPRoute", &self.name.namespace, "Service", &service) {
            self.problems
                .push(("RefNotPermitted", format!("no ReferenceGrant permits the reference to Service {service}")));
            return None;
        }
        if is_external_name(self.cache, &service) {
            let message = format!("Service {service} is of type ExternalName, which is not supported");
            self.problems.push(("InvalidKind", message));
            return None;
        }
        let port = reference.port.unwrap_or(0);
        let found = backend(self.cache, service.clone(), PortRef::Number(port.into()));
        if found.is_none() {
            self.problems.push(("BackendNotFound", format!("Service {service} does not exist or has no port {port}")));
        }
        found.map(|found| self.draft.add_backend(found))
    }
}

/// Rejects unknown fields: ignoring a misspelled `match:` or `filter:` would expose more than the author intended.
fn check_fields(rule: &HttpRouteRule) -> Result<(), String> {
    let in_rule = rule.other.keys().filter(|field| *field != "name" && !IGNORED_FIELDS.contains(&field.as_str()));
    let mut unknown = in_rule.chain(rule.matches.iter().flat_map(|spec| spec.other.keys()));
    unknown.next().map_or(Ok(()), |field| Err(format!("unknown field {field:?}")))
}

fn ignored_fields(route: &HttpRoute) -> Vec<String> {
    let rule_fields = |(index, rule): (usize, &HttpRouteRule)| {
        let present = IGNORED_FIELDS.iter().filter(|field| rule.other.contains_key(**field));
        present.map(|field| format!("spec.rules[{index}].{field}")).collect::<Vec<_>>()
    };
    route.spec.rules.iter().enumerate().flat_map(rule_fields).collect()
}

/// Zero disables the timeout.
fn parse_timeout(text: Option<&str>) -> Option<Duration> {
    text.and_then(duration::parse).filter(|timeout| !timeout.is_zero())
}

fn status(
    settings: &Settings,
    name: &NamespacedName,
    route: &HttpRoute,
    parents: &[(&Value, Result<(), Problem>)],
    found: &RuleProblems,
    now: jiff::Timestamp,
) -> Option<StatusChange> {
    let generation = route.metadata.generation;
    let old: &[Value] = route.status["parents"].as_array().map_or(&[], Vec::as_slice);
    let ours = |entry: &&Value| entry["controllerName"] == settings.gateway_controller.as_str();
    let mut all: Vec<Value> = old.iter().filter(|entry| !ours(entry)).cloned().collect();
    if parents.is_empty() && all.len() == old.len() {
        // The route has never been attached to this proxy.
        return None;
    }
    let resolved = match &found.unresolved {
        None => Condition::new_true("ResolvedRefs", "ResolvedRefs"),
        Some((reason, message)) => Condition::new_false("ResolvedRefs", reason, message.clone()),
    };
    for (parent, accepted) in parents {
        let accepted = match (accepted, &found.unsupported) {
            (Err((reason, message)), _) => Condition::new_false("Accepted", reason, message.clone()),
            (Ok(()), Some((message, true))) => Condition::new_false("Accepted", "UnsupportedValue", message.clone()),
            (Ok(()), _) => Condition::new_true("Accepted", "Accepted").ignoring(&ignored_fields(route)),
        };
        let mut new = vec![accepted, resolved.clone()];
        if let Some((message, false)) = &found.unsupported {
            let partly = Condition::new_true("PartiallyInvalid", "UnsupportedValue");
            new.push(Condition { message: message.clone(), ..partly });
        }
        let before = old.iter().filter(ours).find(|entry| entry["parentRef"] == **parent);
        let mut before = before.map(|entry| entry["conditions"].clone()).unwrap_or_default();
        if let Some(before) = before.as_array_mut() {
            // Drop `PartiallyInvalid` once it no longer applies.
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
