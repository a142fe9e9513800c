//! Keeps the plan up to date, by running the tasks that a change affects.

use crate::plan::Warning;
use crate::plan::backends;
use crate::plan::budget::Budget;
use crate::plan::cache::{NamespacedName, ObjectCache, Settings};
use crate::plan::gateway::GatewayPlans;
use crate::plan::gateway::services::ServiceChange;
use crate::plan::ingress::IngressPlans;
use crate::plan::memory::TableMemory;
use crate::plan::ownership::HostOwners;
use crate::plan::ownership::record::{HostRecord, StoredRecord};
use crate::plan::referenced::Referenced;
use crate::plan::regex_cache::RegexCache;
use crate::plan::results::{Results, SharedList};
use crate::plan::schedule::{FactId, Reads, Schedule, Task};
use crate::plan::status::StatusChange;
use crate::plan::table::{Table, TableBuilder};
use k8s_openapi::api::core::v1::Namespace;
use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

/// What a change of the cache means for the plan.
#[derive(Debug)]
pub enum Changed {
    Nothing,
    /// The result of a list, an IngressClass, or the tenants and their assigned hosts.
    Everything,
    Tasks(Vec<Task>),
    Facts(Vec<FactId>),
    /// Any other change of this Namespace.
    Namespace(NamespacedName),
    HostRecord,
}

/// What the leader has to write.
#[derive(Debug, Clone, Default)]
pub struct PendingWrites {
    pub statuses: SharedList<StatusChange>,
    pub services: SharedList<ServiceChange>,
    pub warnings: SharedList<Warning>,
}

/// The inputs of a plan.
#[derive(Clone, Copy)]
struct Inputs<'a> {
    cache: &'a ObjectCache,
    settings: &'a Settings,
    /// The previous owners of hosts, in order of authority. Empty in the first plan after the installation.
    records: &'a [&'a HostRecord],
    now: jiff::Timestamp,
}

/// What a running task can use.
pub(super) struct Context<'a> {
    pub cache: &'a ObjectCache,
    pub settings: &'a Settings,
    pub now: jiff::Timestamp,
    pub task: &'a Task,
    /// For the facts that no lookup records.
    pub reads: &'a Reads,
    pub schedule: &'a mut Schedule,
    pub owners: &'a mut HostOwners,
    pub draft: &'a mut TableBuilder,
    pub statuses: &'a mut Results<StatusChange>,
    pub services: &'a mut Results<ServiceChange>,
    pub warnings: &'a mut Results<Warning>,
}

/// Computes plans from a cache whose changes it is told about.
///
/// A plan is the same as if every task had run on the current objects, which is how the first one is made. That
/// happens again only for [`Changed::Everything`], and while the total memory limits the namespaces' shares.
#[derive(Default)]
pub struct Planner {
    /// `None` before the first plan.
    state: Option<State>,
    is_outdated: bool,
    compiled: Arc<RegexCache>,
    /// The owners of hosts in the last plan, which may not be stored yet.
    record: Option<HostRecord>,
    /// The stored record that the last plan was based on.
    stored: Option<Arc<StoredRecord>>,
    is_record_stored: bool,
}

impl fmt::Debug for Planner {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Planner").field("is_outdated", &self.is_outdated).finish_non_exhaustive()
    }
}

impl Planner {
    /// Call this after each change of the cache. Returns whether the change needs a new plan.
    pub fn note(&mut self, changed: Changed, cache: &ObjectCache, settings: &Settings) -> bool {
        let Some(state) = &mut self.state else { return true };

        match changed {
            Changed::Nothing => false,
            Changed::Everything => {
                self.is_outdated = true;
                true
            }
            Changed::Tasks(tasks) => {
                state.schedule.extend(tasks);
                true
            }
            Changed::Facts(facts) => state.invalidate(facts),
            Changed::Namespace(name) => {
                let decides_owner = state.owners.note_namespace_change(&name.name);
                state.invalidate(Referenced::<Namespace>::facts(&name)) || decides_owner
            }
            // The write of the last plan's record comes back as a change.
            Changed::HostRecord => {
                let stored = cache.stored_record(settings);
                self.is_record_stored = stored.is_some_and(|stored| Some(&stored.record) == self.record.as_ref());

                !self.is_record_stored
            }
        }
    }

