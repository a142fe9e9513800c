//! The tasks that plan the Gateway API, and what they keep for each other.

use crate::plan::cache::{NamespacedName, ObjectCache};
use crate::plan::gateway::backend_tls::{BackendTlsPolicies, BackendUse, NamespacePolicies};
use crate::plan::gateway::listener::ListenerState;
use crate::plan::gateway::routes::{self, NamedRoute, RoutePlan};
use crate::plan::gateway::services::ServicePlanner;
use crate::plan::gateway::tls::ClientCas;
use crate::plan::gateway::{GatewayState, Gateways, claims, status};
use crate::plan::gateway_api::RouteKind;
use crate::plan::memory::ClaimScope;
use crate::plan::multiset::Multiset;
use crate::plan::planner::Context;
use crate::plan::schedule::{Fact, ListenerIndex, ObjectKey, Task};
use std::collections::BTreeMap;
use std::sync::Arc;

/// What a route contributes to the statuses of other objects.
#[derive(Debug, Default)]
struct RouteUses {
    listeners: Vec<ListenerIndex>,
    backends: Vec<BackendUse>,
}

#[derive(Debug, Default)]
pub struct GatewayPlans {
    gateways: Gateways,
    policies: BackendTlsPolicies,
    routes: BTreeMap<Task, RouteUses>,
    attached_routes: Multiset<ListenerIndex>,
    backend_uses: Multiset<BackendUse>,
}

/// The route, unless it is gone or a template.
fn served<'a>(cache: &'a ObjectCache, kind: RouteKind, key: &ObjectKey) -> Option<NamedRoute<'a>> {
    let (name, object) = cache.routes.get(&kind)?.get_key_value(&*key.name)?;
    (key.matches(&object.metadata) && !cache.is_template(name)).then_some(NamedRoute { kind, name, object })
}

/// The tasks that follow from the listeners of the Gateway with this index.
fn listener_tasks(index: usize, gateway: &GatewayState) -> impl Iterator<Item = Task> + use<> {
    let listeners = (0..gateway.declared.len()).map(move |position| ListenerIndex { gateway: index, position });
    let tasks = listeners.flat_map(|listener| [Task::Listener(listener), Task::UnroutedConnections(listener)]);

    tasks.chain([Task::GatewayStatus(index)])
}

impl GatewayPlans {
    pub fn place_all(&mut self, context: &mut Context<'_>) {
        let cache = context.cache;
        let settings = context.settings;

        let mut services = ServicePlanner::new(cache, settings);
        let new = Gateways::find(cache, settings, &mut services, &mut ClientCas::new(context.draft));
        let old = std::mem::replace(&mut self.gateways, new);
        context.services.set(context.task, services.finish());
        context.owners.set_claims(context.task, claims::of_listeners(cache, &self.gateways));

        let classes = cache.gateway_classes.values();
        let classes = classes.filter(|class| class.spec.controller_name == settings.gateway_controller);
        let now = context.now;
        context.statuses.set(context.task, classes.filter_map(|class| status::class(class, now)));

        // Every index may stand for another Gateway now.
        for (index, gateway) in old.all.iter().enumerate() {
            context.schedule.extend(listener_tasks(index, gateway));
        }
        context.schedule.extend((0..old.all.len().max(self.gateways.all.len())).map(Task::GatewayHosts));
        context.schedule.invalidate(Fact::Gateways);
    }

    pub fn read_policies(&mut self, context: &mut Context<'_>, namespace: &Arc<str>) {
        let new = NamespacePolicies::new(context.cache, context.settings, namespace);

        for service in self.policies.replace(namespace, new) {
            context.schedule.invalidate(Fact::Policies(&service));
        }
        context.schedule.add(Task::PolicyStatuses(Arc::clone(namespace)));
    }

    pub fn claim_route_hosts(&self, context: &mut Context<'_>, kind: RouteKind, key: &ObjectKey) {
        let (claims, fits) = served(context.cache, kind, key).map_or((Vec::new(), true), |route| {
            context.reads.record(Fact::Gateways);

            let claims = claims::of_route(context.cache, &self.gateways, route, context.task);
            let fits = claims::charge(context.draft, route, ClaimScope::All, &claims);
            (if fits { claims } else { claims::reduced(context.draft, route, claims) }, fits)
        });

        context.schedule.add(Task::RouteRules(key.clone(), kind));
        context.owners.set_dropped(&key.name.namespace, context.task, !fits);
        context.owners.set_claims(context.task, claims);
    }

