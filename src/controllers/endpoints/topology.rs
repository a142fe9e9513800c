//! `service.kubernetes.io/topology-mode: Auto`: endpoints are shared out among zones as their nodes' processors are, so that
//! clients stay in their zone and no endpoint gets much more than the others.

use super::ZONE;
use super::kept::{Group, Slice};
use super::slices::identity;
use crate::objects::{self, NODES};
use k8s_openapi::api::core::v1::{Node, Service};
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointHints, ForZone};
use raftsman_api::quantity::Quantity;
use raftsman_state::{Change, Object, View};
use std::collections::{BTreeMap, BTreeSet, HashMap};

const MODE: &str = "service.kubernetes.io/topology-mode";
/// What the mode was called first; it goes over the other.
const HINTS: &str = "service.kubernetes.io/topology-aware-hints";
/// Nodes with one of these do not count: few clients are there.
const MASTERS: [&str; 2] = ["node-role.kubernetes.io/control-plane", "node-role.kubernetes.io/master"];
/// An endpoint may get so much more than its share.
const OVERLOAD: f64 = 0.2;

/// Each zone's part of all processors.
type Shares = BTreeMap<String, f64>;

/// Whether a Service asks for it.
pub(super) fn is_auto(service: &Service) -> bool {
    let annotations = service.metadata.annotations.as_ref();
    let mode = annotations.and_then(|all| all.get(HINTS).or_else(|| all.get(MODE)));
    matches!(mode.map(String::as_str), Some("Auto" | "auto"))
}

/// Whether a change of a node changes the zones' parts.
pub(super) fn matters(change: &Change) -> bool {
    let counts = |object: &Object| objects::decode::<Node>(object).and_then(|node| counted(&node));
    let before = change.previous.as_ref().and_then(|object| counts(object));
    let now = if change.deleted { None } else { counts(&change.object) };
    before != now
}

/// A node's zone and its processors in thousandths, each if it says so; `None`: the node does not count.
fn counted(node: &Node) -> Option<(Option<String>, i64)> {
    let labels = node.metadata.labels.as_ref();
    let label = |key: &str| labels.and_then(|labels| labels.get(key));
    let status = node.status.as_ref()?;
    let ready = status.conditions.iter().flatten().any(|one| one.type_ == "Ready" && one.status == "True");
    if !ready || MASTERS.iter().any(|master| label(master).is_some()) {
        return None;
    }
    let cpu = status.allocatable.as_ref().and_then(|all| all.get("cpu")).and_then(|cpu| cpu.0.parse::<Quantity>().ok());
    Some((label(ZONE).filter(|zone| !zone.is_empty()).cloned(), cpu.map_or(0, Quantity::milli_value)))
}

/// The zones' parts; an error says why there are none.
fn shares(view: &View) -> Result<Shares, &'static str> {
    let mut by_zone = Shares::new();
    for node in view.list(&NODES, None).filter_map(|object| objects::decode::<Node>(object)) {
        match counted(&node) {
            Some((Some(zone), cpu @ 1..)) => *by_zone.entry(zone).or_default() += cpu as f64,
            Some(_) => {
                return Err(
                    "Insufficient Node information: allocatable CPU or zone not specified on one or more nodes",
                );
            }
            None => {}
        }
    }
    if by_zone.len() < 2 {
        return Err("Nodes only ready in one zone");
    }
    let all: f64 = by_zone.values().sum();
    by_zone.values_mut().for_each(|share| *share /= all);
    Ok(by_zone)
}

/// Says in the endpoints for which zone each is. Gives what is to be told of it, and whether it is good.
pub(super) fn share_out(
    view: &View,
    groups: &mut BTreeMap<Group, Vec<Endpoint>>,
    held: &[Slice],
) -> Vec<(bool, String)> {
    let shares = shares(view);
    let families: BTreeSet<String> = groups.keys().map(|(family, _)| family.clone()).collect();
    let mut news = Vec::new();
    for family in families {
        let own = groups.iter_mut().filter(|((of, _), _)| *of == family).flat_map(|(_, endpoints)| endpoints);
        let ready = |endpoint: &&mut Endpoint| {
            endpoint.conditions.as_ref().is_some_and(|conditions| conditions.ready == Some(true))
        };
        let mut endpoints: Vec<&mut Endpoint> = own.filter(ready).collect();
        if endpoints.is_empty() {
            continue;
        }
        let slices = held.iter().filter(|(_, slice)| slice.address_type == family);
        let hinted = slices.flat_map(|(_, slice)| slice.endpoints.iter().flatten());
        let known: HashMap<_, &str> =
            hinted.filter_map(|endpoint| Some((identity(endpoint), hint(endpoint)?))).collect();
        let zones: Vec<Option<&str>> = endpoints.iter().map(|endpoint| endpoint.zone.as_deref()).collect();
        let before: Vec<Option<&str>> =
            endpoints.iter().map(|endpoint| known.get(&identity(endpoint)).copied()).collect();
        let shared = match &shares {
            Ok(shares) => allot(shares, &zones, &before),
            Err(why) => Err((*why).to_owned()),
        };
        let told = |text: &str| format!("{text}, addressType: {family}");
        match shared {
            Ok(zones) => {
                if known.is_empty() {
                    news.push((true, told("Topology Aware Hints has been enabled")));
                }
                for (endpoint, name) in endpoints.iter_mut().zip(zones) {
                    let for_zones = Some(vec![ForZone { name }]);
                    endpoint.hints = Some(EndpointHints { for_zones, for_nodes: None });
                }
            }
            Err(why) => news.push((false, told(&why))),
        }
    }
    news
}

