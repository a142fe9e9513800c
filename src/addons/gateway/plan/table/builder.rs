//! Keeps the routing table up to date. Each task of planning has a part of it, which it replaces when it runs.

use crate::plan::cache::NamespacedName;
use crate::plan::hosts::HostPattern;
use crate::plan::memory::{ClaimScope, TableMemory};
use crate::plan::ownership::HostAccess;
use crate::plan::regex_budget::RegexBudget;
use crate::plan::regex_cache::{ExpressionKey, RegexCache};
use crate::plan::route::Route;
use crate::plan::schedule::Task;
use crate::plan::table::ports::{Item, ItemKey, PortItems, RankedRule, Section, TlsSetting};
use crate::plan::table::slab::Indexes;
use crate::plan::table::{
    Backend, CertificateRequest, ENTRY_BYTES, Entry, ListenerId, ListenerProtocol, Stream, Table,
};
use crate::serve::policy::PemFiles;
use rustls::sign::CertifiedKey;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The index of a route or backend that exceeded its namespace's limit.
const OMITTED: usize = usize::MAX;

/// The estimated memory of a route's claim to a host. [`ENTRY_BYTES`] includes it.
const CLAIM_BYTES: usize = 192;

/// What one task has added.
#[derive(Debug, Default)]
struct Part {
    /// The namespace that is charged.
    namespace: Option<String>,
    /// Those that were charged before it. Only the task of all Gateways has any.
    earlier_namespaces: BTreeSet<String>,
    routes: Vec<usize>,
    backends: BTreeSet<usize>,
    /// Indexed by the items' positions.
    sections: Vec<(ListenerId, Section)>,
    /// The ports for which the task has offered a fallback certificate.
    fallbacks: Vec<ListenerId>,
    /// Keeps the compiled expressions in the cache.
    expressions: Vec<Arc<ExpressionKey>>,
}

impl Part {
    /// The empty namespace stands for the gateway itself.
    fn namespace(&self) -> &str {
        self.namespace.as_deref().unwrap_or_default()
    }
}

#[derive(Debug)]
struct SharedBackend {
    index: usize,
    /// The first one is charged for it.
    users: BTreeSet<Task>,
}

#[derive(Debug, Default)]
pub struct TableBuilder {
    pub memory: TableMemory,
    compiled: Arc<RegexCache>,
    table: Table,
    parts: BTreeMap<Task, Box<Part>>,
    ports: PortItems,
    route_indexes: Indexes,
    backend_indexes: Indexes,
    backends: BTreeMap<Arc<Backend>, SharedBackend>,
    /// The running task.
    task: Task,
    part: Part,
    /// The number of its entries that have been charged in part as claims.
    credited_entries: usize,
    /// The task's previous part. Its backends and expressions stay until the new one is known.
    replaced: Part,
    /// The tasks that the running one has affected.
    affected: Vec<Task>,
}

impl TableBuilder {
    pub fn new(memory: TableMemory, compiled: Arc<RegexCache>, tenants: Arc<BTreeSet<String>>) -> Self {
        Self { memory, compiled, table: Table { tenants, ..Table::default() }, ..Self::default() }
    }

    /// Removes what the task has added before. The following additions are its new part.
    pub fn start_part(&mut self, task: &Task) {
        self.task = task.clone();
        self.credited_entries = 0;
        let Some(mut old) = self.parts.remove(task) else { return };

        for namespace in old.earlier_namespaces.iter().map(String::as_str).chain([old.namespace()]) {
            self.affected.extend(self.memory.release(namespace, task));
        }
        for index in old.routes.drain(..) {
            self.table.routes.set(index, None);
            self.route_indexes.free(index);
        }
        for (position, (listener, section)) in old.sections.drain(..).enumerate() {
            self.ports.remove(ItemKey { listener, section, task: task.clone(), position });
        }

        self.replaced = *old;
    }

    /// Returns the tasks that must run because of this one.
    pub fn finish_part(&mut self) -> Vec<Task> {
        let mut part = std::mem::take(&mut self.part);
        let replaced = std::mem::take(&mut self.replaced);

        part.expressions = self.compiled.expressions.take_used();
        self.compiled.expressions.release(replaced.expressions);
        for index in replaced.backends.difference(&part.backends) {
            self.release_backend(*index);
        }

        if part.namespace.is_some() || !part.sections.is_empty() {
            self.affected.extend(self.memory.record(part.namespace(), &self.task));
            part.routes.shrink_to_fit();
            part.sections.shrink_to_fit();
            self.parts.insert(self.task.clone(), Box::new(part));
        }
        std::mem::take(&mut self.affected)
    }

