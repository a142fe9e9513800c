//! The Service table in the kernel: updated incrementally, and rebuilt if it is not in the expected state.

use crate::interface::{
    HostPort, IpFamily, KernelError, MissingFeature, NetworkError, Protocol, ServiceEntry, ServiceKey, ServiceUpdate,
};
use crate::nft::{
    Attrs, Data, Element, Expiry, Expr, Flow, FlowSelection, NftError, NftSocket, Op, Verdict, attribute, attributes,
    delete_flows,
};
use crate::rules::balance::balancer_ops;
use crate::rules::family_config::FamilyConfig;
use crate::rules::half_open::HalfOpenQueue;
use crate::rules::model::Balancer;
use crate::rules::parts::{destination_is, to_port};
use crate::rules::service_map::ServiceMap;
use crate::rules::stale::StaleFlows;
use crate::rules::{diff, encode, host_ports, layout, reply_fence, service_cidrs, vxlan_guard};
use ipnet::IpNet;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

/// `NFNL_SUBSYS_NFTABLES << 8 | NFT_MSG_GETSETELEM`.
const GET_ELEMENTS: u16 = (10 << 8) | 13;

/// Unused chains are harmless, so this many are tolerated before they are deleted.
const CHAIN_GC_SLACK: usize = 64;

/// The Service table of one IP family in one network namespace. Blocking.
pub struct ServiceTable {
    family: IpFamily,
    name: String,
    /// Name prefix of pod interfaces.
    pod_prefix: String,
    socket: NftSocket,
    config: Option<FamilyConfig>,
    /// `None` if the node does not use VXLAN.
    vxlan_port: Option<u16>,
    /// The additional ServiceCIDRs of both families.
    service_cidrs: Vec<IpNet>,
    service_map: Option<ServiceMap>,
    /// Also part of `service_map`, once that exists.
    host_ports: Vec<Arc<ServiceEntry>>,
    chains: BTreeSet<Balancer>,
    /// Unused chains are deleted when there are more chains than this.
    chain_gc_threshold: usize,
    /// The kernel's table matches `service_map`.
    in_sync: bool,
    /// Flows to delete once the table is in sync.
    stale: StaleFlows,
    half_open: HalfOpenQueue,
}

impl ServiceTable {
    /// Does not touch the kernel yet.
    pub fn new(family: IpFamily, name: &str, pod_prefix: &str, socket: NftSocket) -> Self {
        Self {
            family,
            name: name.to_owned(),
            pod_prefix: pod_prefix.to_owned(),
            socket,
            config: None,
            vxlan_port: None,
            service_cidrs: Vec::new(),
            service_map: None,
            host_ports: Vec::new(),
            chains: BTreeSet::new(),
            chain_gc_threshold: CHAIN_GC_SLACK,
            in_sync: false,
            stale: StaleFlows::default(),
            half_open: HalfOpenQueue::default(),
        }
    }

    /// Fails if the kernel lacks nf_tables or a feature of it that the rules use.
    pub fn probe(&mut self) -> Result<(), NetworkError> {
        self.exists().map_err(|error| match error.errno() {
            Some(libc::EPERM) => NetworkError::kernel("use nf_tables", KernelError::NotPermitted),
            _ => MissingFeature::Nftables(error).into(),
        })?;

        let family = self.family;
        let name = format!("{}-probe-{}", self.name, std::process::id());
        let probed = self.socket.commit(family.into(), &name, &layout::probe(family));

        probed.map_err(|cause| MissingFeature::NftablesExpression { family, cause }.into())
    }

    fn exists(&mut self) -> Result<bool, NftError> {
        self.socket.has_table(self.family.into(), &self.name)
    }

