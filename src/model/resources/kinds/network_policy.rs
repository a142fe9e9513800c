//! `networking.k8s.io/v1 NetworkPolicy`.
//!
//! Mirrors these files of Kubernetes:
//! - strategy: `pkg/registry/networking/networkpolicy/strategy.go`
//! - defaults: `pkg/apis/networking/v1/defaults.go`
//! - validation: `pkg/apis/networking/validation/validation.go`

use crate::kind::{Column, Kind, KindInfo, Subresource};
use crate::kinds::check::{port, supported};
use crate::kinds::columns::{self, AGE, NAME, text};
use crate::kinds::template::label_selector;
use crate::kinds::{ip_format, ip_warnings};
use k8s_openapi::api::networking::v1 as networking;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use raftsman_apimachinery::cause::invalid_each;
use raftsman_apimachinery::format;
use raftsman_apimachinery::selector::Selector;
use raftsman_apimachinery::status::Cause;
use raftsman_apimachinery::value::{At, list_mut, set, set_default};
use serde_json::{Value, json};

pub struct NetworkPolicy;

const POLICY_TYPES: &[&str] = &["Egress", "Ingress"];

impl Kind for NetworkPolicy {
    type Object = networking::NetworkPolicy;

    const INFO: KindInfo = KindInfo {
        group: "networking.k8s.io",
        version: "v1",
        kind: "NetworkPolicy",
        plural: "networkpolicies",
        singular: "networkpolicy",
        short_names: &["netpol"],
        categories: &[],
        namespaced: true,
        subresources: &[],
        counts_generations: true,
    };

    const COLUMNS: &'static [Column] =
        &[NAME, text("Pod-Selector", "podSelector selects the pods to which this NetworkPolicy object applies."), AGE];

    fn default(object: &mut Value) {
        set_default(object, "spec", json!({}));
        set_default(object, "spec.podSelector", json!({}));

        if object.list("spec.policyTypes").is_empty() {
            let has_egress = !object.list("spec.egress").is_empty();
            set(object, "spec.policyTypes", if has_egress { json!(["Ingress", "Egress"]) } else { json!(["Ingress"]) });
        }

        for rules in ["spec.ingress", "spec.egress"] {
            for rule in list_mut(object, rules) {
                for port in list_mut(rule, "ports") {
                    set_default(port, "protocol", "TCP");
                }
            }
        }
    }

    fn validate(object: &networking::NetworkPolicy) -> Vec<Cause> {
        let spec = object.spec.clone().unwrap_or_default();
        let selector = spec.pod_selector.iter();
        let mut causes: Vec<Cause> =
            selector.flat_map(|selector| label_selector(selector, "spec.podSelector")).collect();

        let ingress = spec.ingress.iter().flatten().map(|rule| (&rule.ports, &rule.from));
        let egress = spec.egress.iter().flatten().map(|rule| (&rule.ports, &rule.to));
        let ingress = ingress.enumerate().map(|(index, rule)| (format!("spec.ingress[{index}]"), "from", rule));
        let egress = egress.enumerate().map(|(index, rule)| (format!("spec.egress[{index}]"), "to", rule));

        for (at, peer_field, (ports, peers)) in ingress.chain(egress) {
            for (index, port) in ports.iter().flatten().enumerate() {
                causes.extend(validate_port(port, &format!("{at}.ports[{index}]")));
            }
            for (index, peer) in peers.iter().flatten().enumerate() {
                causes.extend(validate_peer(peer, &format!("{at}.{peer_field}[{index}]")));
            }
        }

        let types = spec.policy_types.unwrap_or_default();
        if types.len() > POLICY_TYPES.len() {
            let detail = "may not specify more than two policyTypes";
            causes.push(Cause::invalid("spec.policyTypes", json!(types), detail));
            return causes;
        }

        for (index, policy_type) in
            types.iter().enumerate().filter(|(_, policy_type)| !POLICY_TYPES.contains(&policy_type.as_str()))
        {
            causes.push(Cause::not_supported(format!("spec.policyTypes[{index}]"), policy_type, POLICY_TYPES));
        }

        causes
    }