    pub fn plan(&mut self, cache: &ObjectCache, settings: &Settings, now: jiff::Timestamp) -> (Table, PendingWrites) {
        let has_stored_changed = self.read_stored_record(cache, settings);
        let records: Vec<_> = self.stored.iter().map(|stored| &stored.record).chain(&self.record).collect();
        let inputs = Inputs { cache, settings, records: &records, now };

        let is_outdated = std::mem::take(&mut self.is_outdated);
        let kept = self.state.take().filter(|state| !is_outdated && state.over_quota == cache.over_quota);
        let updated = kept.and_then(|state| state.updated(inputs));
        let is_new = updated.is_none();
        let state = self.state.insert(updated.unwrap_or_else(|| State::within_memory(inputs, &self.compiled)));

        let mut table = state.draft.table(|address| state.owners.access(address));
        table.budget = Budget::new(settings.memory_bytes);
        table.over_limit.extend(cache.over_quota.iter().cloned());

        let record = self.record.get_or_insert_default();
        if is_new {
            self.compiled.sets.remove_unused();
            record.auth_services.clone_from(&state.ingresses.auth_services.recorded);
        }
        if state.update_record(record) || has_stored_changed || is_new {
            self.is_record_stored = self.stored.as_ref().is_some_and(|stored| stored.record == *record);
        }

        let statuses = state.statuses.all();
        let services = state.services.all();
        (table, PendingWrites { statuses, services, warnings: state.warnings.all() })
    }

    /// Returns whether it has changed since the last plan.
    fn read_stored_record(&mut self, cache: &ObjectCache, settings: &Settings) -> bool {
        let new = cache.stored_record(settings);
        if new.map(Arc::as_ptr) == self.stored.as_ref().map(Arc::as_ptr) {
            return false;
        }

        let old = std::mem::replace(&mut self.stored, new.cloned());
        if let Some(state) = &mut self.state {
            let empty = HostRecord::default();
            let old_record = old.as_ref().map_or(&empty, |old| &old.record);
            let new_record = new.map_or(&empty, |new| &new.record);
            state.owners.note_record_change(old_record, new_record, self.record.as_ref());

            let auth_services = &state.ingresses.auth_services.recorded;
            self.is_outdated |= new.is_some_and(|new| new.record.auth_services != *auth_services);
        }
        true
    }

    /// The record of the last plan with the version that it replaces, unless it is stored.
    pub fn record_update(&self) -> Option<StoredRecord> {
        let record = self.record.as_ref().filter(|_| !self.is_record_stored)?.clone();
        let resource_version = self.stored.as_ref().and_then(|stored| stored.resource_version.clone());

        Some(StoredRecord { resource_version, record })
    }

    /// The owners of hosts in the last plan.
    pub fn record(&self) -> Option<&HostRecord> {
        self.record.as_ref()
    }

    /// What all namespaces are charged for their rules.
    #[cfg(test)]
    pub fn rule_bytes(&self) -> usize {
        self.state.as_ref().map_or(0, |state| state.draft.memory.rule_bytes())
    }

    #[cfg(test)]
    pub fn describe_memory(&self) -> Option<String> {
        self.state.as_ref().map(|state| state.draft.memory.describe())
    }
}

/// The results of all tasks.
#[derive(Default)]
struct State {
    /// Like the tenants and the limits of memory, these are fixed.
    over_quota: BTreeSet<String>,
    schedule: Schedule,
    owners: HostOwners,
    draft: TableBuilder,
    ingresses: IngressPlans,
    gateways: GatewayPlans,
    statuses: Results<StatusChange>,
    services: Results<ServiceChange>,
    warnings: Results<Warning>,
    /// The record's conflicts, if they have changed.
    conflicts: Option<Vec<String>>,
}

impl State {
    /// Plans all objects, and lowers the limits of a namespace until all namespaces fit.
    fn within_memory(inputs: Inputs<'_>, compiled: &Arc<RegexCache>) -> Self {
        let tenants = Arc::new(inputs.cache.tenants());

        // Without tenants, the tables also get memory that is otherwise set aside for them.
        let table_bytes = Budget::new(inputs.settings.memory_bytes).table_bytes;
        let mut memory = TableMemory::new(if tenants.is_empty() { 2 * table_bytes } else { table_bytes });

        loop {
            let mut state = Self {
                over_quota: inputs.cache.over_quota.clone(),
                owners: HostOwners::new(inputs.cache, Arc::clone(&tenants), inputs.records),
                draft: TableBuilder::new(memory, Arc::clone(compiled), Arc::clone(&tenants)),
                ingresses: IngressPlans::new(inputs.records.first().copied()),
                ..Self::default()
            };
            state.schedule_everything(inputs.cache);
            state.run(inputs);
            compiled.expressions.remove_unused();

            match state.draft.memory.lowered() {
                Some(lowered) => memory = lowered,
                None => {
                    state.ingresses.auth_services.stop_recording();
                    return state;
                }
            }
        }
    }

    /// Runs the scheduled tasks. Returns `None` if the limits of memory must be determined again.
    fn updated(mut self, inputs: Inputs<'_>) -> Option<Self> {
        self.draft.memory.forget_changes();
        self.run(inputs);

        (!self.draft.memory.are_limits_in_doubt()).then_some(self)
    }

