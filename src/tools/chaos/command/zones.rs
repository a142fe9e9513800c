//! The groups of hosts that `zone-loss` takes down together. Pure.

use anyhow::{bail, ensure};
use raftsman_federation::membership::ZONE_LABEL;
use raftsman_local::command::wait::{items, name};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Zone {
    pub name: String,
    pub hosts: Vec<String>,
}

impl Zone {
    /// Parses the value of `--zone`.
    pub fn parse(text: &str) -> Result<Self, &'static str> {
        let (name, hosts) = text.split_once('=').unwrap_or_default();
        let hosts: BTreeSet<&str> = hosts.split(',').map(str::trim).collect();
        if name.is_empty() || hosts.contains("") {
            return Err("expected NAME=HOST,HOST, as in a=m1,n1");
        }
        Ok(Self { name: name.to_owned(), hosts: hosts.into_iter().map(str::to_owned).collect() })
    }
}

/// The zones given with `--zone`, or else the nodes grouped by their label. `hosts` are those that faults can reach.
pub fn select(given: &[Zone], nodes: &Value, hosts: &[String]) -> anyhow::Result<Vec<Zone>> {
    if given.is_empty() {
        return from_labels(nodes, hosts);
    }
    let mut names = BTreeSet::new();
    for zone in given {
        ensure!(names.insert(&zone.name), "--zone {}: given twice; list all its hosts in one flag", zone.name);
        if let Some(unknown) = zone.hosts.iter().find(|host| !hosts.contains(host)) {
            bail!("--zone {}: there is no host {unknown:?}; the hosts are {}", zone.name, hosts.join(", "));
        }
    }
    Ok(given.to_vec())
}

fn from_labels(nodes: &Value, hosts: &[String]) -> anyhow::Result<Vec<Zone>> {
    let mut zones: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for node in items(nodes) {
        let host = hosts.iter().find(|host| name(node) == Some(host.as_str()));
        if let (Some(host), Some(zone)) = (host, node["metadata"]["labels"][ZONE_LABEL].as_str()) {
            zones.entry(zone).or_default().push(host.clone());
        }
    }

    ensure!(
        zones.len() > 1,
        "--fault zone-loss: the nodes are not in two or more zones; label them with {ZONE_LABEL}, or pass --zone NAME=HOST,HOST"
    );
    Ok(zones.into_iter().map(|(name, hosts)| Zone { name: name.to_owned(), hosts }).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn zones(flags: &[&str]) -> Vec<Zone> {
        flags.iter().map(|flag| Zone::parse(flag).unwrap()).collect()
    }

    fn selected(flags: &[&str], labels: &[(&str, &str)]) -> Result<Vec<Zone>, String> {
        let node =
            |(name, zone): &(&str, &str)| json!({ "metadata": { "name": name, "labels": { ZONE_LABEL: zone } } });
        let nodes = json!({ "items": labels.iter().map(node).collect::<Vec<_>>() });
        select(&zones(flags), &nodes, &["m1", "n1", "n2", "n3"].map(str::to_owned)).map_err(|error| error.to_string())
    }

    #[test]
    fn groups_reachable_nodes_by_label() {
        let labels = [("n1", "a"), ("n2", "b"), ("n3", "a"), ("simulated", "c")];
        assert_eq!(selected(&[], &labels), Ok(zones(&["a=n1,n3", "b=n2"])));
        assert_eq!(selected(&["x=m1, n2,n2"], &labels), Ok(zones(&["x=m1,n2"])));
    }

    #[test]
    fn rejects_a_single_zone_and_invalid_flags() {
        assert!(selected(&[], &[("n1", "a"), ("n2", "a"), ("simulated", "c")]).unwrap_err().contains("two or more"));
        assert!(selected(&["a=n9"], &[]).unwrap_err().contains("no host \"n9\""));
        assert!(selected(&["a=n1", "a=n2"], &[]).unwrap_err().contains("twice"));
        for invalid in ["", "a", "a=", "=n1", "a=n1,"] {
            assert!(Zone::parse(invalid).is_err(), "{invalid}");
        }
    }
}