    /// Installs the static rules. A table left by an earlier process keeps serving until the Services are known.
    pub fn configure(&mut self, config: FamilyConfig) -> Result<(), NetworkError> {
        let exists = self.exists().map_err(|error| self.error(error))?;
        if !exists {
            self.in_sync = false;
        }

        let same = self.config.is_none_or(|current| current == config);
        if self.service_map.is_none() || !same {
            self.in_sync = false;
        }

        let resolver_moved = self.config.is_some_and(|current| current.resolver != config.resolver);
        self.config = Some(config);
        if resolver_moved {
            let services = self.service_map.take().map(|b| b.services()).unwrap_or_default();
            let mut service_map = ServiceMap::new(config.family, config.resolver);
            service_map.update(ServiceUpdate::All(services));
            self.service_map = Some(service_map);
        }

        if self.in_sync || (exists && self.service_map.is_none()) {
            return Ok(());
        }
        self.rebuild()
    }

    /// Rebuilds the table if it `is_modified` by another process, has the wrong number of rules, or failed to build. A
    /// saved copy that was loaded again may differ only in its elements.
    pub fn verify(&mut self, is_modified: bool) -> Result<(), NetworkError> {
        if self.service_map.is_some() && (is_modified || !self.in_sync) {
            self.in_sync = false;
            return self.rebuild();
        }
        let Some(config) = self.config.filter(|_| self.in_sync) else {
            return Ok(());
        };

        let expected = layout::base_ops(&config, &self.pod_prefix)
            .into_iter()
            .chain(vxlan_guard::ops(&config, &self.pod_prefix, self.vxlan_port))
            .chain(service_cidrs::ops(&config, &self.service_cidrs))
            .chain(self.chains.iter().flat_map(|chain| balancer_ops(chain, &config)));
        let source_range_rules =
            self.service_map.iter().flat_map(ServiceMap::source_ranges).map(|sources| sources.len() + 1).sum::<usize>();
        let expected = expected.filter(|op| matches!(op, Op::AddRule { .. })).count() + source_range_rules;

        let actual = self.socket.count_rules(self.family.into(), &self.name).map_err(|error| self.error(error))?;
        if actual == expected {
            return Ok(());
        }

        tracing::warn!(
            table = self.name,
            found = actual,
            expected,
            "Service rules were modified externally; rebuilding the table"
        );
        self.in_sync = false;
        self.rebuild()
    }

    /// Sets the UDP port to which pods may not send. An existing table is left alone until the Services are known.
    pub fn set_vxlan_port(&mut self, port: Option<u16>) -> Result<(), NetworkError> {
        if self.vxlan_port == port {
            return Ok(());
        }

        self.vxlan_port = port;
        self.in_sync = false;

        if self.service_map.is_some() { self.rebuild() } else { Ok(()) }
    }

    /// Replaces the additional ServiceCIDRs. An existing table is left alone until the Services are known.
    pub fn set_service_cidrs(&mut self, cidrs: &[IpNet]) -> Result<(), NetworkError> {
        if self.in_sync && self.service_cidrs == cidrs {
            return Ok(());
        }

        self.service_cidrs = cidrs.to_vec();
        self.in_sync = false;

        if self.service_map.is_some() { self.rebuild() } else { Ok(()) }
    }

    /// Lets connections to the masters bypass a table with unknown contents, until it is rebuilt. Such a table could
    /// otherwise block the very updates that replace it.
    pub fn exempt_masters(&mut self, masters: &BTreeSet<SocketAddr>) -> Result<(), NetworkError> {
        if self.in_sync {
            return Ok(());
        }

        for chain in ["nat-output", "filter-output", "service-cidrs-output"] {
            let exempt = |master: &SocketAddr| {
                let mut exprs = [destination_is(master.ip()), to_port(Protocol::Tcp, master.port())].concat();
                exprs.push(Expr::Verdict(Verdict::Accept));

                Op::InsertRule { chain: chain.to_owned(), exprs, comment: "master".to_owned() }
            };
            let ops: Vec<Op> =
                masters.iter().filter(|master| IpFamily::of(master.ip()) == self.family).map(exempt).collect();

            if let Err(error) = self.socket.commit(self.family.into(), &self.name, &ops)
                && error.errno() != Some(libc::ENOENT)
            {
                return Err(self.error(error));
            }
        }

        Ok(())
    }

