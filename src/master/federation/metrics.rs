//! The federation's metrics, read from the store at each scrape, so that every master serves the same.

use crate::member::status;
use raftsman_apimachinery::meta;
use raftsman_federation::membership::json_of;
use raftsman_federation::placement::POLICIES;
use raftsman_state::View;
use raftsman_util::metrics::Registry;

/// In the Prometheus text format; empty outside a federation.
pub(crate) fn render(view: &View) -> String {
    let status = status(view);
    if status.cluster.is_none() {
        return String::new();
    }

    let mut registry = Registry::default();
    let help = "1 while this cluster's leader reaches the federation's hub.";
    registry.const_gauge("raftsman_federation_hub_connected", help, u64::from(status.connected_to.is_some()));

    if status.is_hub {
        let members = status.members.into_iter().map(|member| ([member.name], u64::from(member.healthy)));
        let help = "On the hub: 1 while a member sends heartbeats.";
        registry.const_gauges("raftsman_federation_member_healthy", help, ["member"], members);

        let policies = view.list(&POLICIES, None).map(|policy| {
            let labels = [policy.key.namespace(), policy.key.name()].map(str::to_owned);
            (labels, u64::from(meta::condition_is_true(&json_of(policy), "Ready")))
        });
        let help = "On the hub: 1 while a PlacementPolicy is ready.";
        registry.const_gauges("raftsman_federation_policy_ready", help, ["namespace", "policy"], policies);
    }

    registry.encode()
}
