use super::findings::Inventory;
use raftsman_api::tenant::LABEL;
use serde_json::json;

fn confined() -> Inventory {
    let hard = json!({
        "pods": "5", "requests.cpu": "1500m", "limits.memory": "1Gi", "limits.ephemeral-storage": "1Gi",
        "requests.storage": "1Gi", "services": "5", "services.nodeports": "0", "services.loadbalancers": "0",
    });

    Inventory {
        namespace: json!({ "metadata": { "name": "a", "labels": { LABEL: "true" } } }),
        quotas: vec![json!({ "spec": { "hard": hard } })],
        limit_ranges: vec![json!({ "spec": { "limits": [{ "min": { "memory": "4Mi" } }] } })],
        nodes: vec![json!({ "status": { "allocatable": { "cpu": "1" } } }); 2],
        ..Inventory::default()
    }
}

fn gaps(inventory: &Inventory) -> String {
    inventory.sections().map(|section| section.gaps.concat()).concat()
}

#[test]
fn each_gap_is_reported() {
    assert_eq!(gaps(&confined()), "");

    let binding =
        json!({ "subjects": [{ "kind": "Group", "name": "system:serviceaccounts:a" }], "roleRef": { "name": "view" } });
    let slice = json!({ "endpoints": [{ "addresses": ["192.0.2.1"] }] });
    let class = json!({ "metadata": { "name": "local" }, "provisioner": raftsman_api::volumes::LOCAL_PATH });
    for (inventory, expected) in [
        (Inventory { storage_classes: vec![class], ..confined() }, "class local can fill"),
        (Inventory { namespace: json!({ "metadata": { "name": "a" } }), ..confined() }, "not a tenant"),
        (Inventory { quotas: Vec::new(), ..confined() }, "limits.memory is unlimited"),
        (Inventory { limit_ranges: Vec::new(), ..confined() }, "min.memory"),
        (Inventory { nodes: confined().nodes.split_off(1), ..confined() }, "requests.cpu can fill"),
        (Inventory { pods: vec![json!({ "spec": { "hostPID": true } })], ..confined() }, "hostPID"),
        (
            Inventory { services: vec![json!({ "spec": { "externalIPs": ["192.0.2.1"] } })], ..confined() },
            "externalIPs",
        ),
        (Inventory { endpoint_slices: vec![slice], ..confined() }, "EndpointSlices"),
        (Inventory { bindings: vec![binding], ..confined() }, "the role view"),
    ] {
        assert!(gaps(&inventory).contains(expected), "{expected}: {}", gaps(&inventory));
    }
}

#[test]
fn only_policies_that_admit_the_namespace_are_listed() {
    let policies = [("open", "namespaceSelector"), ("closed", "podSelector")].map(|(name, selector)| {
        json!({ "metadata": { "namespace": "b", "name": name }, "spec": { "ingress": [{ "from": [{ selector: {} }] }] } })
    });

    let shared = Inventory { policies: policies.into(), ..confined() }.shared().concat();
    assert!(shared.contains("b/open") && !shared.contains("b/closed"), "{shared}");
}

#[test]
fn a_wildcard_is_open_until_it_is_assigned() {
    for (assigned, is_open) in [("", true), ("x.b.com", true), ("a.com, *.b.com", false), ("*.com", false)] {
        let namespace = json!({ "metadata": { "name": "b", "annotations": { "raftsman.io/hosts": assigned } } });
        let ingress = json!({ "metadata": { "namespace": "b" }, "spec": { "rules": [{ "host": "*.b.com" }] } });
        let inventory = Inventory { namespaces: vec![namespace], ingresses: vec![ingress], ..confined() };

        assert_eq!(gaps(&inventory).contains("add *.b.com to the annotation"), is_open, "{assigned}");
    }
}
