//! The controllers that follow changes against a rebuild, and what one change costs them.

use super::{Hub, MEMBERS, object};
use crate::membership::{WORKS, ZONE_LABEL, profile_key};
use crate::model::{GROUP, VERSION};
use crate::placement::POLICIES;
use crate::placement::decision::DECISIONS;
use crate::placement::planner::PlacementController;
use crate::placement::summary::SummaryController;
use crate::placement::work::{work_key, work_name};
use proptest::prelude::*;
use raftsman_api::placement::TEMPLATE_LABEL;
use raftsman_apimachinery::time::format_seconds;
use raftsman_apimachinery::value::{At, set};
use raftsman_reconciler::Controller;
use raftsman_reconciler::objects::{AUTOSCALERS, CONFIG_MAPS, DEPLOYMENTS, NAMESPACES, keys};
use raftsman_reconciler::testing::Cluster;
use raftsman_state::{Key, Resource};
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// Asserts that the kept sums give each policy the plan of a controller that has none.
pub fn assert_matches_rebuild(cluster: &mut Cluster, summary: &SummaryController) {
    let view = cluster.view();
    let now = cluster.now();

    for key in keys(&view, &POLICIES) {
        assert_eq!(summary.plan(&view, &key, &now), SummaryController::default().plan(&view, &key, &now), "{key}");
    }
}

fn affected_since(cluster: &Cluster, controller: &dyn Controller, revision: u64) -> BTreeSet<Key> {
    let view = cluster.view();
    let watched = view.tables().filter(|(resource, _)| controller.watches(resource));
    let changes = watched.flat_map(|(_, table)| table.changes_after(revision).unwrap());

    changes.flat_map(|change| controller.affected_keys(change, &view)).collect()
}

/// Plans only the keys that changes affect, until there are none.
fn follow_changes(cluster: &mut Cluster, controllers: &[&dyn Controller], mut revision: u64) {
    for _ in 0..100 {
        let affected: Vec<_> = controllers.iter().map(|each| affected_since(cluster, *each, revision)).collect();
        if affected.iter().all(BTreeSet::is_empty) {
            return;
        }

        revision = cluster.view().revision();
        for (controller, keys) in controllers.iter().zip(affected) {
            keys.iter().for_each(|key| drop(cluster.step(*controller, key)));
        }
    }

    panic!("the controllers did not converge");
}

/// Asserts that a resync would write none of these keys.
fn assert_settled(cluster: &mut Cluster, controller: &dyn Controller, keys: &[Key]) {
    for key in keys {
        let plan = controller.plan(&cluster.view(), key, &cluster.now());
        assert!(plan.is_empty(), "{key}: {plan}");
    }
}

fn key(resource: &Resource, number: usize) -> Key {
    Key::new(resource, "templates", &format!("t{number}"))
}

fn put(cluster: &mut Cluster, key: &Key, (api_version, kind): (&str, &str), team: usize, fields: Value) {
    let mut new = object(api_version, kind, key.name(), fields);
    set(&mut new, "metadata.labels", json!({"team": team.to_string()}));

    if cluster.view().get(key).is_none() {
        cluster.put(new);
        return;
    }
    cluster.edit(key, |old| {
        for path in ["metadata.labels", "spec", "data"].into_iter().filter(|path| new.has(path)) {
            set(old, path, new.at(path).clone());
        }
    });
}

fn put_deployment(cluster: &mut Cluster, number: usize, team: usize, variant: usize) {
    let settings = json!({"configMapRef": {"name": format!("t{}", variant % 2)}});
    let container = json!({"name": "c", "image": format!("web:{}", variant / 2 % 2), "envFrom": [settings]});
    let spec = json!({"replicas": 3 + variant / 4 % 2, "template": {"spec": {"containers": [container]}}});

    put(cluster, &key(&DEPLOYMENTS, number), ("apps/v1", "Deployment"), team, json!({"spec": spec}));
}

fn put_config_map(cluster: &mut Cluster, number: usize, team: usize, variant: usize) {
    put(cluster, &key(&CONFIG_MAPS, number), ("v1", "ConfigMap"), team, json!({"data": {"v": variant.to_string()}}));
}

