//! The Service tables of both IP families. A family in which the node has no address has no table.

use crate::interface::{HostPort, IpFamily, NetworkError, ServiceUpdate};
use crate::nft::NftSocket;
use crate::rules::family_config::FamilyConfig;
use crate::rules::table::ServiceTable;
use ipnet::IpNet;
use std::collections::BTreeSet;
use std::net::SocketAddr;

/// The Service tables of one network namespace. Blocking.
pub struct ServiceTables([ServiceTable; 2]);

impl ServiceTables {
    /// `pod_prefix` is the name prefix of pod interfaces. Does not touch the kernel yet.
    pub fn new(name: &str, pod_prefix: &str, sockets: [NftSocket; 2]) -> Self {
        let [v4, v6] = sockets;
        Self([
            ServiceTable::new(IpFamily::V4, name, pod_prefix, v4),
            ServiceTable::new(IpFamily::V6, name, pod_prefix, v6),
        ])
    }

    /// Fails if the kernel lacks nf_tables or a feature of it that the rules use. IPv6 support is probed only when the
    /// node is configured with it.
    pub fn probe(&mut self) -> Result<(), NetworkError> {
        self.0[0].probe()
    }

    /// Installs the static rules for the node's families.
    pub fn configure(&mut self, configs: &[FamilyConfig]) -> Result<(), NetworkError> {
        for table in &mut self.0 {
            match configs.iter().find(|config| config.family == table.family()) {
                Some(config) => {
                    if table.family() == IpFamily::V6 && !table.is_configured() {
                        table.probe()?;
                    }
                    table.configure(*config)?;
                }
                None if table.is_configured() => table.teardown()?,
                None => {}
            }
        }
        Ok(())
    }

    /// Calls [`ServiceTable::set_vxlan_port`] for both families.
    pub fn set_vxlan_port(&mut self, port: Option<u16>) -> Result<(), NetworkError> {
        self.0.iter_mut().try_for_each(|table| table.set_vxlan_port(port))
    }

    /// Calls [`ServiceTable::set_service_cidrs`] for both families.
    pub fn set_service_cidrs(&mut self, cidrs: &[IpNet]) -> Result<(), NetworkError> {
        self.0.iter_mut().try_for_each(|table| table.set_service_cidrs(cidrs))
    }

    /// Calls [`ServiceTable::exempt_masters`] for both families.
    pub fn exempt_masters(&mut self, masters: &BTreeSet<SocketAddr>) -> Result<(), NetworkError> {
        self.0.iter_mut().try_for_each(|table| table.exempt_masters(masters))
    }

    /// Applies a Service update.
    pub fn set_services(&mut self, update: &ServiceUpdate) -> Result<(), NetworkError> {
        if self.configured().next().is_none() {
            return Err(NetworkError::ServicesBeforeConfiguration);
        }
        self.configured().try_for_each(|table| table.set_services(update.clone()))
    }

    /// Replaces the host port mappings, also in unconfigured tables, which may come into use later.
    pub fn set_host_ports(&mut self, ports: &[HostPort]) -> Result<(), NetworkError> {
        self.0.iter_mut().try_for_each(|table| table.set_host_ports(ports))
    }

    /// Calls [`ServiceTable::verify`] for each configured family.
    pub fn verify(&mut self, is_modified: bool) -> Result<(), NetworkError> {
        self.configured().try_for_each(|table| table.verify(is_modified))
    }

    /// Returns `true` if the caller must now call [`Self::delete_half_open_flows`] periodically, until that returns
    /// `false`.
    pub fn start_half_open_cleanup(&mut self) -> bool {
        // No short-circuit: both tables must be called.
        self.0.iter_mut().fold(false, |started, table| table.start_half_open_cleanup() | started)
    }

    /// Deletes the flows of half-open connections to removed endpoints. Returns `true` if more may be queued.
    pub fn delete_half_open_flows(&mut self) -> bool {
        self.0.iter_mut().fold(false, |more, table| table.delete_half_open_flows() | more)
    }

    /// Deletes the tables.
    pub fn teardown(&mut self) -> Result<(), NetworkError> {
        let [v4, v6] = &mut self.0;
        let had_v6 = v6.is_configured();
        v4.teardown().and(if had_v6 { v6.teardown() } else { Ok(()) })
    }

    fn configured(&mut self) -> impl Iterator<Item = &mut ServiceTable> {
        self.0.iter_mut().filter(|table| table.is_configured())
    }
}
