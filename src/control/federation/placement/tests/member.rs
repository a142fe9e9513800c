use super::*;

/// A member that has the Work for the Deployment `shop/web`.
fn member() -> (Cluster, Key) {
    let hub = Hub::divided("Deployment");
    let mut work = hub.work("a", &hub.workload).unwrap();
    set(&mut work, "metadata.namespace", NAMESPACE);
    set(&mut work, "status", Value::Null);
    let mut member = Cluster::default();
    let key = member.put(work).key.clone();
    (member, key)
}

#[test]
fn member_applies_reports_and_deletes_only_when_withdrawn() {
    let (mut member, work) = member();
    let deployment = apply(&mut member, &work);
    assert_eq!(deployment, Key::new(&DEPLOYMENTS, "shop", "web"));
    member.edit(&deployment, |live| live["status"] = json!({"replicas": 2, "updatedReplicas": 2, "readyReplicas": 2}));
    assert_eq!(request(&mut member, &work), None);
    assert!(Work::parse(member.view().get(&work).unwrap()).unwrap().is_ready());

    let mut withdrawn = member.json(&work);
    member.remove(&work);
    assert!(member.step(&WorkController, &work).is_empty());
    set(&mut withdrawn, "spec.withdrawn", true);
    member.put(withdrawn);
    assert_eq!(request(&mut member, &work).unwrap().operation, Operation::Delete);
    member.remove(&deployment);
    assert_eq!(request(&mut member, &work), None);
    assert_eq!(member.json(&work).text("status.state"), "Removed");
}

/// Copies the spec of the hub's Work for `a`, as the mirror does.
fn mirror(hub: &Hub, member: &mut Cluster, work: &Key) {
    member.edit(work, |work| work["spec"] = hub.work("a", &hub.workload).unwrap()["spec"].clone());
}

fn applied_replicas(member: &mut Cluster, work: &Key) -> Option<i64> {
    let deployment = apply(member, work);
    member.json(&deployment).int("spec.replicas")
}

#[test]
fn restored_hub_changes_no_copy_until_the_template_changes() {
    let (mut member, work) = member();
    let mut hub = Hub::divided("Deployment");
    let mut restored = Hub::divided("Deployment");
    hub.wait(10);
    hub.edit(&hub.workload.clone(), "spec.replicas", json!(9));
    mirror(&hub, &mut member, &work);
    assert_eq!(applied_replicas(&mut member, &work), Some(3));

    for withdrawn in [false, true] {
        mirror(&restored, &mut member, &work);
        member.edit(&work, |work| set(work, "spec.withdrawn", withdrawn));
        assert_eq!(request(&mut member, &work), None);
        assert!(member.json(&work).text("status.message").contains("as after a restore"));
    }
    restored.wait(20);
    restored.edit(&restored.workload.clone(), "spec.replicas", json!(3));
    mirror(&restored, &mut member, &work);
    assert_eq!(applied_replicas(&mut member, &work), Some(1));
}

#[test]
fn rebuilt_hub_stops_no_replicas_until_the_template_changes() {
    let (mut member, work) = member();
    assert_eq!(applied_replicas(&mut member, &work), Some(2));
    let mut rebuilt = Hub::divided("Deployment");
    rebuilt.cluster.remove(&work_key("a", &work_name(&rebuilt.workload)));
    rebuilt.set_health("a", true);
    rebuilt.wait(1);
    mirror(&rebuilt, &mut member, &work);
    assert_eq!((rebuilt.replicas()[0], request(&mut member, &work)), (Some(0), None));
    let status = member.json(&work)["status"].clone();
    assert!(status.text("message").contains("no record of this copy"));

    rebuilt.edit(&work_key("a", &work_name(&rebuilt.workload)), "status", status);
    rebuilt.edit(&rebuilt.workload.clone(), "metadata.labels", json!({"confirmed": "yes"}));
    mirror(&rebuilt, &mut member, &work);
    assert_eq!(applied_replicas(&mut member, &work), Some(0));
}

#[test]
fn before_its_first_report_a_work_scales_down_only_the_copy_that_it_wrote() {
    for is_rebuilt in [false, true] {
        let (mut member, work) = member();
        let mut hub = Hub::new("Deployment", json!({"strategy": "Duplicate"}));
        mirror(&hub, &mut member, &work);
        assert_eq!(applied_replicas(&mut member, &work), Some(6));

        if is_rebuilt {
            hub.cluster.remove(&work_key("a", &work_name(&hub.workload)));
        }
        hub.wait(1);
        for replicas in [5, 4] {
            hub.edit(&hub.workload.clone(), "spec.replicas", json!(replicas));
        }
        mirror(&hub, &mut member, &work);

        if is_rebuilt {
            assert_eq!(request(&mut member, &work), None);
        } else {
            assert_eq!(applied_replicas(&mut member, &work), Some(4));
        }
    }
}

#[test]
fn update_keeps_the_replicas_that_an_autoscaler_set() {
    let (mut member, work) = member();
    let deployment = apply(&mut member, &work);
    member.edit(&deployment, |live| set(live, "spec.replicas", 7));

    let fields = json!({"spec": {"scaleTargetRef": {"kind": "Deployment", "name": "web"}}});
    let mut autoscaler = object("autoscaling/v2", "HorizontalPodAutoscaler", "web", fields);
    set(&mut autoscaler, "metadata.namespace", "shop");
    member.put(autoscaler);

    let mut hub = Hub::divided("Deployment");
    for (total, expected) in [(9, 7), (0, 0)] {
        hub.edit(&hub.workload.clone(), "spec.replicas", json!(total));
        mirror(&hub, &mut member, &work);
        assert_eq!(applied_replicas(&mut member, &work), Some(expected));
    }
}

#[test]
fn member_neither_overwrites_nor_deletes_a_foreign_object() {
    let (mut member, work) = member();
    member
        .put(json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"namespace": "shop", "name": "web"}}));
    assert_eq!(request(&mut member, &work), None);
    assert!(member.json(&work).text("status.message").contains("belongs to someone else"));
    member.edit(&work, |work| set(work, "spec.withdrawn", true));
    assert_eq!(request(&mut member, &work), None);
}

#[test]
fn member_refuses_a_manifest_for_another_namespace() {
    let (mut member, work) = member();
    member.edit(&work, |work| set(work, "spec.manifest.metadata.namespace", "kube-system"));
    assert_eq!(request(&mut member, &work), None);
    assert_eq!(member.json(&work).text("status.state"), "Failed");
}

#[test]
fn member_reports_a_rejected_write_and_retries() {
    let (mut member, work) = member();
    let failure = Some(Arc::new(Failure { verb: "query", message: "forbidden".to_owned() }));
    let now = Now { failure, ..member.now() };
    let plan = WorkController.plan(&member.view(), &work, &now);
    let actions: Vec<&Action> = plan.actions().collect();
    let [Action::Query { .. }, Action::Patch { patch, .. }] = actions[..] else { panic!("{plan}") };
    assert_eq!((patch.text("status.state"), patch.text("status.message")), ("Failed", "forbidden"));
}
