//! Status updates and conditions that the proxy writes.

use crate::plan::cache::NamespacedName;
use k8s_openapi::api::core::v1::Service;
use serde_json::{Value, json};

/// A pending status update.
#[derive(Debug, Clone, PartialEq)]
pub struct StatusChange {
    /// `/apis/GROUP/VERSION`.
    pub api: &'static str,
    /// The resource name, such as `ingresses`.
    pub plural: &'static str,
    pub name: NamespacedName,
    /// The version that the plan was based on. If the object has changed since, a new plan follows.
    pub resource_version: Option<String>,
    /// The fields of `status` that change.
    pub status: Value,
}

/// A `metav1.Condition`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Condition {
    pub kind: &'static str,
    pub is_true: bool,
    pub reason: &'static str,
    pub message: String,
}

impl Condition {
    pub fn new_true(kind: &'static str, reason: &'static str) -> Self {
        Self { kind, is_true: true, reason, message: String::new() }
    }

    /// Lists the ignored fields in the message, if there are any.
    pub fn ignoring(self, fields: &[String]) -> Self {
        match fields {
            [] => self,
            _ => Self { message: format!("not supported, and ignored: {}", fields.join(", ")), ..self },
        }
    }

    pub fn new_false(kind: &'static str, reason: &'static str, message: impl Into<String>) -> Self {
        Self { kind, is_true: false, reason, message: message.into() }
    }
}

/// Merges `new` into `old`. A condition with unchanged status keeps its `lastTransitionTime`; conditions of other types
/// are preserved.
pub fn conditions(old: &Value, new: &[Condition], generation: Option<i64>, now: jiff::Timestamp) -> Value {
    let old: &[Value] = old.as_array().map_or(&[], Vec::as_slice);
    let mut all: Vec<Value> = new
        .iter()
        .map(|condition| {
            let status = if condition.is_true { "True" } else { "False" };
            let before = old.iter().find(|old| old["type"] == condition.kind && old["status"] == status);
            let since = before.map_or_else(|| json!(format_time(now)), |old| old["lastTransitionTime"].clone());
            json!({
                "type": condition.kind,
                "status": status,
                "reason": condition.reason,
                "message": condition.message,
                "observedGeneration": generation.unwrap_or(0),
                "lastTransitionTime": since,
            })
        })
        .collect();
    all.extend(old.iter().filter(|old| new.iter().all(|new| old["type"] != new.kind)).cloned());
    Value::Array(all)
}

/// Formats as `metav1.Time`, in whole seconds.
fn format_time(now: jiff::Timestamp) -> String {
    now.strftime("%Y-%m-%dT%H:%M:%SZ").to_string()
}

/// An address at which clients reach the proxy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Address {
    Ip(String),
    Hostname(String),
}

/// Returns a Service's load balancer addresses, or else its external IPs, or else its cluster IP.
pub fn addresses(service: &Service) -> Vec<Address> {
    let balancer = service.status.as_ref().and_then(|status| status.load_balancer.as_ref());
    let entries = balancer.iter().flat_map(|balancer| balancer.ingress.iter().flatten());
    let external_addresses: Vec<Address> = entries
        .filter_map(|entry| {
            let ip = entry.ip.clone().filter(|ip| !ip.is_empty()).map(Address::Ip);
            ip.or_else(|| entry.hostname.clone().filter(|name| !name.is_empty()).map(Address::Hostname))
        })
        .collect();
    if !external_addresses.is_empty() {
        return external_addresses;
    }
    let spec = service.spec.clone().unwrap_or_default();
    let external = spec.external_ips.unwrap_or_default();
    let own = spec.cluster_ip.filter(|ip| !ip.is_empty() && ip != "None");
    let ips = if external.is_empty() { own.into_iter().collect() } else { external };
    ips.into_iter().map(Address::Ip).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unchanged_condition_keeps_transition_time() {
        let now: jiff::Timestamp = "2026-01-01T00:00:00.5Z".parse().unwrap();
        let later: jiff::Timestamp = "2026-01-02T00:00:00Z".parse().unwrap();
        let first = conditions(&Value::Null, &[Condition::new_true("Accepted", "Accepted")], Some(1), now);
        assert_eq!(first[0]["lastTransitionTime"], "2026-01-01T00:00:00Z");
        let same = conditions(&first, &[Condition::new_true("Accepted", "Accepted")], Some(1), later);
        assert_eq!(same, first);
        let other = conditions(&first, &[Condition::new_false("Accepted", "Pending", "x")], Some(2), later);
        assert_eq!(other[0]["lastTransitionTime"], "2026-01-02T00:00:00Z");
        let more = conditions(&first, &[Condition::new_true("Programmed", "Programmed")], Some(2), later);
        assert_eq!(more.as_array().unwrap().len(), 2, "other conditions are preserved");
    }

    #[test]
    fn prefers_load_balancer_addresses() {
        let service = |value: Value| addresses(&serde_json::from_value(value).unwrap());
        let ip = |text: &str| Address::Ip(text.to_owned());
        let spec = json!({ "clusterIP": "10.96.0.5" });
        assert_eq!(service(json!({ "spec": spec })), [ip("10.96.0.5")]);
        let entries =
            json!({ "loadBalancer": { "ingress": [{ "ip": "192.0.2.1" }, { "hostname": "lb.example.com" }] } });
        let name = Address::Hostname("lb.example.com".to_owned());
        assert_eq!(service(json!({ "spec": spec, "status": entries })), [ip("192.0.2.1"), name]);
        assert_eq!(
            service(json!({ "spec": { "clusterIP": "None", "externalIPs": ["192.0.2.7"] } })),
            [ip("192.0.2.7")]
        );
    }
}
