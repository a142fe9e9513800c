use super::{Hub, MEMBERS};
use crate::membership::{profile_key, registration};
use crate::model::member_namespace;
use crate::placement::pinned_templates;

fn can_be_removed(hub: &Hub, member: &str) -> bool {
    pinned_templates(&hub.cluster.view(), member).is_empty()
}

#[test]
fn member_can_be_removed_once_its_stateful_replicas_have_stopped() {
    let mut hub = Hub::divided("StatefulSet");
    assert_eq!(pinned_templates(&hub.cluster.view(), "a"), std::slice::from_ref(&hub.workload));
    hub.order_move("a=b");
    assert!(!can_be_removed(&hub, "a"));
    hub.report_ready(&MEMBERS);
    assert!(can_be_removed(&hub, "a") && !can_be_removed(&hub, "b"));
}

#[test]
fn silent_member_can_be_removed_after_the_move() {
    let mut hub = Hub::divided("StatefulSet");
    hub.set_health("a", false);
    assert!(!can_be_removed(&hub, "a"));
    hub.order_move("a=b");
    assert!(can_be_removed(&hub, "a"));
}

#[test]
fn stateless_duplicated_and_unmanaged_copies_do_not_prevent_a_removal() {
    assert!(can_be_removed(&Hub::divided("Deployment"), "a"));
    assert!(can_be_removed(&Hub::new("StatefulSet", serde_json::json!({})), "a"));
    let mut hub = Hub::divided("StatefulSet");
    hub.cluster.remove(&hub.policy);
    assert!(can_be_removed(&hub, "a"));
}

#[test]
fn deleting_a_profile_moves_only_stateless_replicas() {
    for (kind, share) in [("StatefulSet", 2), ("Deployment", 3)] {
        let mut hub = Hub::divided(kind);
        let namespace = hub.cluster.put(registration::namespace(&member_namespace("a"))).key.clone();
        hub.cluster.remove(&profile_key("a"));
        hub.wait(600);
        assert_eq!(hub.replicas(), [Some(2), Some(share), Some(share)], "{kind}");
        hub.cluster.remove(&namespace);
        hub.wait(0);
        assert_eq!(hub.replicas()[1..], [Some(3), Some(3)], "{kind}");
    }
}