fn put_policy(cluster: &mut Cluster, number: usize, team: usize, variant: usize) {
    let has = |bit: usize| variant & (1 << bit) != 0;
    let selector = json!({"matchLabels": {"team": team.to_string()}});
    let select = |of: &Resource| json!({"group": of.group(), "resource": of.plural(), "selector": selector});

    let mut resources = vec![select(&DEPLOYMENTS), select(&AUTOSCALERS)];
    resources.extend(has(0).then(|| select(&CONFIG_MAPS)));

    let mut spec = json!({
        "resources": resources,
        "strategy": if has(1) { "Divide" } else { "Duplicate" },
        "dependencies": has(2),
        "clusters": {"names": if has(3) { &MEMBERS[..2] } else { &MEMBERS[..] }},
        "failoverSeconds": 3,
        "returnSeconds": 8,
        "unreadySeconds": 5,
    });
    if has(4) {
        spec["rollout"] = json!({"pauseSeconds": if has(5) { 4 } else { 0 }});
    }

    let kind = (&*format!("{GROUP}/{VERSION}"), "PlacementPolicy");
    put(cluster, &key(&POLICIES, number), kind, team, json!({"spec": spec}));
}

/// A member's report on its Work, if it has one.
fn report(cluster: &mut Cluster, member: &str, template: &Key, state: &str) {
    let key = work_key(member, &work_name(template));
    if cluster.view().get(&key).is_none() {
        return;
    }

    let time = format_seconds(cluster.time);
    cluster.edit(&key, |work| {
        let is_ready = state == "Ready";
        let replicas = work.int("spec.replicas").unwrap_or(0);
        let revision = work.text("spec.revision");

        let mut status = json!({
            "observedVersion": work.text("spec.version"),
            "state": if is_ready && work.flag("spec.withdrawn") { "Removed" } else { state },
            "message": state,
            "counts": {"replicas": replicas, "readyReplicas": if is_ready { replicas } else { 0 }},
            "revision": revision,
            "readyRevision": if is_ready { revision } else { work.text("status.readyRevision") },
        });
        status[if is_ready { "readyTime" } else { "unreadyTime" }] = time.into();
        work["status"] = status;
    });
}

/// Two teams with two workloads and two ConfigMaps each. Only the first has a policy.
fn hub_with_teams(variant: usize) -> Hub {
    let mut hub = Hub::divided("Deployment");
    hub.cluster.remove(&hub.policy);

    for number in 0..4 {
        put_deployment(&mut hub.cluster, number, number / 2, number);
        put_config_map(&mut hub.cluster, number, number / 2, 0);
    }
    put_policy(&mut hub.cluster, 0, 0, variant);
    hub.wait(1);

    report_all(&mut hub.cluster);
    hub.wait(10);
    hub
}

fn report_all(cluster: &mut Cluster) {
    for number in 0..4 {
        for member in MEMBERS {
            report(cluster, member, &key(&DEPLOYMENTS, number), "Ready");
            report(cluster, member, &key(&CONFIG_MAPS, number), "Ready");
        }
    }
}

/// Makes one change of any kind that a policy's status reads.
fn change(hub: &mut Hub, operation: usize, number: usize, variant: usize) {
    let cluster = &mut hub.cluster;
    let team = usize::from(variant % 7 == 6);
    let member = MEMBERS[variant % 3];
    let state = ["Ready", "Ready", "Progressing", "Failed"][variant / 3 % 4];

    match operation {
        0 | 1 => put_deployment(cluster, number, team, variant),
        2 | 3 => put_config_map(cluster, number, team, variant),
        4 => put_policy(cluster, number % 2, team, variant),
        5 => {
            let target = json!({"kind": "Deployment", "name": format!("t{}", variant % 2)});
            let spec = json!({"spec": {"scaleTargetRef": target, "minReplicas": 2, "maxReplicas": 5}});
            put(cluster, &key(&AUTOSCALERS, number), ("autoscaling/v2", "HorizontalPodAutoscaler"), team, spec);
        }
        6 => cluster.remove(&key([&*DEPLOYMENTS, &*CONFIG_MAPS, &*AUTOSCALERS, &*POLICIES][variant % 4], number)),
        7..=9 => report(cluster, member, &key(&DEPLOYMENTS, number), state),
        10..=12 => report(cluster, member, &key(&CONFIG_MAPS, number), state),
        13 => report_all(cluster),
        14 => hub.set_health(member, number > 0),
        15 => cluster.edit(&profile_key(member), |profile| match number {
            0 => set(profile, "metadata.labels", json!({ZONE_LABEL: variant.to_string()})),
            _ => set(profile, "status.version.kubernetes", variant.to_string()),
        }),
        _ => {
            let labels = if number > 0 { json!({TEMPLATE_LABEL: "shop"}) } else { json!({}) };
            cluster
                .edit(&Key::new(&NAMESPACES, "", "templates"), |namespace| set(namespace, "metadata.labels", labels));
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 48, max_shrink_iters: 50, ..ProptestConfig::default() })]

    /// The planner lags at random, and several changes may pass between two plans of a policy.
    #[test]
    fn kept_sums_match_a_rebuild(
        policy in 0..64_usize,
        steps in prop::collection::vec((0..21_usize, 0..3_usize, 0..64_usize, 0..6_usize), 10..50),
    ) {
        let mut hub = hub_with_teams(policy);

        for (operation, number, variant, pace) in steps {
            match operation {
                17 => hub.cluster.compact(&WORKS),
                18.. => hub.cluster.advance(1 + number as u64 * 2),
                _ => change(&mut hub, operation, number, variant),
            }

            if pace > 0 {
                assert_matches_rebuild(&mut hub.cluster, &hub.summary);
            }
            if pace > 2 {
                hub.wait(0);
            }
        }
    }

    #[test]
    fn following_changes_leaves_no_policy_to_a_resync(
        policy in 0..64_usize,
        steps in prop::collection::vec((0..17_usize, 0..3_usize, 0..64_usize), 10..40),
    ) {
        let mut hub = hub_with_teams(policy);
        let planner = PlacementController::default();

        for (operation, number, variant) in steps {
            let revision = hub.cluster.view().revision();
            change(&mut hub, operation, number, variant);
            follow_changes(&mut hub.cluster, &[&planner, &hub.summary], revision);

            let policies = keys(&hub.cluster.view(), &POLICIES);
            assert_settled(&mut hub.cluster, &SummaryController::default(), &policies);
        }
    }
}

