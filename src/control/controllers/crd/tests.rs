use super::*;
use crate::fixtures::{assert_settled, follow_changes};
use proptest::prelude::*;
use raftsman_reconciler::Failure;
use raftsman_reconciler::testing::Cluster;
use std::sync::Arc;

fn crd(plural: &str, kind: &str) -> Value {
    json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": { "name": format!("{plural}.example.com") },
        "spec": {
            "group": "example.com", "scope": "Namespaced",
            "names": { "plural": plural, "singular": kind.to_lowercase(), "kind": kind, "listKind": format!("{kind}List") },
            "versions": [{ "name": "v1", "served": true, "storage": true }],
        },
    })
}

#[test]
fn crd_neither_gets_nor_empties_an_internal_table() {
    let mut cluster = Cluster::default();
    let mut reserved = crd("revocations", "Revocation");
    reserved["metadata"]["name"] = "revocations.raftsman.io".into();
    reserved["spec"]["group"] = "raftsman.io".into();
    let key = cluster.put(reserved).key.clone();
    cluster.settle(&[&CrdController::default()]);
    assert!(!meta::condition_is_true(&cluster.json(&key), "Established"));

    // An earlier release has established it.
    let record = json!({ "apiVersion": "raftsman.io/v1", "kind": "Revocation", "metadata": { "name": "node.n1" } });
    let record = cluster.put(record).key.clone();
    assert_eq!(record.resource.as_str(), "raftsman.io/revocations");
    cluster.edit(&key, |crd| {
        crd["status"]["conditions"] = json!([{ "type": "Established", "status": "True" }]);
        crd["metadata"]["finalizers"] = json!(["customresourcecleanup.apiextensions.k8s.io"]);
        crd["metadata"]["deletionTimestamp"] = "2020-01-01T00:00:00Z".into();
    });
    cluster.settle(&[&CrdController::default()]);
    assert!(cluster.view().get(&key).is_none() && cluster.view().get(&record).is_some());
}

#[test]
fn conflicting_crd_waits_until_names_are_free() {
    let mut cluster = Cluster::default();
    let first = cluster.put(crd("slas", "Sla")).key.clone();
    cluster.settle(&[&CrdController::default()]);
    assert!(meta::condition_is_true(&cluster.json(&first), "Established"));

    let second = cluster.put(crd("others", "Sla")).key.clone();
    cluster.settle(&[&CrdController::default()]);
    let waiting = cluster.json(&second);
    assert!(!meta::condition_is_true(&waiting, "Established"));
    let reason = meta::condition(&waiting, "NamesAccepted").map(|condition| condition.text("reason").to_owned());
    assert_eq!(reason.as_deref(), Some("SingularConflict"));

    cluster.remove(&first);
    cluster.settle(&[&CrdController::default()]);
    assert!(meta::condition_is_true(&cluster.json(&second), "Established"));
}

#[test]
fn a_deletion_plans_no_established_crd() {
    let mut cluster = Cluster::default();
    let controller = CrdController::default();
    let keys: Vec<_> =
        (0..20).map(|number| cluster.put(crd(&format!("k{number}s"), &format!("K{number}"))).key.clone()).collect();
    follow_changes(&mut cluster, &controller, 0);

    let revision = cluster.view().revision();
    cluster.remove(&keys[0]);
    assert_eq!(follow_changes(&mut cluster, &controller, revision), 2, "its own key and its group's");
}

#[test]
fn a_freed_name_goes_to_one_of_those_that_wait() {
    let mut cluster = Cluster::default();
    let controller = CrdController::default();
    let holder = cluster.put(crd("slas", "Sla")).key.clone();
    follow_changes(&mut cluster, &controller, 0);
    let waiting = ["others", "thirds"].map(|plural| cluster.put(crd(plural, "Sla")).key.clone());
    follow_changes(&mut cluster, &controller, 0);

    cluster.remove(&holder);
    let plan = cluster.step(&controller, &Key::new(&RESOURCE, "", ".example.com"));
    assert_eq!(plan.actions().count(), 1);
    assert_eq!(waiting.map(|key| meta::condition_is_true(&cluster.json(&key), "Established")), [true, false]);
}

