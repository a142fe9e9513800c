//! Three-way merge of the cluster file into a host's configuration, similar to `kubectl apply`.
//!
//! The host records the settings that the cluster file had at the last deployment. That tells a value that left the file
//! from one that was added on the host, and a change of the file from an edit on the host.

use raftsman_config::{ClusterFile, HostConfig, HostEntry, KubeletConfig, Role};
use serde_json::{Map, Value};
use std::collections::{BTreeMap, BTreeSet};

/// Merged field by field. All other values are replaced whole.
const SECTIONS: [&str; 7] = ["ports", "network", "timing", "kubelet", "registries", "encryption", "nodeLabels"];
/// Not settings: these come from the cluster or the host.
const OBSERVED: [&str; 5] = ["network.detected", "clusterId", "masters", "joined", "pki"];
/// Certificates or stored data depend on these.
const FIXED_FOR_HOST: [&str; 5] = ["name", "address", "secondAddress", "dataDir", "encryption.keyFile"];
const FIXED_FOR_CLUSTER: [&str; 8] = [
    "ports.api",
    "ports.peer",
    "ports.node",
    "network.podCidr",
    "network.nodePrefix",
    "network.serviceCidr",
    "network.dnsIp",
    "network.domain",
];

/// Values by `field` or `section.field`.
type Fields = BTreeMap<String, Value>;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ForbiddenChange {
    pub field: String,
    pub from: String,
    pub to: String,
    pub is_cluster_wide: bool,
}

/// Lists fields without their values, which may be secret.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Merged {
    pub config: HostConfig,
    pub changed: Vec<String>,
    /// The changed fields whose old value did not come from a deployment.
    pub edited: Vec<String>,
    /// Fields that only the host sets. They stay.
    pub kept: Vec<String>,
    pub forbidden: Vec<ForbiddenChange>,
}

/// The record of what the file sets for `host`.
pub fn record(file: &ClusterFile, host: &HostEntry) -> serde_json::Result<String> {
    serde_json::to_string_pretty(&wanted(file, host)?)
}

/// Reads the last [`record`]; a host that was installed by hand has none.
pub fn parse_record(deployed: Option<&str>) -> serde_json::Result<Fields> {
    match deployed {
        Some(text) => serde_json::from_str(text),
        None => Ok(Fields::new()),
    }
}

/// `deployed` is the last [`record`], if any.
pub fn merge(
    file: &ClusterFile,
    host: &HostEntry,
    current: &HostConfig,
    deployed: Option<&str>,
) -> serde_json::Result<Merged> {
    let deployed = parse_record(deployed)?;
    let wanted = wanted(file, host)?;
    let defaults = new_host_defaults()?;
    let before = flatten(current)?;
    let mut after = before.clone();
    for (field, value) in deployed.iter().filter(|(field, _)| !wanted.contains_key(*field)) {
        if before.get(field) == Some(value) {
            after.remove(field);
            after.extend(defaults.get(field).map(|default| (field.clone(), default.clone())));
        }
    }
    after.extend(wanted.clone());

    let config = unflatten(&after)?;
    let mut merged =
        Merged { config, changed: Vec::new(), edited: Vec::new(), kept: Vec::new(), forbidden: Vec::new() };
    for field in before.keys().chain(after.keys()).collect::<BTreeSet<_>>() {
        let old = before.get(field);
        let new = after.get(field);
        let is_hosts_own = old.is_some() && old != deployed.get(field) && old != defaults.get(field);
        let is_cluster_wide = FIXED_FOR_CLUSTER.contains(&field.as_str());
        // Only masters have this setting, so it comes and goes with the role.
        let follows_role = field == "encryption.keyFile" && super::roles::needs_reinstall(host, current);

        if old == new {
            if is_hosts_own && !wanted.contains_key(field) && !OBSERVED.contains(&field.as_str()) {
                merged.kept.push(field.clone());
            }
        } else if is_cluster_wide || (FIXED_FOR_HOST.contains(&field.as_str()) && !follows_role) {
            let show = |value: Option<&Value>| value.map_or_else(|| "none".to_owned(), Value::to_string);
            merged.forbidden.push(ForbiddenChange {
                field: field.clone(),
                from: show(old),
                to: show(new),
                is_cluster_wide,
            });
        } else {
            merged.changed.push(field.clone());
            merged.edited.extend(is_hosts_own.then(|| field.clone()));
        }
    }
    Ok(merged)
}

/// Leaves out the defaults of new hosts: giving them to an existing host would change what its pods may do.
fn wanted(file: &ClusterFile, host: &HostEntry) -> serde_json::Result<Fields> {
    let kubelet = if host.roles.contains(&Role::Node) { file.kubelet.clone() } else { KubeletConfig::default() };
    let mut fields = flatten(&HostConfig { kubelet, ..file.host_config(host, "") })?;
    fields.retain(|field, _| !OBSERVED.contains(&field.as_str()));
    Ok(fields)
}

fn new_host_defaults() -> serde_json::Result<Fields> {
    Ok(section_fields("kubelet", serde_json::to_value(KubeletConfig::for_new_host())?))
}

fn section_fields(section: &str, value: Value) -> Fields {
    let Value::Object(fields) = value else { return Fields::new() };
    fields.into_iter().map(|(field, value)| (format!("{section}.{field}"), value)).collect()
}

fn flatten(config: &HostConfig) -> serde_json::Result<Fields> {
    let roles = [Role::Master, Role::Node].into_iter().filter(|role| config.has_role(*role)).collect();
    let top_level: Fields = serde_json::from_value(serde_json::to_value(HostConfig { roles, ..config.clone() })?)?;
    let mut fields = Fields::new();
    for (name, value) in top_level {
        if SECTIONS.contains(&name.as_str()) {
            fields.extend(section_fields(&name, value));
        } else {
            fields.insert(name, value);
        }
    }
    Ok(fields)
}

fn unflatten(fields: &Fields) -> serde_json::Result<HostConfig> {
    let mut config = Value::Object(Map::new());
    for (field, value) in fields {
        match field.split_once('.') {
            Some((section, field)) => config[section][field] = value.clone(),
            None => config[field] = value.clone(),
        }
    }
    serde_json::from_value(config)
}