#[test]
fn a_workloads_report_queues_only_the_objects_that_wait_for_it() {
    // A rollout without a pause, of the selected ConfigMaps too.
    let mut hub = hub_with_teams(0b01_0001);
    let planner = PlacementController::default();
    let workload = key(&DEPLOYMENTS, 1);
    let waiting = key(&CONFIG_MAPS, 0);

    report(&mut hub.cluster, "a", &workload, "Progressing");
    put_config_map(&mut hub.cluster, 0, 0, 1);
    hub.wait(0);
    report(&mut hub.cluster, "a", &waiting, "Ready");
    hub.wait(0);
    assert!(hub.work("b", &waiting).unwrap().flag("spec.outdated"));

    let revision = hub.cluster.view().revision();
    report(&mut hub.cluster, "a", &workload, "Ready");
    assert_eq!(affected_since(&hub.cluster, &planner, revision), [workload, waiting.clone()].into());

    follow_changes(&mut hub.cluster, &[&planner], revision);
    assert!(!hub.work("b", &waiting).unwrap().flag("spec.outdated"));
}

#[test]
fn one_change_decides_as_many_templates_in_a_larger_policy() {
    let decisions = |templates: usize| {
        let mut hub = hub_with_teams(0b01_0111);
        for number in 4..templates {
            put_deployment(&mut hub.cluster, number, 0, 1);
            put_config_map(&mut hub.cluster, number, 0, 0);
        }
        hub.wait(10);

        let planner = PlacementController::default();
        let revision = hub.cluster.view().revision();
        DECISIONS.set(0);

        report(&mut hub.cluster, "a", &key(&DEPLOYMENTS, 0), "Progressing");
        report(&mut hub.cluster, "a", &key(&CONFIG_MAPS, 0), "Failed");
        put_deployment(&mut hub.cluster, 0, 0, 4);
        follow_changes(&mut hub.cluster, &[&planner, &hub.summary], revision);

        DECISIONS.get()
    };

    assert_eq!(decisions(40), decisions(4));
}

#[test]
fn a_report_counts_although_its_change_was_compacted() {
    let mut hub = hub_with_teams(0);

    report(&mut hub.cluster, "a", &key(&DEPLOYMENTS, 0), "Failed");
    hub.cluster.compact(&WORKS);

    assert_matches_rebuild(&mut hub.cluster, &hub.summary);
}

#[test]
fn a_profile_affects_templates_only_through_what_placement_reads() {
    let mut hub = hub_with_teams(0);
    let planner = PlacementController::default();

    for (path, is_read) in [("status.version.kubernetes", false), ("metadata.labels.tier", true)] {
        let revision = hub.cluster.view().revision();
        hub.cluster.edit(&profile_key("a"), |profile| set(profile, path, "new"));

        for controller in [&planner as &dyn Controller, &hub.summary] {
            assert_eq!(!affected_since(&hub.cluster, controller, revision).is_empty(), is_read, "{path}");
        }

        DECISIONS.set(0);
        let now = hub.cluster.now();
        hub.summary.plan(&hub.cluster.view(), &key(&POLICIES, 0), &now);
        assert_eq!(DECISIONS.get() > 0, is_read, "{path}");
    }
}