    fn schedule_everything(&mut self, cache: &ObjectCache) {
        self.schedule.extend([Task::Proxy, Task::Gateways, Task::ConflictWarnings]);

        for ingress in cache.ingresses.values() {
            self.schedule.extend(Task::of_ingress(&ingress.metadata));
        }
        for (kind, routes) in &cache.routes {
            self.schedule.extend(routes.values().flat_map(|route| Task::of_route(*kind, &route.metadata)));
        }

        let policies = cache.backend_tls_policies.keys();
        self.schedule.extend(policies.map(|name| Task::Policies(name.namespace.as_str().into())));
    }

    /// Returns whether a task has read one of the facts.
    fn invalidate(&mut self, facts: Vec<FactId>) -> bool {
        let mut was_read = false;
        for fact in facts {
            was_read |= self.schedule.invalidate(fact);
        }
        was_read
    }

    fn run(&mut self, inputs: Inputs<'_>) {
        let reads = Reads::default();
        self.schedule.extend([Task::Owners, Task::LimitWarnings]);

        // The cache is also read between plans.
        inputs.cache.take_reads();

        while let Some(task) = self.schedule.take_first() {
            self.draft.start_part(&task);
            self.run_task(&task, inputs, &reads);
            self.schedule.extend(self.draft.finish_part());

            let mut facts = inputs.cache.take_reads();
            facts.extend([&reads, &self.owners.reads, self.ingresses.reads()].into_iter().flat_map(Reads::take));
            self.schedule.set_reads(task, facts);
        }
    }

    fn run_task(&mut self, task: &Task, inputs: Inputs<'_>, reads: &Reads) {
        let Inputs { cache, settings, records, now } = inputs;
        let context = &mut Context {
            cache,
            settings,
            now,
            task,
            reads,
            schedule: &mut self.schedule,
            owners: &mut self.owners,
            draft: &mut self.draft,
            statuses: &mut self.statuses,
            services: &mut self.services,
            warnings: &mut self.warnings,
        };

        match task {
            Task::Proxy => self.ingresses.read_proxy(context),
            Task::IngressClaims(key) => self.ingresses.claim_hosts(context, key),
            Task::IngressHosts(key) => self.ingresses.select_hosts(context, key),
            Task::IngressOptions(key) => self.ingresses.read_options(context, key),
            Task::IngressRules(key) => self.ingresses.add_rules(context, key),
            Task::IngressStatus(key) => self.ingresses.plan_status(context, key),

            Task::Gateways => self.gateways.place_all(context),
            Task::Policies(namespace) => self.gateways.read_policies(context, namespace),
            Task::RouteClaims(kind, key) => self.gateways.claim_route_hosts(context, *kind, key),
            Task::GatewayHosts(index) => self.gateways.select_hosts(context, *index),
            Task::Listener(index) => self.gateways.add_listener(context, *index),
            Task::RouteRules(key, kind) => self.gateways.add_route(context, *kind, key),
            Task::UnroutedConnections(index) => self.gateways.close_unrouted(context, *index),
            Task::PolicyStatuses(namespace) => self.gateways.plan_policy_statuses(context, namespace),
            Task::GatewayStatus(index) => self.gateways.plan_status(context, *index),

            Task::Owners => self.owners.update(cache, records, &mut self.schedule),
            Task::ConflictWarnings => {
                self.warnings.set(task, self.owners.warnings());
                self.conflicts = Some([self.owners.conflicts(), self.ingresses.auth_services.conflicts()].concat());
            }
            Task::EndpointWarning(service) => {
                let warning = self.draft.has_backend(service).then(|| backends::ignored_endpoints(cache, service));
                self.warnings.set(task, warning.flatten());
            }
            Task::LimitWarnings => {
                let namespaces = self.draft.memory.rules.over_limit.union(&cache.over_quota);
                self.warnings.set(task, namespaces.map(|namespace| over_limit_warning(cache, namespace)));
            }
        }
    }

    /// Returns whether it may have changed.
    fn update_record(&mut self, record: &mut HostRecord) -> bool {
        let have_owners_changed = self.owners.update_record(record, &mut self.schedule);
        let Some(conflicts) = self.conflicts.take() else { return have_owners_changed };

        record.conflicts = conflicts;
        true
    }
}

fn over_limit_warning(cache: &ObjectCache, namespace: &str) -> Warning {
    let objects = match cache.over_quota.contains(namespace) {
        true => "Ingresses, routes, Services, endpoints and certificates",
        false => "hosts and paths",
    };

    Warning {
        kind: "Namespace".to_owned(),
        object: NamespacedName::new(namespace, namespace),
        uid: None,
        reason: "GatewayMemoryExceeded",
        message: format!(
            "The gateway does not serve this namespace, because its {objects} exceed its share of memory. Remove some, \
             or have an administrator raise the gateway's --memory"
        ),
    }
}