/// Plans all keys from one View before anything is written, as the worker does with keys that are ready together.
fn plan_all_then_write(cluster: &mut Cluster, controller: &CrdController) -> usize {
    let view = cluster.view();
    let now = cluster.now();
    let plans: Vec<Plan> = controller.all_keys(&view).iter().map(|key| controller.plan(&view, key, &now)).collect();

    plans.iter().flat_map(Plan::actions).filter(|action| cluster.execute(action).is_ok()).count()
}

/// A name that two CRDs of one group have both been given.
fn duplicate_name(cluster: &Cluster) -> Option<String> {
    let mut seen = BTreeSet::new();
    cluster.view().list(&RESOURCE, None).find_map(|object| {
        let crd = cluster.json(&object.key);
        let names = crd.at("status.acceptedNames");
        let short = names.list("shortNames").iter().filter_map(Value::as_str);
        let all = ["plural", "singular", "kind", "listKind"].map(|field| names.text(field)).into_iter().chain(short);
        let own: BTreeSet<&str> = all.filter(|name| !name.is_empty()).collect();

        own.into_iter().map(|name| format!("{name}.{}", crd.text("spec.group"))).find(|name| !seen.insert(name.clone()))
    })
}

#[test]
fn crds_that_are_created_together_share_no_name() {
    for (kind, short, reason) in [
        ("Sla", "other", "SingularConflict"),
        ("Other", "short", "ShortNamesConflict"),
        ("Other", "slas", "ShortNamesConflict"),
        ("Slas", "other", "SingularConflict"),
        ("SlaList", "other", "KindConflict"),
    ] {
        let mut cluster = Cluster::default();
        let controller = CrdController::default();
        let [first, second, unrelated] = [("slas", "Sla", "short"), ("others", kind, short), ("thirds", "Third", "th")]
            .map(|(plural, kind, short)| {
                let mut crd = crd(plural, kind);
                crd["spec"]["names"]["shortNames"] = json!([short]);
                cluster.put(crd).key.clone()
            });

        plan_all_then_write(&mut cluster, &controller);
        assert_eq!(duplicate_name(&cluster), None);
        let is_established = |key: &Key| meta::condition_is_true(&cluster.json(key), "Established");
        assert_eq!([&first, &second, &unrelated].map(is_established), [true, false, true], "{kind} {short}");

        plan_all_then_write(&mut cluster, &controller);
        assert_eq!(duplicate_name(&cluster), None);
        assert_eq!(meta::condition(&cluster.json(&second), "NamesAccepted").unwrap().text("reason"), reason);
    }
}

#[test]
fn a_write_that_is_applied_after_its_timeout_duplicates_no_name() {
    let mut cluster = Cluster::default();
    let controller = CrdController::default();
    let group = group_key(&cluster.put(crd("slas", "Sla")).key).unwrap();
    let timed_out = controller.plan(&cluster.view(), &group, &cluster.now());

    cluster.put(crd("others", "Sla"));
    let retry = controller.plan(&cluster.view(), &group, &cluster.now());
    timed_out.actions().chain(retry.actions()).for_each(|action| drop(cluster.execute(action)));

    assert_eq!(duplicate_name(&cluster), None);
}

#[test]
fn a_crd_whose_status_is_always_rejected_holds_no_name() {
    let mut cluster = Cluster::default();
    let controller = CrdController::default();
    let [first, second, competitor] =
        ["slas", "others", "thirds"].map(|plural| cluster.put(crd(plural, "Sla")).key.clone());
    let group = group_key(&first).unwrap();

    let mut failure = None;
    for _ in 0..50 {
        let now = Now { failure: failure.take(), ..cluster.now() };
        let plan = controller.plan(&cluster.view(), &group, &now);

        for action in plan.actions() {
            if [&first, &second].contains(&action.key()) {
                failure = Some(Arc::new(Failure { verb: "patch", message: "denied by a policy".to_owned() }));
            } else {
                cluster.execute(action).unwrap();
            }
        }
    }

    assert!(meta::condition_is_true(&cluster.json(&competitor), "Established"));
}