    fn warnings(object: &Value) -> Vec<String> {
        let mut warnings = Vec::new();
        for (rules, peer_field) in [("spec.ingress", "from"), ("spec.egress", "to")] {
            for (index, rule) in object.list(rules).iter().enumerate() {
                for (at, peer) in rule.list(peer_field).iter().enumerate() {
                    let path = format!("{rules}[{index}].{peer_field}[{at}].ipBlock");
                    warnings.extend(ip_warnings::cidr(peer.text("ipBlock.cidr"), &format!("{path}.cidr")));
                    for (at, except) in peer.list("ipBlock.except").iter().enumerate() {
                        warnings
                            .extend(ip_warnings::cidr(except.as_str().unwrap_or(""), &format!("{path}.except[{at}]")));
                    }
                }
            }
        }

        warnings
    }

    fn update_warnings(object: &Value, _: &Value, _: Option<Subresource>) -> Vec<String> {
        Self::warnings(object)
    }

    fn cells(object: &Value, now: &str) -> Vec<Value> {
        let selector = Selector::format_json(object.at("spec.podSelector"));
        vec![columns::name(object), selector.into(), columns::age(object, now)]
    }
}

fn validate_port(policy_port: &networking::NetworkPolicyPort, path: &str) -> Vec<Cause> {
    let mut causes = supported(&format!("{path}.protocol"), &policy_port.protocol, &["SCTP", "TCP", "UDP"]);

    let at = format!("{path}.port");
    let end_path = format!("{path}.endPort");
    match (&policy_port.port, policy_port.end_port) {
        (Some(IntOrString::Int(first)), end) => {
            causes.extend(port(&at, *first));
            if let Some(end) = end {
                if end < *first {
                    causes.push(Cause::invalid(&end_path, *first, "must be greater than or equal to `port`"));
                }
                causes.extend(port(&end_path, end));
            }
        }
        (Some(IntOrString::String(name)), end) => {
            if let Some(end) = end {
                causes.push(Cause::invalid(end_path, end, "may not be specified when `port` is non-numeric"));
            }
            causes.extend(invalid_each(&at, name, format::port_name(name)));
        }
        (None, Some(end)) => {
            causes.push(Cause::invalid(end_path, end, "may not be specified when `port` is not specified"));
        }
        (None, None) => {}
    }

    causes
}

fn validate_peer(peer: &networking::NetworkPolicyPeer, path: &str) -> Vec<Cause> {
    let selectors = [("podSelector", &peer.pod_selector), ("namespaceSelector", &peer.namespace_selector)];
    let mut causes = Vec::new();
    for (field, selector) in selectors {
        let at = format!("{path}.{field}");
        causes.extend(selector.iter().flat_map(|selector| label_selector(selector, &at)));
    }

    let has_selector = selectors.iter().any(|(_, selector)| selector.is_some());
    match &peer.ip_block {
        None if !has_selector => causes.push(Cause::required(path, "must specify a peer")),
        None => {}
        Some(block) => {
            causes.extend(validate_ip_block(block, &format!("{path}.ipBlock")));
            if has_selector {
                causes.push(Cause::forbidden(path, "may not specify both ipBlock and another peer"));
            }
        }
    }

    causes
}

fn validate_ip_block(block: &networking::IPBlock, path: &str) -> Vec<Cause> {
    let at = format!("{path}.cidr");
    if block.cidr.is_empty() {
        return vec![Cause::required(at, "")];
    }

    let mut causes = invalid_each(&at, &block.cidr, ip_format::cidr(&block.cidr));
    let Ok(cidr) = block.cidr.parse::<ipnet::IpNet>() else {
        return causes;
    };

    for (index, text) in block.except.iter().flatten().enumerate() {
        let at = format!("{path}.except[{index}]");
        causes.extend(invalid_each(&at, text, ip_format::cidr(text)));
        let except = text.parse::<ipnet::IpNet>();
        if except.is_ok_and(|except| !cidr.contains(&except.addr()) || cidr.prefix_len() >= except.prefix_len()) {
            causes.push(Cause::invalid(at, text.as_str(), "must be a strict subset of `cidr`"));
        }
    }

    causes
}
