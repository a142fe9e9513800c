//! Chooses a Service's load balancer IPs from the pools.

use super::error::AllocationError;
use super::index::Indexes;
use super::sharing;
use k8s_openapi::api::core::v1::Service;
use raftsman_api::load_balancer::{ADDRESSES_ANNOTATION, POOL_ANNOTATION, RESERVATIONS, Reservation};
use raftsman_config::{AddressPool, AddressRange, LoadBalancerConfig};
use raftsman_reconciler::WorkKey;
use raftsman_reconciler::objects;
use raftsman_state::Key;
use raftsman_state::{Resource, Table, View};
use std::fmt;
use std::net::IpAddr;

/// Allowance for shared addresses that are between two reservations.
const HANDOVER_ALLOWANCE: usize = 64;

/// Allocates IPs for one Service.
pub(super) struct Allocator<'a> {
    pub view: &'a View,
    pub indexes: &'a Indexes,
    pub config: &'a LoadBalancerConfig,
    /// The Service.
    pub key: &'a WorkKey,
}

pub(super) struct Allocation {
    /// At most one IP per family, in the Service's order.
    pub assigned: Vec<IpAddr>,
    /// Why the IPs that the Service needs are missing.
    pub errors: Vec<AllocationError>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum IpFamily {
    V4,
    V6,
}

impl IpFamily {
    fn of(ip: IpAddr) -> Self {
        if ip.is_ipv4() { Self::V4 } else { Self::V6 }
    }

    fn of_range(range: &AddressRange) -> Self {
        if range.is_ipv4() { Self::V4 } else { Self::V6 }
    }

    /// The Service's families, in its order.
    fn of_service(service: &Service) -> Vec<Self> {
        match service.spec.as_ref().and_then(|spec| spec.ip_families.as_ref()) {
            Some(names) => names.iter().map(|name| if name == "IPv6" { Self::V6 } else { Self::V4 }).collect(),
            None => vec![Self::V4],
        }
    }
}

impl fmt::Display for IpFamily {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::V4 => "IPv4",
            Self::V6 => "IPv6",
        })
    }
}