    /// Sets the namespace that owns the task's next additions, and is charged for them.
    pub fn set_namespace(&mut self, namespace: &str) {
        let previous = self.part.namespace.replace(namespace.to_owned());
        if previous.as_deref() == Some(namespace) {
            return;
        }

        if let Some(previous) = previous {
            self.affected.extend(self.memory.record(&previous, &self.task));
            self.part.earlier_namespaces.insert(previous);
        }
        if !self.part.earlier_namespaces.remove(namespace) {
            self.affected.extend(self.memory.release(namespace, &self.task));
        }
    }

    /// Returns whether the namespace is still within its limit.
    pub fn charge(&mut self, bytes: usize) -> bool {
        !self.is_over_limit() && self.memory.rules.charge(self.part.namespace(), bytes)
    }

    /// Returns whether so many claims of a route fit in its namespace's memory.
    pub fn charge_claims(&mut self, namespace: &str, scope: ClaimScope, count: usize) -> bool {
        if count == 0 {
            return true;
        }

        let bytes = count * CLAIM_BYTES;
        self.set_namespace(namespace);
        self.memory.claims(scope).charge(namespace, bytes) && self.charge(bytes)
    }

    /// Records that the task's rules are left out, so that the namespace is not served without them.
    pub fn omit_rules(&mut self, namespace: &str) {
        self.set_namespace(namespace);
        self.memory.rules.refuse(namespace);
    }

    /// Lowers the charge of the task's next `count` entries by that of a claim. A claim thus costs its namespace nothing
    /// unless its host gets no rule.
    pub fn credit_claims(&mut self, count: usize) {
        self.credited_entries = count;
    }

    fn charge_entry(&mut self, bytes: usize) -> bool {
        let credit = if self.credited_entries > 0 { CLAIM_BYTES } else { 0 };
        self.credited_entries = self.credited_entries.saturating_sub(1);

        self.charge(bytes - credit)
    }

    /// Whether further additions of the namespace are dropped, so that planning them is wasted.
    pub fn is_over_limit(&self) -> bool {
        self.memory.rules.over_limit.contains(self.part.namespace())
    }

    pub fn regex_budget(&mut self) -> RegexBudget<'_> {
        let namespace = self.part.namespace();
        let is_tenant = self.table.tenants.contains(namespace);