/// The zone that an endpoint is for.
fn hint(endpoint: &Endpoint) -> Option<&str> {
    let zones = endpoint.hints.as_ref()?.for_zones.as_ref()?;
    zones.first().map(|zone| zone.name.as_str())
}

/// For which zone each endpoint is, by the zones that they are in. While every zone has enough, it is as it was.
fn allot(shares: &Shares, zones: &[Option<&str>], before: &[Option<&str>]) -> Result<Vec<String>, String> {
    let all = zones.len() as f64;
    let counts = format!("({} endpoints, {} zones)", zones.len(), shares.len());
    if shares.len() > zones.len() {
        return Err(format!("Insufficient number of endpoints {counts}"));
    }
    let least: BTreeMap<&str, f64> =
        shares.iter().map(|(zone, share)| (zone.as_str(), (share * all / (1.0 + OVERLOAD)).ceil())).collect();
    if least.values().sum::<f64>() > all {
        return Err(format!(
            "Unable to allocate minimum required endpoints to each zone without exceeding overload threshold {counts}"
        ));
    }
    let own: Option<Vec<&str>> = zones.iter().map(|zone| zone.filter(|zone| !zone.is_empty())).collect();
    let own = own.ok_or("One or more endpoints do not have a zone specified")?;
    if let Some(before) = before.iter().copied().collect::<Option<Vec<&str>>>() {
        let has = tally(&before);
        let enough = least.iter().all(|(zone, least)| has.get(zone).is_some_and(|count| count >= least));
        if enough && has.keys().all(|zone| least.contains_key(zone)) {
            return Ok(before.into_iter().map(str::to_owned).collect());
        }
    }
    let has = tally(&own);
    let (mut gives, mut takes) = (BTreeMap::new(), BTreeMap::new());
    for (zone, share) in shares {
        let (zone, has) = (zone.as_str(), has.get(zone.as_str()).copied().unwrap_or_default());
        let wanted = (share * all).max(least.get(zone).copied().unwrap_or_default());
        if has > wanted {
            gives.insert(zone, has - wanted);
        } else if has < wanted {
            takes.insert(zone, wanted - has);
        }
    }
    let mut moves: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    while let (Some((from, more)), Some((to, less))) = (most(&gives), most(&takes)) {
        if (more < 1.0 && less < 1.0) || more < 0.5 || less < 0.5 {
            break;
        }
        moves.entry(from).or_default().push(to);
        gives.insert(from, more - 1.0);
        takes.insert(to, less - 1.0);
    }
    let place = |zone: &str| moves.get_mut(zone).and_then(Vec::pop).unwrap_or(zone).to_owned();
    Ok(own.into_iter().map(place).collect())
}

fn tally<'a>(zones: &[&'a str]) -> BTreeMap<&'a str, f64> {
    let mut has = BTreeMap::new();
    zones.iter().for_each(|zone| *has.entry(*zone).or_default() += 1.0);
    has
}

/// The zone with the greatest number; the first of several.
fn most<'a>(zones: &BTreeMap<&'a str, f64>) -> Option<(&'a str, f64)> {
    let greater = |best: Option<(&'a str, f64)>, (zone, number): (&&'a str, &f64)| match best {
        Some((_, most)) if most >= *number => best,
        _ => Some((*zone, *number)),
    };
    zones.iter().fold(None, greater)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn shares(parts: &[(&str, f64)]) -> Shares {
        parts.iter().map(|(zone, share)| ((*zone).to_owned(), *share)).collect()
    }

    /// How many endpoints each zone gets of those that are in these zones.
    fn allotted(parts: &[(&str, f64)], zones: &str) -> Result<String, String> {
        let letters: Vec<String> = zones.chars().map(String::from).collect();
        let zones: Vec<Option<&str>> =
            letters.iter().map(|zone| Some(zone.as_str()).filter(|zone| *zone != "-")).collect();
        allot(&shares(parts), &zones, &vec![None; zones.len()]).map(|zones| zones.concat())
    }

    #[test]
    fn zones_get_endpoints_as_they_have_processors() {
        let half = [("a", 0.5), ("b", 0.5)];
        assert_eq!(allotted(&half, "abab").unwrap(), "abab");
        assert_eq!(allotted(&half, "aaaa").unwrap(), "bbaa");
        assert_eq!(allotted(&half, "aaab").unwrap(), "baab");
        assert_eq!(allotted(&[("a", 0.75), ("b", 0.25)], "bbbb").unwrap(), "aaab");
        // One zone would have a single endpoint for half of the clients.
        assert!(allotted(&half, "aab").unwrap_err().starts_with("Unable to allocate minimum required endpoints"));
        assert!(
            allotted(&half, "a").unwrap_err().starts_with("Insufficient number of endpoints (1 endpoints, 2 zones)")
        );
        assert_eq!(allotted(&half, "aab-").unwrap_err(), "One or more endpoints do not have a zone specified");
    }

    #[test]
    fn hints_stay_while_every_zone_has_enough() {
        let (half, zones) = (shares(&[("a", 0.5), ("b", 0.5)]), [Some("a"); 4]);
        let before = [Some("a"), Some("b"), Some("a"), Some("b")];
        assert_eq!(allot(&half, &zones, &before).unwrap().concat(), "abab");
        let before = [Some("a"), Some("a"), Some("a"), Some("b")];
        assert_eq!(allot(&half, &zones, &before).unwrap().concat(), "bbaa");
        let before = [Some("a"), Some("b"), None, Some("b")];
        assert_eq!(allot(&half, &zones, &before).unwrap().concat(), "bbaa");
    }
}