impl Allocator<'_> {
    fn holder(&self, ip: IpAddr) -> Option<Reservation> {
        let key = Key::new(&Resource::from(RESERVATIONS), "", &ip.to_string());
        serde_json::from_slice(&self.view.get(&key)?.json()).ok()
    }

    /// The address is reserved for this Service.
    pub fn is_own(&self, ip: IpAddr) -> bool {
        self.holder(ip).is_some_and(|reservation| reservation.belongs_to(self.key.namespace(), self.key.name()))
    }

    /// Whether another Service has reserved the address.
    pub fn is_foreign(&self, ip: IpAddr) -> bool {
        self.holder(ip).is_some() && !self.is_own(ip)
    }

    /// Checks that the Service may use an IP: its own, a free one or a shared one.
    fn check(&self, service: &Service, ip: IpAddr) -> Result<(), AllocationError> {
        match self.holder(ip) {
            Some(_) if self.is_own(ip) => Ok(()),
            holder => sharing::check(self.view, &self.indexes.services, service, ip, holder.as_ref()),
        }
    }

    /// Whether the Service may go on using an address that its status names.
    fn may_keep(&self, service: &Service, ip: IpAddr) -> bool {
        self.is_own(ip) || (sharing::key(service).is_some() && self.check(service, ip).is_ok())
    }

    /// Chooses an IP for each of the Service's families; `current_ips` are those in its status.
    pub fn allocate(&self, service: &Service, current_ips: &[&str]) -> Allocation {
        let current_ips: Vec<IpAddr> = current_ips.iter().filter_map(|ip| ip.parse().ok()).collect();
        let request = match IpRequest::from_service(service) {
            Ok(request) => request,
            Err(error) => return Allocation { assigned: self.retained(service, &current_ips), errors: vec![error] },
        };

        let mut assigned = Vec::new();
        let mut errors = Vec::new();
        for family in IpFamily::of_service(service) {
            let current =
                current_ips.iter().copied().find(|ip| IpFamily::of(*ip) == family && self.may_keep(service, *ip));
            match self.allocate_family(service, family, &request, current) {
                Ok(ip) => assigned.push(ip),
                Err(error) => {
                    // Keep the current IP until the requested one is available.
                    assigned.extend(current);
                    errors.push(error);
                }
            }
        }

        let policy = service.spec.as_ref().and_then(|spec| spec.ip_family_policy.as_deref());
        if policy == Some("PreferDualStack") && !assigned.is_empty() {
            errors.clear();
        }

        Allocation { assigned, errors }
    }

    fn retained(&self, service: &Service, current_ips: &[IpAddr]) -> Vec<IpAddr> {
        current_ips.iter().copied().filter(|ip| self.may_keep(service, *ip)).collect()
    }

    fn allocate_family(
        &self,
        service: &Service,
        family: IpFamily,
        request: &IpRequest<'_>,
        current: Option<IpAddr>,
    ) -> Result<IpAddr, AllocationError> {
        let pools: Vec<&AddressPool> = match request.pool {
            Some(name) => self.config.pools.iter().filter(|pool| pool.name == name).collect(),
            None => self.config.pools.iter().collect(),
        };
        let ranges: Vec<&AddressRange> =
            pools.iter().flat_map(|pool| &pool.addresses).filter(|range| IpFamily::of_range(range) == family).collect();
        let in_pool = |ip: IpAddr| ranges.iter().any(|range| range.contains(ip));

        if let Some(ip) = request.addresses.iter().copied().find(|ip| IpFamily::of(*ip) == family) {
            self.check(service, ip)?;
            return if in_pool(ip) { Ok(ip) } else { Err(AllocationError::OutsidePools { ip }) };
        }

        if let Some(current) =
            current.filter(|current| in_pool(*current) || ranges.is_empty() && request.pool.is_none())
        {
            return Ok(current);
        }

        if ranges.is_empty() {
            return Err(match request.pool {
                Some(name) => AllocationError::UnknownPool { pool: name.to_owned(), family },
                None => AllocationError::NoPools { family },
            });
        }

        let shared = sharing::addresses(self.view, &self.indexes.services, service)
            .into_iter()
            .find(|ip| in_pool(*ip) && self.check(service, *ip).is_ok());
        shared.or_else(|| self.find_free(service, &ranges)).ok_or_else(|| AllocationError::Exhausted {
            family,
            ranges: ranges.iter().map(ToString::to_string).collect(),
        })
    }

    /// A free IP, the same one if the Service is recreated. The search is bounded by the number of IPs in use.
    fn find_free(&self, service: &Service, ranges: &[&AddressRange]) -> Option<IpAddr> {
        let reserved = self.view.table(&Resource::from(RESERVATIONS)).map_or(0, Table::len);
        let attempts = reserved.saturating_add(HANDOVER_ALLOWANCE + 1);

        // Services with one sharing key that are planned at the same time choose the same address.
        let start =
            u128::from(objects::hash(&[self.key.namespace(), sharing::key(service).unwrap_or(self.key.name())]));
        ranges.iter().find_map(|range| {
            let size = range.size();
            let addresses = (0..size).map_while(|step| range.nth((start % size + step) % size));
            addresses
                .filter(|ip| !self.indexes.is_node_address(self.view, *ip))
                .take(attempts)
                .find(|ip| !self.is_foreign(*ip) && self.check(service, *ip).is_ok())
        })
    }
}

/// The IPs and the pool that a Service requests.
struct IpRequest<'a> {
    addresses: Vec<IpAddr>,
    pool: Option<&'a str>,
}

impl<'a> IpRequest<'a> {
    fn from_service(service: &'a Service) -> Result<Self, AllocationError> {
        let annotation = |name: &str| {
            let annotated = service.metadata.annotations.as_ref().and_then(|all| all.get(name));
            annotated.map(|text| text.trim()).filter(|text| !text.is_empty())
        };

        let field = service.spec.as_ref().and_then(|spec| spec.load_balancer_ip.as_deref());
        let field = field.filter(|text| !text.is_empty());
        let texts = annotation(ADDRESSES_ANNOTATION).or(field).into_iter().flat_map(|texts| texts.split(','));

        let parse = |text: &str| {
            let text = text.trim();
            text.parse::<IpAddr>().map_err(|source| AllocationError::InvalidAddress { text: text.to_owned(), source })
        };
        Ok(Self { addresses: texts.map(parse).collect::<Result<_, _>>()?, pool: annotation(POOL_ANNOTATION) })
    }
}