    /// Applies a Service update.
    pub fn set_services(&mut self, update: ServiceUpdate) -> Result<(), NetworkError> {
        let Some(config) = self.config else {
            return Err(NetworkError::ServicesBeforeConfiguration);
        };

        let update = match update {
            ServiceUpdate::All(mut all) => {
                all.extend(self.host_ports.iter().cloned());
                ServiceUpdate::All(all)
            }
            changed @ ServiceUpdate::Changed(_) if self.service_map.is_some() => changed,
            ServiceUpdate::Changed(_) => {
                return Err(NetworkError::NoFullServiceUpdate);
            }
        };

        self.update(config, update)
    }

    /// Replaces the host port mappings.
    pub fn set_host_ports(&mut self, ports: &[HostPort]) -> Result<(), NetworkError> {
        let new = host_ports::entries(ports);
        let old = std::mem::replace(&mut self.host_ports, new.clone());
        let Some(config) = self.config.filter(|_| self.service_map.is_some()) else {
            // They are programmed with the first full Service update.
            return Ok(());
        };
        let mut changed: BTreeMap<ServiceKey, Option<Arc<ServiceEntry>>> =
            old.iter().map(|entry| (entry.key(), None)).collect();
        changed.extend(new.into_iter().map(|entry| (entry.key(), Some(entry))));
        self.update(config, ServiceUpdate::Changed(changed.into_iter().collect()))
    }

    fn update(&mut self, config: FamilyConfig, update: ServiceUpdate) -> Result<(), NetworkError> {
        let service_map = self.service_map.get_or_insert_with(|| ServiceMap::new(config.family, config.resolver));
        let change = service_map.update(update);
        self.stale.allow(&change.new);
        self.half_open.allow(&change.new);

        // Kept until the rules are in the kernel: a change that fails now does not show up in the next diff.
        if let Some(stale) = StaleFlows::between(&change.old, &change.new, config.node_ip) {
            self.stale.extend(stale);
        }
        if self.in_sync {
            self.in_sync = false;
            match self.apply(&change.old, &change.new, &config) {
                Ok(()) => {
                    self.in_sync = true;
                    self.delete_unused_chains();
                }
                Err(error) => {
                    tracing::warn!(table = self.name, %error, "incremental Service update failed; rebuilding the table");
                }
            }
        }
        if !self.in_sync {
            return self.rebuild();
        }
        self.delete_stale_flows()
    }

    /// Deletes unused balancer chains. One accumulates for each endpoint count that a Service has ever had.
    fn delete_unused_chains(&mut self) {
        if self.chains.len() <= self.chain_gc_threshold {
            return;
        }

        let used = self.service_map.as_ref().map(ServiceMap::balancers).unwrap_or_default();
        let unused: Vec<Op> =
            self.chains.difference(&used).map(|chain| Op::DeleteChain { name: chain.chain_name() }).collect();
        match self.socket.commit(self.family.into(), &self.name, &unused) {
            Ok(()) => self.chains.retain(|chain| used.contains(chain)),
            Err(error) => tracing::debug!(%error, "failed to delete unused chains"),
        }

        self.chain_gc_threshold = 2 * self.chains.len() + CHAIN_GC_SLACK;
    }

    /// Deletes stale UDP flows, and queues half-open connections for [`Self::delete_half_open_flows`].
    fn delete_stale_flows(&mut self) -> Result<(), NetworkError> {
        self.half_open.add(self.stale.take_connections());
        if self.stale.is_empty() {
            return Ok(());
        }
        let stale = &self.stale;
        delete_flows(&mut self.socket, self.family.into(), &stale.destinations(), FlowSelection::All, |flow| {
            stale.is_stale(flow)
        })
        .map_err(|error| self.error(error))?;
        self.stale = StaleFlows::default();
        Ok(())
    }

    /// Returns `true` if the caller must now call [`Self::delete_half_open_flows`] periodically, until that returns
    /// `false`.
    pub fn start_half_open_cleanup(&mut self) -> bool {
        self.half_open.start_ticking()
    }

