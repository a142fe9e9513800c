//! What the proxy says of objects, written only where it is not there yet.

use crate::plan::world::Name;
use k8s_openapi::api::core::v1::Service;
use serde_json::{Value, json};

/// A status that is to be written.
#[derive(Debug, Clone, PartialEq)]
pub struct StatusChange {
    /// `/apis/GROUP/VERSION`.
    pub api: &'static str,
    /// `ingresses`, …
    pub plural: &'static str,
    /// The object.
    pub name: Name,
    /// As it was when this was planned: if it is another one by now, there will be another plan.
    pub resource_version: Option<String>,
    /// The fields of `status` that change.
    pub status: Value,
}

/// A condition of `meta/v1`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Condition {
    /// Its type.
    pub kind: &'static str,
    /// Whether it holds.
    pub holds: bool,
    /// In one word.
    pub reason: &'static str,
    /// For people.
    pub message: String,
}

impl Condition {
    /// It holds.
    pub fn yes(kind: &'static str, reason: &'static str) -> Self {
        Self { kind, holds: true, reason, message: String::new() }
    }

    /// Says in the message which fields have no effect, if there are any.
    pub fn ignoring(self, fields: &[String]) -> Self {
        match fields {
            [] => self,
            _ => Self { message: format!("not supported, and ignored: {}", fields.join(", ")), ..self },
        }
    }

    /// It does not, and why.
    pub fn no(kind: &'static str, reason: &'static str, message: impl Into<String>) -> Self {
        Self { kind, holds: false, reason, message: message.into() }
    }
}

/// As JSON. What holds as it did before keeps its time; conditions of others stay.
pub fn conditions(old: &Value, new: &[Condition], generation: Option<i64>, now: jiff::Timestamp) -> Value {
    let old: &[Value] = old.as_array().map_or(&[], Vec::as_slice);
    let mut all: Vec<Value> = new
        .iter()
        .map(|condition| {
            let status = if condition.holds { "True" } else { "False" };
            let before = old.iter().find(|old| old["type"] == condition.kind && old["status"] == status);
            let since = before.map_or_else(|| json!(second(now)), |old| old["lastTransitionTime"].clone());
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

/// As `metav1.Time` has it.
fn second(now: jiff::Timestamp) -> String {
    now.strftime("%Y-%m-%dT%H:%M:%SZ").to_string()
}

/// One place where clients reach the proxy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Address {
    /// An address.
    Ip(String),
    /// A name.
    Hostname(String),
}

/// Where a Service is reached from outside; if nowhere, its own address.
pub fn addresses(service: &Service) -> Vec<Address> {
    let balancer = service.status.as_ref().and_then(|status| status.load_balancer.as_ref());
    let points = balancer.iter().flat_map(|balancer| balancer.ingress.iter().flatten());
    let balanced: Vec<Address> = points
        .filter_map(|point| {
            let ip = point.ip.clone().filter(|ip| !ip.is_empty()).map(Address::Ip);
            ip.or_else(|| point.hostname.clone().filter(|name| !name.is_empty()).map(Address::Hostname))
        })
        .collect();
    if !balanced.is_empty() {
        return balanced;
    }
    let spec = service.spec.clone().unwrap_or_default();
    let external = spec.external_ips.unwrap_or_default();
    let own = spec.cluster_ip.filter(|ip| !ip.is_empty() && ip != "None");
    let ips = if external.is_empty() { own.into_iter().collect() } else { external };
    ips.into_iter().map(Address::Ip).collect()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]
    use super::*;

    #[test]
    fn a_condition_keeps_its_time_while_it_holds() {
        let now: jiff::Timestamp = "2026-01-01T00:00:00.5Z".parse().unwrap();
        let later: jiff::Timestamp = "2026-01-02T00:00:00Z".parse().unwrap();
        let first = conditions(&Value::Null, &[Condition::yes("Accepted", "Accepted")], Some(1), now);
        assert_eq!(first[0]["lastTransitionTime"], "2026-01-01T00:00:00Z");
        let same = conditions(&first, &[Condition::yes("Accepted", "Accepted")], Some(1), later);
        assert_eq!(same, first);
        let other = conditions(&first, &[Condition::no("Accepted", "Pending", "x")], Some(2), later);
        assert_eq!(other[0]["lastTransitionTime"], "2026-01-02T00:00:00Z");
        let more = conditions(&first, &[Condition::yes("Programmed", "Programmed")], Some(2), later);
        assert_eq!(more.as_array().unwrap().len(), 2, "what others say stays");
    }

    #[test]
    fn addresses_are_those_of_the_load_balancer_before_others() {
        let service = |value: Value| addresses(&serde_json::from_value(value).unwrap());
        let ip = |text: &str| Address::Ip(text.to_owned());
        let spec = json!({ "clusterIP": "10.96.0.5" });
        assert_eq!(service(json!({ "spec": spec })), [ip("10.96.0.5")]);
        let points =
            json!({ "loadBalancer": { "ingress": [{ "ip": "192.0.2.1" }, { "hostname": "lb.example.com" }] } });
        let name = Address::Hostname("lb.example.com".to_owned());
        assert_eq!(service(json!({ "spec": spec, "status": points })), [ip("192.0.2.1"), name]);
        assert_eq!(
            service(json!({ "spec": { "clusterIP": "None", "externalIPs": ["192.0.2.7"] } })),
            [ip("192.0.2.7")]
        );
    }
}