#[test]
fn a_removed_short_name_becomes_free() {
    let mut cluster = Cluster::default();
    let [holder, waiting] = [("slas", "Sla"), ("others", "Other")].map(|(plural, kind)| {
        let mut crd = crd(plural, kind);
        crd["spec"]["names"]["shortNames"] = json!(["s"]);
        cluster.put(crd).key.clone()
    });
    let controller = CrdController::default();
    follow_changes(&mut cluster, &controller, 0);

    let revision = cluster.view().revision();
    cluster.edit(&holder, |crd| set(crd, "spec.names.shortNames", Value::Null));
    follow_changes(&mut cluster, &controller, revision);

    assert!(!cluster.json(&holder).has("status.acceptedNames.shortNames"));
    assert!(meta::condition_is_true(&cluster.json(&waiting), "Established"));
}

#[test]
fn a_stored_duplicate_is_reported() {
    let mut cluster = Cluster::default();
    let first = cluster.put(crd("slas", "Sla")).key.clone();
    cluster.settle(&[&CrdController::default()]);

    let mut duplicate = crd("others", "Sla");
    duplicate["status"] = cluster.json(&first)["status"].clone();
    duplicate["status"]["acceptedNames"]["plural"] = "others".into();
    let second = cluster.put(duplicate).key.clone();
    cluster.settle(&[&CrdController::default()]);

    assert!(!meta::condition_is_true(&cluster.json(&second), "NamesAccepted"));
}

/// Whether another CRD of the group has accepted one of the names that `crd` wants.
fn has_conflict(crd: &Value, all: &[Value]) -> bool {
    let mut others = all.iter().filter(|other| *other != crd && other.at("spec.group") == crd.at("spec.group"));

    others.any(|other| {
        let is_same = |field: &&str| other.at("status.acceptedNames").at(field) == crd.at("spec.names").at(field);
        ["singular", "kind", "listKind", "shortNames"].iter().any(is_same)
    })
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]
    #[test]
    fn following_changes_leaves_nothing_to_a_resync(steps in prop::collection::vec((0..4_usize, 0..6_usize, 0..4_usize, 0..4_usize), 1..25)) {
        let mut cluster = Cluster::default();
        let controller = CrdController::default();

        for (operation, number, kind, short) in steps {
            let group = ["example.com", "sub.example.com"][number % 2];
            let key = Key::new(&RESOURCE, "", &format!("p{number}s.{group}"));
            let mut wanted = crd(&format!("p{number}s"), &format!("K{kind}"));
            wanted["metadata"]["name"] = key.name().into();
            wanted["spec"]["group"] = group.into();
            wanted["spec"]["names"]["shortNames"] = json!([format!("s{short}")]);

            let revision = cluster.view().revision();
            match (operation, cluster.view().get(&key)) {
                (0, _) => cluster.remove(&key),
                (_, Some(_)) => cluster.edit(&key, |crd| crd["spec"] = wanted["spec"].clone()),
                (_, None) => {
                    cluster.put(wanted);
                }
            }
            follow_changes(&mut cluster, &controller, revision);
            assert_settled::<CrdController>(&mut cluster);

            let all: Vec<_> = cluster.view().list(&RESOURCE, None).map(|object| cluster.json(&object.key)).collect();
            for crd in &all {
                prop_assert_eq!(meta::condition_is_true(crd, "NamesAccepted"), !has_conflict(crd, &all), "{}", crd);
            }
        }
    }

    #[test]
    fn concurrent_plans_never_duplicate_a_name(steps in prop::collection::vec((0..6_usize, 0..5_usize, 0..3_usize, 0..4_usize), 1..40)) {
        let mut cluster = Cluster::default();
        let controller = CrdController::default();

        for (operation, number, kind, short) in steps {
            let mut wanted = crd(&format!("p{number}s"), &format!("K{kind}"));
            let short = ["p0s", "k1", "a", "b"][short];
            wanted["spec"]["names"]["shortNames"] = json!([short]);
            let key = Key::new(&RESOURCE, "", meta::name(&wanted));

            match (operation, cluster.view().get(&key)) {
                (0, _) => cluster.remove(&key),
                (1 | 2, _) => {
                    plan_all_then_write(&mut cluster, &controller);
                }
                (_, Some(_)) => cluster.edit(&key, |crd| crd["spec"] = wanted["spec"].clone()),
                (_, None) => {
                    cluster.put(wanted);
                }
            }
            prop_assert_eq!(duplicate_name(&cluster), None);
        }

        prop_assert!((0..50).any(|_| plan_all_then_write(&mut cluster, &controller) == 0), "it does not converge");
        prop_assert_eq!(duplicate_name(&cluster), None);
    }
}