        RegexBudget { pool: &mut self.memory.expressions, namespace, is_tenant, compiled: &self.compiled }
    }

    /// Makes the listener check the owners of an address's hosts.
    pub fn restrict_hosts(&mut self, listener: impl Into<ListenerId>, address: &str) {
        self.add_item(listener.into(), Section::Address, Item::Address(address.to_owned()));
    }

    /// Interns a backend and returns its index.
    pub fn add_backend(&mut self, backend: Backend) -> usize {
        let shared = self.backends.get(&backend);
        if let Some(shared) = shared.filter(|shared| self.part.backends.contains(&shared.index)) {
            return shared.index;
        }

        let first_user = shared.and_then(|shared| shared.users.first()).cloned();
        if first_user.as_ref().is_none_or(|first| *first >= self.task) {
            let ca = backend.tls.as_ref().and_then(|tls| tls.verification.as_ref()?.ca.as_ref());
            if !self.charge(ENTRY_BYTES + ca.map_or(0, PemFiles::total_bytes)) {
                return OMITTED;
            }

            // It has been charged so far.
            self.affected.extend(first_user.filter(|first| *first != self.task));
        }

        if !self.backends.contains_key(&backend) {
            self.report_service(&backend.service);
        }
        let shared = self.backends.entry(Arc::new(backend)).or_insert_with_key(|backend| {
            let index = self.backend_indexes.allocate();
            self.table.backends.set(index, Some(Arc::clone(backend)));
            SharedBackend { index, users: BTreeSet::new() }
        });

        shared.users.insert(self.task.clone());
        self.part.backends.insert(shared.index);
        shared.index
    }

    fn release_backend(&mut self, index: usize) {
        let Some(backend) = self.table.backends.get(index).cloned() else { return };
        let Some(shared) = self.backends.get_mut(&backend) else { return };

        shared.users.remove(&self.task);
        match shared.users.first() {
            // It is charged from now on.
            Some(first) if *first > self.task => self.affected.push(first.clone()),
            Some(_) => {}
            None => {
                self.backends.remove(&backend);
                self.table.backends.set(index, None);
                self.backend_indexes.free(index);
                self.report_service(&backend.service);
            }
        }
    }

    /// Call this when a Service gains or loses a backend.
    fn report_service(&mut self, service: &NamespacedName) {
        if self.table.tenants.contains(&service.namespace) {
            self.affected.push(Task::EndpointWarning(Arc::new(service.clone())));
        }
    }

    pub fn has_backend(&self, service: &NamespacedName) -> bool {
        let first = Backend { service: service.clone(), ..Backend::default() };
        self.backends.range::<Backend, _>(first..).next().is_some_and(|(backend, _)| backend.service == *service)
    }

    /// Adds a route and returns its index.
    pub fn add_route(&mut self, route: Route) -> usize {
        if !self.charge(route.estimated_bytes()) {
            return OMITTED;
        }

        let index = self.route_indexes.allocate();
        self.table.routes.set(index, Some(Arc::new(route)));
        self.part.routes.push(index);
        index
    }

    pub fn add(&mut self, entry: Entry) {
        if self.charge_entry(entry.estimated_bytes()) {
            let Entry { listener, host, path, rank, rule } = entry;
            self.add_item(listener, Section::Host(host), Item::Rule(Box::new(RankedRule { path, rank, rule })));
        }
    }

    fn add_item(&mut self, listener: ListenerId, section: Section, item: Item) {
        let position = self.part.sections.len();

        self.part.sections.push((listener, section.clone()));
        self.ports.insert(ItemKey { listener, section, task: self.task.clone(), position }, item);
    }

    fn add_tls_setting(&mut self, listener: ListenerId, host: &HostPattern, setting: TlsSetting) {
        if self.charge_entry(ENTRY_BYTES) {
            self.add_item(listener, Section::Host(host.clone()), Item::Tls(self.part.namespace().to_owned(), setting));
        }
    }

    /// Adds a certificate for hosts on a port. The first one for a host wins; the first one on the port is also the
    /// fallback.
    pub fn add_certificate(&mut self, listener: impl Into<ListenerId>, host: &HostPattern, key: &Arc<CertifiedKey>) {
        let listener = listener.into();
        self.add_tls_setting(listener, host, TlsSetting::Certificate(Arc::clone(key)));

        if !self.part.fallbacks.contains(&listener) {
            self.part.fallbacks.push(listener);
            self.add_item(listener, Section::Fallback, Item::Fallback(Arc::clone(key)));
        }
    }

    /// The first request for a host wins. Routes need their own `client_certificate` policy, because a client may use
    /// another host's handshake.
    pub fn request_client_certificate(
        &mut self,
        listener: impl Into<ListenerId>,
        host: &HostPattern,
        request: CertificateRequest,
    ) {
        self.add_tls_setting(listener.into(), host, TlsSetting::Request(request));
    }

    /// The first stream for a host wins. It takes precedence over HTTPS for the same host pattern.
    pub fn add_stream(&mut self, listener: impl Into<ListenerId>, host: &HostPattern, stream: Stream) {
        self.add_tls_setting(listener.into(), host, TlsSetting::Stream(stream));
    }

    /// Makes the proxy listen on the listener's local port for as long as the table is active.
    pub fn open_listener(&mut self, listener: ListenerId, protocol: ListenerProtocol) {
        self.add_item(listener, Section::Protocol, Item::Protocol(protocol));
    }

    /// Listener isolation: the Gateway has a listener for these hosts, so rules of its less specific listeners do not
    /// apply to them, and requests for them over another listener's TLS connection get 421.
    pub fn isolate_listener(&mut self, listener: impl Into<ListenerId>, host: &HostPattern, gateway: usize) {
        self.add_item(listener.into(), Section::Host(host.clone()), Item::Isolation(gateway));
    }

    /// The current table. `access` returns the access list of an address.
    pub fn table(&mut self, access: impl Fn(&str) -> HostAccess) -> Table {
        self.ports.update(&mut self.table, &self.compiled, access);

        Table { over_limit: self.memory.rules.over_limit.clone(), ..self.table.clone() }
    }

    /// The table of additions that were made outside any task.
    #[cfg(test)]
    pub fn finish(mut self) -> Table {
        self.table(|_| HostAccess::default())
    }
}
