//! One tenant at its limits while another works.
//!
//! The steps share the cluster that `scripts/test/tenants.sh` starts, which has one master, one node and the gateway.
//! Each can run alone: `raftsman-e2e NAME --lane tenants store:`. They do not clean up, so in a full run each also
//! carries the load of those before it. `RAFTSMAN_SEED` selects the generated objects.

mod bystander;
mod certificates;
mod digests;
mod expansion;
mod generator;
mod grants;
mod isolation;
mod kubeconfig;
pub(crate) mod manifests;
mod monitor;
mod netns;
mod node_limits;
mod ownership;
mod processes;
mod report;
mod shapes;
mod shares;
mod testbed;
mod tunnels;
mod user;

use crate::steps::Step;
use monitor::undisturbed;
use std::time::Duration;

/// For each request, and for each change to take effect.
const TIMEOUT: Duration = Duration::from_secs(60);

pub(super) fn steps() -> Vec<(&'static str, Step)> {
    vec![
        ("tunnels: no pod sends into one, whatever the backend", tunnels::are_closed_to_pods),
        ("report: it lists the gaps of an ordinary namespace", |c, _| undisturbed(c, report::lists_gaps)),
        ("pods: a tenant cannot connect to another's", |c, _| undisturbed(c, isolation::from_pods)),
        ("hosts: a tenant can connect only to the API", |c, _| undisturbed(c, isolation::from_hosts)),
        ("routes: the master has none into the cluster's network", |c, _| undisturbed(c, isolation::blackhole_routes)),
        ("gateway: it reaches a tenant's pod", |c, _| undisturbed(c, ownership::gateway_reaches_pod)),
        ("owner: a claim to another's domain is reported", |c, _| undisturbed(c, ownership::claim_is_reported)),
        ("certificates: a tenant's cannot displace a shared one", |c, _| undisturbed(c, certificates::shared_one_wins)),
        ("digests: they give no access to a private layer", |c, _| undisturbed(c, digests::layer_stays_private)),
        ("pids: a pod cannot fork without limit", |c, _| undisturbed(c, node_limits::pids)),
        ("dns: a tenant's query rate is limited", |c, _| undisturbed(c, node_limits::dns_queries)),
        ("conntrack: a tenant's entries are limited", |c, _| undisturbed(c, node_limits::conntrack_entries)),
        ("storage: a deleted file counts while it is open", |c, _| undisturbed(c, node_limits::deleted_files)),
        ("layers: those of ended containers count", |c, _| undisturbed(c, node_limits::ended_containers)),
        ("volumes: a tenant gets only those granted", |c, _| undisturbed(c, grants::volumes)),
        ("priority: a high class needs a quota", |c, _| undisturbed(c, grants::priority)),
        ("recovery: a node replaces a rule that cuts it off", isolation::node_recovers),
        ("check: it passes a tenant, and names what stays shared", |c, _| undisturbed(c, report::passes_tenant)),
        ("host: an exact path takes no requests from another tenant", |c, _| undisturbed(c, ownership::exact_path)),
        ("wildcards: only an assigned one excludes others", |c, _| undisturbed(c, ownership::wildcards)),
        ("products: long lists in Ingresses do not multiply", expansion::ingress_lists),
        ("copies: a pod cannot name a large value many times", |c, _| undisturbed(c, expansion::copied_values)),
        ("unclosed: references expand in linear time", |c, _| undisturbed(c, expansion::unclosed_references)),
        ("links: a pod's Service variables are limited", |c, _| undisturbed(c, expansion::service_links)),
        ("affinity: it cannot select other namespaces", |c, _| undisturbed(c, grants::affinity)),
        ("objects: the largest of every kind", |c, _| undisturbed(c, shares::largest_objects)),
        ("store: a tenant cannot exceed its share", |c, _| undisturbed(c, shares::store)),
        ("searches: a tenant may follow only a few logs", |c, _| undisturbed(c, shares::log_searches)),
        ("watches: unread ones are limited", |c, _| undisturbed(c, shares::watches)),
        ("bodies: stalled requests starve nobody", |c, _| undisturbed(c, shares::stalled_bodies)),
    ]
}