    /// Deletes the flows of half-open connections to removed endpoints that have seen no reply since the last call.
    /// Returns `true` if more may be queued.
    pub fn delete_half_open_flows(&mut self) -> bool {
        let Some(stale) = self.half_open.tick() else {
            return false;
        };

        let is_stale = |flow: &Flow| stale.is_stale(flow);
        if let Err(error) = reply_fence::delete_unreplied_flows(
            &mut self.socket,
            self.family,
            &self.name,
            &stale.destinations(),
            is_stale,
        ) {
            tracing::warn!(%error, "failed to delete half-open flows to removed endpoints; their clients will time out");
            // The fence may still be in the table.
            self.in_sync = false;
        }

        true
    }

    pub fn family(&self) -> IpFamily {
        self.family
    }

    pub fn is_configured(&self) -> bool {
        self.config.is_some()
    }

    /// Deletes the table.
    pub fn teardown(&mut self) -> Result<(), NetworkError> {
        self.config = None;
        self.service_map = None;
        self.host_ports.clear();
        self.in_sync = false;
        self.stale = StaleFlows::default();
        self.chains.clear();
        self.socket
            .commit(self.family.into(), &self.name, &[Op::AddTable, Op::DeleteTable])
            .map_err(|error| self.error(error))
    }

    fn apply(
        &mut self,
        old: &crate::rules::model::Ruleset,
        new: &crate::rules::model::Ruleset,
        config: &FamilyConfig,
    ) -> Result<(), NftError> {
        for transaction in diff::diff(old, new, &self.chains) {
            self.socket.commit(self.family.into(), &self.name, &encode::transaction(&transaction, config))?;
            self.chains.extend(transaction.iter().filter_map(|change| match change {
                diff::Change::Chain(balancer) => Some(*balancer),
                _ => None,
            }));
        }
        Ok(())
    }

    fn rebuild(&mut self) -> Result<(), NetworkError> {
        let Some(config) = self.config else {
            return Ok(());
        };

        let all = self.service_map.as_ref().map(ServiceMap::snapshot).unwrap_or_default();
        let affinity_entries = self.read_affinity_entries();
        let mut ops = encode::rebuild(&all, &config, &self.pod_prefix, affinity_entries);
        ops.extend(vxlan_guard::ops(&config, &self.pod_prefix, self.vxlan_port));
        ops.extend(service_cidrs::ops(&config, &self.service_cidrs));

        self.socket.commit(self.family.into(), &self.name, &ops).map_err(|error| self.error(error))?;
        self.chains = all.balancers();
        self.in_sync = self.service_map.is_some();
        self.delete_stale_flows()
    }

    /// Reads the session affinity entries from the kernel, by map. Empty if the table does not exist.
    fn read_affinity_entries(&mut self) -> Vec<(&'static str, Vec<Element>)> {
        let mut all = Vec::new();
        for map in [layout::BY_ADDRESS.affinity, layout::BY_PORT.affinity] {
            let mut attrs = Attrs::default();
            attrs.text(1, &self.name).text(2, map);

            let mut entries = Vec::new();
            let result = self.socket.dump(self.family.into(), GET_ELEMENTS, &attrs, "list affinities", |_, body| {
                let elements = attribute(body, 3).unwrap_or_default();
                entries.extend(attributes(elements).filter_map(|(_, element)| parse_affinity_entry(element)));
            });

            match result {
                Err(error) if error.errno() != Some(libc::ENOENT) => {
                    tracing::warn!(map, %error, "failed to read session affinity entries; they are lost");
                }
                _ => all.push((map, entries)),
            }
        }

        all
    }

    fn error(&self, error: NftError) -> NetworkError {
        NetworkError::kernel(format!("nf_tables table {}", self.name), error)
    }
}

fn parse_affinity_entry(element: &[u8]) -> Option<Element> {
    let be64 = |kind| Some(u64::from_be_bytes(attribute(element, kind)?.try_into().ok()?));
    let expiry = Expiry { timeout_ms: be64(4)?, remaining_ms: be64(5)? };

    let key = attribute(attribute(element, 1)?, 1)?.to_vec();
    let data = Some(Data::Value(attribute(attribute(element, 2)?, 1)?.to_vec()));

    (expiry.remaining_ms > 0).then_some(Element { key, data, expiry: Some(expiry) })
}
