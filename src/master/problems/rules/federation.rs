//! The members of a federation, as its hub sees them. This cluster works without them, so they get notices.

use super::{Finding, explained_by, parse, reference};
use raftsman_api::problems::{Problem, Scope};
use raftsman_apimachinery::value::At as _;
use raftsman_state::Object;

pub fn member(object: &Object) -> Vec<Finding> {
    // Tenants can create profiles too, but not in this namespace.
    if object.key.namespace() != "raftsman-federation" {
        return Vec::new();
    }

    let profile = parse(object);
    let failed = profile.list("status.conditions").iter().find(|condition| condition.text("status") == "False");

    let notice = failed.map(|condition| {
        let subject = reference(object, "ClusterProfile");
        let problem = Problem::new("FederationMemberUnhealthy", Scope::Cluster, subject, "the member is unhealthy");
        Finding::new(explained_by(problem, condition).notice().next("raftsman federation status"))
    });
    notice.into_iter().collect()
}
