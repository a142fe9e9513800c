//! Conflict resolution: ports are united, and for every other property the oldest export wins.

use super::report::{Port, Properties};
use super::sources::Source;
use std::collections::BTreeSet;

type Differs = fn(&Properties, &Properties) -> bool;

/// The reason of each conflict, the field that it concerns, and its test.
const CHECKS: [(&str, &str, Differs); 9] = [
    ("PortConflict", "ports", |a, b| as_set(&a.ports) != as_set(&b.ports)),
    ("TypeConflict", "clusterIP: None", |a, b| a.headless != b.headless),
    ("SessionAffinityConflict", "sessionAffinity", |a, b| a.affinity_seconds.is_some() != b.affinity_seconds.is_some()),
    ("SessionAffinityConfigConflict", "sessionAffinityConfig", |a, b| {
        a.affinity_seconds.zip(b.affinity_seconds).is_some_and(|(a, b)| a != b)
    }),
    ("LabelsConflict", "exportedLabels", |a, b| a.labels != b.labels),
    ("AnnotationsConflict", "exportedAnnotations", |a, b| a.annotations != b.annotations),
    ("InternalTrafficPolicyConflict", "internalTrafficPolicy", |a, b| a.node_local != b.node_local),
    ("TrafficDistributionConflict", "trafficDistribution", |a, b| a.traffic_distribution != b.traffic_distribution),
    ("IPFamilyConflict", "ipFamilies", |a, b| as_set(&a.ip_families) != as_set(&b.ip_families)),
];

fn as_set<T: Ord>(items: &[T]) -> BTreeSet<&T> {
    items.iter().collect()
}

#[derive(Debug)]
pub struct Conflict {
    /// Comma-separated.
    pub reasons: String,
    pub message: String,
}

/// The properties of the import, from exports that are sorted oldest first. `None` if there is no export.
pub fn merge(sources: &[Source]) -> Option<Properties> {
    let oldest = sources.first()?;
    let mut ports: Vec<Port> = Vec::new();
    for port in sources.iter().flat_map(|source| &source.properties().ports) {
        let collides = |kept: &Port| kept.name == port.name || (kept.protocol, kept.port) == (port.protocol, port.port);
        if !ports.iter().any(collides) {
            ports.push(port.clone());
        }
    }
    Some(Properties { ports, ..oldest.properties().clone() })
}

/// How the exports disagree, if they do.
pub fn conflict(sources: &[Source]) -> Option<Conflict> {
    let (oldest, others) = sources.split_first()?;

    let mut reasons = Vec::new();
    let mut details = Vec::new();
    for (reason, field, differs) in CHECKS {
        let differing = others.iter().filter(|other| differs(oldest.properties(), other.properties()));
        let clusters: Vec<&str> = differing.map(|other| other.cluster.as_str()).collect();
        if !clusters.is_empty() {
            reasons.push(reason);
            details.push(format!("`{field}` in {}", clusters.join(", ")));
        }
    }

    (!reasons.is_empty()).then(|| Conflict {
        reasons: reasons.join(","),
        message: format!(
            "The oldest export, in cluster {}, takes precedence. These differ from it: {}.",
            oldest.cluster,
            details.join("; ")
        ),
    })
}
