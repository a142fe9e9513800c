//! A Gateway has one address. Release 0.2.0 also serves the HTTP and HTTPS listeners of one with its own on the shared one.

use super::Rule;
use crate::check::upgrade::report::{Entry, Problem};
use crate::check::upgrade::snapshot::{Snapshot, Source};
use raftsman_apimachinery::meta;
use raftsman_apimachinery::value::At;
use serde_json::Value;

pub(super) const RULE: Rule = Rule { reads: &[&[GATEWAYS, CLASSES, SERVICES]], judge };

const GATEWAY_API: &str = "gateway.networking.k8s.io/v1";
const GATEWAYS: Source = Source::new(GATEWAY_API, "Gateway", "gateways").custom();
const CLASSES: Source = Source::new(GATEWAY_API, "GatewayClass", "gatewayclasses").custom();
const SERVICES: Source = Source::new("v1", "Service", "services");

const UPDATE_DNS: &str = "Point its DNS records to its `status.addresses` before you update the gateway.";

fn judge(snapshot: &Snapshot) -> Vec<Entry> {
    let gateways = snapshot.list(GATEWAYS).iter();
    let on_both = gateways.filter(|gateway| has_own_web_port(snapshot, gateway) && !is_dedicated(snapshot, gateway));

    let text = "it is served on only one address, no longer on its own and the shared one";
    on_both.map(|gateway| Problem::unknown(text, UPDATE_DNS).of(gateway)).collect()
}

/// Asks the Gateway's Service, which also has the ports of its ListenerSets.
fn has_own_web_port(snapshot: &Snapshot, gateway: &Value) -> bool {
    let name = format!("gateway-{}", gateway.text("metadata.uid"));
    let services = snapshot.list(SERVICES).iter().filter(|service| meta::name(service) == name);

    services.flat_map(|service| service.list("spec.ports")).any(|port| matches!(port["port"].as_u64(), Some(80 | 443)))
}

fn is_dedicated(snapshot: &Snapshot, gateway: &Value) -> bool {
    let is_annotated = |object: &Value| object.at("metadata.annotations")["raftsman.io/gateway-address"] == "dedicated";
    let class = snapshot.list(CLASSES).iter().find(|class| meta::name(class) == gateway.text("spec.gatewayClassName"));
    let requests_address = gateway.list("spec.addresses").iter().any(|address| !address.text("value").is_empty());

    is_annotated(gateway) || class.is_some_and(is_annotated) || requests_address
}