    pub fn select_hosts(&mut self, context: &mut Context<'_>, index: usize) {
        let Some(gateway) = self.gateways.all.get_mut(index) else { return };
        claims::enforce(gateway, context.owners);

        context.schedule.extend(listener_tasks(index, gateway));
        context.schedule.invalidate(Fact::GatewayHosts(index));
    }

    fn listener(&self, index: ListenerIndex) -> Option<(&GatewayState, &ListenerState)> {
        let gateway = self.gateways.all.get(index.gateway)?;
        Some((gateway, gateway.listeners.get(index.position)?))
    }

    pub fn add_listener(&self, context: &mut Context<'_>, index: ListenerIndex) {
        if let Some((gateway, listener)) = self.listener(index) {
            listener.add_to_table(index.gateway, &gateway.address, context.draft);
        }
    }

    pub fn close_unrouted(&self, context: &mut Context<'_>, index: ListenerIndex) {
        if let Some((gateway, listener)) = self.listener(index) {
            listener.close_unrouted(&gateway.listeners, context.draft);
        }
    }

    pub fn add_route(&mut self, context: &mut Context<'_>, kind: RouteKind, key: &ObjectKey) {
        // Attaching a route also takes memory for each of its hosts.
        let claiming = Task::RouteClaims(kind, key.clone());
        let is_dropped = context.owners.is_dropped(&key.name.namespace, &claiming);
        if is_dropped {
            context.draft.omit_rules(&key.name.namespace);
        }

        let route = served(context.cache, kind, key).filter(|_| !is_dropped);
        let plan = route.map(|route| {
            let charged_claims = claims::charged_count(route, context.owners.claim_count(&claiming));
            routes::plan(context, &self.gateways, &self.policies, route, charged_claims)
        });
        let RoutePlan { status, listeners, backends } = plan.unwrap_or_default();
        context.statuses.set(context.task, status);

        let old = self.routes.remove(context.task).unwrap_or_default();
        if old.listeners != listeners {
            self.attached_routes.replace(&old.listeners, &listeners);

            let changed = old.listeners.iter().chain(&listeners);
            context.schedule.extend(changed.map(|listener| Task::GatewayStatus(listener.gateway)));
        }
        for changed in self.backend_uses.replace(&old.backends, &backends) {
            if self.policies.applies_to(&changed.service) {
                context.schedule.add(Task::PolicyStatuses(changed.service.namespace.as_str().into()));
            }
        }

        if !listeners.is_empty() || !backends.is_empty() {
            self.routes.insert(context.task.clone(), RouteUses { listeners, backends });
        }
    }

    pub fn plan_policy_statuses(&self, context: &mut Context<'_>, namespace: &str) {
        let statuses = self.policies.of_namespace(namespace).map(|policies| {
            context.reads.record(Fact::Gateways);
            policies.statuses(context, &self.gateways.all, |service| self.users_of(service))
        });

        context.statuses.set(context.task, statuses.unwrap_or_default());
    }

    /// The indexes of the Gateways that route to a Service.
    fn users_of(&self, service: &NamespacedName) -> Vec<usize> {
        let bound = |gateway| BackendUse { service: service.clone(), gateway };
        self.backend_uses.range(bound(0)..=bound(usize::MAX)).map(|found| found.gateway).collect()
    }

    pub fn plan_status(&mut self, context: &mut Context<'_>, index: usize) {
        let mut statuses = Vec::new();

        if let Some(gateway) = self.gateways.all.get_mut(index) {
            for (position, listener) in gateway.listeners.iter_mut().enumerate() {
                listener.attached_routes = self.attached_routes.count(&ListenerIndex { gateway: index, position });
            }

            context.reads.record(Fact::Status(&gateway.name));
            statuses.extend(status::gateway(context.cache, gateway, context.now));
            for set in &gateway.sets {
                context.reads.record(Fact::Status(&set.name));
                statuses.extend(status::listener_set(context.cache, gateway, set, context.now));
            }
        }

        context.statuses.set(context.task, statuses);
    }
}
