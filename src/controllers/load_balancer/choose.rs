//! Which addresses a Service is given.

use super::sharing;
use crate::objects::{self, NODES};
use crate::{Key, WorkKey};
use k8s_openapi::api::core::v1::{Node, Service};
use raftsman_api::config::{AddressPool, AddressRange, LoadBalancerConfig};
use raftsman_api::load_balancer::{ADDRESSES_ANNOTATION, POOL_ANNOTATION, RESERVATIONS, Reservation};
use raftsman_state::{Resource, Table, View};
use std::collections::HashSet;
use std::net::IpAddr;

/// Allowance for shared addresses that are between two reservations.
const HANDOVERS: u128 = 64;

/// What there is to choose from, for one Service.
pub(super) struct Room<'a> {
    pub view: &'a View,
    pub config: &'a LoadBalancerConfig,
    /// The Service.
    pub key: &'a WorkKey,
}

/// The outcome.
pub(super) struct Chosen {
    /// One address of each family at most, in the Service's order.
    pub given: Vec<IpAddr>,
    /// Why it lacks one.
    pub missing: Option<String>,
}

fn family(ipv4: bool) -> &'static str {
    if ipv4 { "IPv4" } else { "IPv6" }
}

impl Room<'_> {
    fn holder(&self, ip: IpAddr) -> Option<Reservation> {
        let key = Key::new(&Resource::from(RESERVATIONS), "", &ip.to_string());
        serde_json::from_slice(&self.view.get(&key)?.json).ok()
    }

    /// The address is reserved for this Service.
    pub fn is_own(&self, ip: IpAddr) -> bool {
        self.holder(ip).is_some_and(|held| held.is_of(self.key.namespace(), self.key.name()))
    }

    /// Whether another Service has reserved the address.
    pub fn is_foreign(&self, ip: IpAddr) -> bool {
        self.holder(ip).is_some() && !self.is_own(ip)
    }

    /// Why the Service may not use an address that it has not reserved, if there is a reason.
    fn check(&self, service: &Service, ip: IpAddr) -> Result<(), String> {
        match self.holder(ip) {
            Some(_) if self.is_own(ip) => Ok(()),
            holder => sharing::check(self.view, service, ip, holder.as_ref()),
        }
    }

    /// Whether the Service may go on using an address that its status names.
    fn may_keep(&self, service: &Service, ip: IpAddr) -> bool {
        self.is_own(ip) || (sharing::key(service).is_some() && self.check(service, ip).is_ok())
    }

    /// An address for each of its families; `named` are those that its status names now.
    pub fn choose(&self, service: &Service, named: &[&str]) -> Chosen {
        let spec = service.spec.as_ref();
        let families: Vec<bool> = spec
            .and_then(|spec| spec.ip_families.as_ref())
            .map_or_else(|| vec![true], |all| all.iter().map(|family| family != "IPv6").collect());
        let both_needed = spec.and_then(|spec| spec.ip_family_policy.as_deref()) != Some("PreferDualStack");
        let named: Vec<IpAddr> = named.iter().filter_map(|ip| ip.parse().ok()).collect();
        let (mut given, mut reasons) = (Vec::new(), Vec::new());
        let wish = match Wish::of(service) {
            Ok(wish) => wish,
            Err(why) => return Chosen { given: self.kept(service, &named), missing: Some(why) },
        };
        for ipv4 in families {
            let held = named.iter().copied().find(|ip| ip.is_ipv4() == ipv4 && self.may_keep(service, *ip));
            match self.one(service, ipv4, &wish, held) {
                Ok(ip) => given.push(ip),
                Err(why) => {
                    // What it has serves on until there is what it wants.
                    given.extend(held);
                    reasons.push(why);
                }
            }
        }
        let missing = (!reasons.is_empty() && (both_needed || given.is_empty())).then(|| reasons.join("; "));
        Chosen { given, missing }
    }

    fn kept(&self, service: &Service, named: &[IpAddr]) -> Vec<IpAddr> {
        named.iter().copied().filter(|ip| self.may_keep(service, *ip)).collect()
    }

    fn one(&self, service: &Service, ipv4: bool, wish: &Wish<'_>, held: Option<IpAddr>) -> Result<IpAddr, String> {
        let family = family(ipv4);
        let pools: Vec<&AddressPool> = match wish.pool {
            Some(name) => self.config.pools.iter().filter(|pool| pool.name == name).collect(),
            None => self.config.pools.iter().collect(),
        };
        let ranges: Vec<&AddressRange> =
            pools.iter().flat_map(|pool| &pool.addresses).filter(|range| range.is_ipv4() == ipv4).collect();
        let of = |ip: IpAddr| ranges.iter().any(|range| range.contains(ip));
        if let Some(ip) = wish.addresses.iter().copied().find(|ip| ip.is_ipv4() == ipv4) {
            self.check(service, ip)?;
            return match of(ip) {
                true => Ok(ip),
                false => Err(format!("no pool of this cluster has the address {ip} (network.loadBalancer.pools)")),
            };
        }
        if let Some(held) = held.filter(|held| of(*held) || ranges.is_empty() && wish.pool.is_none()) {
            return Ok(held);
        }
        if ranges.is_empty() {
            return Err(match wish.pool {
                Some(name) => format!("there is no pool {name:?} with {family} addresses (network.loadBalancer.pools)"),
                None => format!(
                    "this cluster has no {family} addresses to give: name some as network.loadBalancer.pools in the masters' \
                     configuration"
                ),
            });
        }
        let shared =
            sharing::addresses(self.view, service).into_iter().find(|ip| of(*ip) && self.check(service, *ip).is_ok());
        shared.or_else(|| self.free(service, &ranges)).ok_or_else(|| {
            let ranges: Vec<String> = ranges.iter().map(ToString::to_string).collect();
            format!("all {family} addresses of {} are taken", ranges.join(", "))
        })
    }

    /// A free address, the same again for a Service that is made anew. No more are looked at than are taken.
    fn free(&self, service: &Service, ranges: &[&AddressRange]) -> Option<IpAddr> {
        let nodes = self.view.list(&NODES, None).filter_map(|node| objects::decode::<Node>(node));
        let nodes: HashSet<IpAddr> = nodes.flat_map(|node| addresses(&node)).collect();
        let reserved = self.view.table(&Resource::from(RESERVATIONS)).map_or(0, Table::len);
        let tries = u128::try_from(nodes.len().saturating_add(reserved)).ok()?.saturating_add(HANDOVERS + 1);
        // Services with one sharing key that are planned at the same time choose the same address.
        let start =
            u128::from(objects::hash(&[self.key.namespace(), sharing::key(service).unwrap_or(self.key.name())]));
        ranges.iter().find_map(|range| {
            let size = range.size();
            let places = (0..tries.min(size)).map(|step| (start % size + step) % size);
            places
                .filter_map(|place| range.nth(place))
                .find(|ip| !nodes.contains(ip) && !self.is_foreign(*ip) && self.check(service, *ip).is_ok())
        })
    }
}

/// A node's own addresses.
fn addresses(node: &Node) -> Vec<IpAddr> {
    let all = node.status.iter().flat_map(|status| status.addresses.iter().flatten());
    all.filter_map(|address| address.address.parse().ok()).collect()
}

/// What the Service asks for.
struct Wish<'a> {
    addresses: Vec<IpAddr>,
    pool: Option<&'a str>,
}

impl<'a> Wish<'a> {
    fn of(service: &'a Service) -> Result<Self, String> {
        let annotation = |name: &str| {
            let found = service.metadata.annotations.as_ref().and_then(|all| all.get(name));
            found.map(|text| text.trim()).filter(|text| !text.is_empty())
        };
        let field = service.spec.as_ref().and_then(|spec| spec.load_balancer_ip.as_deref());
        let field = field.filter(|text| !text.is_empty());
        let texts = annotation(ADDRESSES_ANNOTATION).or(field).into_iter().flat_map(|texts| texts.split(','));
        let parse =
            |text: &str| text.trim().parse::<IpAddr>().map_err(|_| format!("{:?} is no IP address", text.trim()));
        Ok(Self { addresses: texts.map(parse).collect::<Result<_, _>>()?, pool: annotation(POOL_ANNOTATION) })
    }
}
