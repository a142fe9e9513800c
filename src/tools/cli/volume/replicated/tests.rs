use super::orphans::{self, Orphan};
use super::recover::{self, RecoverOptions};
use super::redundancy::Disruption::{Removal, Restart};
use super::*;
use raftsman_api::replicated::{
    CopyId, DRIVER, HealthState, Member, Outcome, Placement, RECORD_ANNOTATION, RECOVERY_ANNOTATION,
    REPORTS_ANNOTATION, RecoveryRequest, STORAGE_ANNOTATION,
};
use raftsman_client::connect::fake::{FakeCluster, FakeResponse};
use serde_json::json;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

const NODES: [&str; 3] = ["n1", "n2", "n3"];

/// A volume with voters on [`NODES`].
fn volume(healthy: &[&str]) -> Volume {
    let mut volume = Volume { name: "pvc-1".to_owned(), claim: Some("shop/db".to_owned()), ..Volume::default() };
    let mut group = Group::default();

    for (member, node) in (1..).zip(NODES) {
        let placement = Placement { is_healthy: healthy.contains(&node), ..Placement::default() };
        let report = CopyReport { state: CopyState::Running(CopyId { lineage: 7, member }), ..CopyReport::default() };

        volume.record.nodes.insert(node.to_owned(), placement);
        volume.reports.insert(node.to_owned(), report);
        group.members.push(Member { id: member, node: node.to_owned(), is_voter: true, ..Member::default() });
    }

    volume.record.lineage = Some(7);
    volume.record.group = Some(group);
    volume
}

fn object(volume: &Volume) -> Value {
    let reports = serde_json::to_string(&volume.reports).unwrap();
    let annotations = json!({ RECORD_ANNOTATION: volume.record.annotation(), REPORTS_ANNOTATION: reports });

    json!({
        "metadata": { "name": volume.name, "uid": "u", "annotations": annotations },
        "spec": { "csi": { "driver": DRIVER, "volumeHandle": volume.name } },
    })
}

fn nodes(ready: &[&str]) -> Vec<Value> {
    let node = |name: &str| {
        let condition = json!({ "type": "Ready", "status": if ready.contains(&name) { "True" } else { "Unknown" } });
        json!({ "metadata": { "name": name }, "status": { "conditions": [condition] } })
    };
    NODES.map(node).to_vec()
}

#[test]
fn no_operation_takes_a_second_copy_down() {
    let cases: [(&[&str], &str, bool, bool); 6] = [
        (&NODES, "n1", true, true),
        (&["n1", "n2"], "n1", false, false),
        (&["n1", "n2"], "n3", true, true),
        (&["n1"], "n2", true, false),
        (&["n1"], "n1", false, false),
        (&[], "n4", true, true),
    ];

    for (healthy, node, may_restart, may_remove) in cases {
        let volumes = [volume(&NODES), volume(healthy)];
        let allowed = [Restart, Removal].map(|disruption| disruption.check_volumes(&volumes, node).is_ok());
        assert_eq!(allowed, [may_restart, may_remove], "{node} with {healthy:?}");
    }
}

#[test]
fn a_node_stays_until_its_copies_have_reported_after_a_restore() {
    let mut restored = volume(&[]);
    restored.record.group = None;

    let error = Removal.check_volumes(&[restored], "n1").unwrap_err().to_string();
    assert!(error.starts_with("the volume of claim shop/db needs its copy on n1, because no other copy"), "{error}");
}

#[test]
fn a_volume_that_waits_for_its_deletion_keeps_no_node() {
    for (policy, is_allowed) in [("Delete", true), ("Retain", false)] {
        let mut released = object(&volume(&["n1"]));
        released["status"]["phase"] = "Released".into();
        released["spec"]["persistentVolumeReclaimPolicy"] = policy.into();

        assert_eq!(Removal.check_volumes(&[Volume::parse(&released).unwrap()], "n2").is_ok(), is_allowed);
    }
}

#[test]
fn a_rebuild_shows_its_progress_only_while_its_report_is_current() {
    let mut volume = volume(&["n1", "n2"]);
    volume.record.health.state = HealthState::Degraded;
    volume.reports.get_mut("n3").unwrap().rebuilt_percent = Some(40);

    let status = volume.status(None);
    assert_eq!([status.healthy_copies(), status.summary()], ["2/3", "Degraded, rebuilding on n3: 40%"]);

    volume.record.nodes.get_mut("n3").unwrap().lost_since = Some(100);
    let text = describe::render(&object(&volume), &volume, &volume.status(None), 130);
    assert!(text.contains("n3     Lost (for 30s)") && !text.contains("40%"), "{text}");

    volume.record.cluster_epoch = 1;
    assert!(Volume::parse(&object(&volume)).unwrap().reports.is_empty());
}

#[test]
fn the_survivor_is_never_guessed() {
    let choose = |ready: &[&str], wanted| recover::choose_survivor(&volume(&[]), &nodes(ready), wanted).ok();

    assert_eq!(choose(&["n2"], None).as_deref(), Some("n2"));
    assert_eq!(choose(&["n2", "n3"], Some("n3")).as_deref(), Some("n3"));
    assert_eq!([choose(&[], None), choose(&["n2", "n3"], None), choose(&["n2"], Some("n1"))], [None, None, None]);
}

/// Runs `recover --yes` against a node that gives these results, and returns the requests that the command wrote.
async fn run_recovery(
    plan: Result<&'static str, &'static str>,
    recovery: Result<(), &'static str>,
) -> (anyhow::Result<()>, Vec<Option<RecoveryRequest>>) {
    let request_in = |body: &Value| {
        meta::annotation(body, RECOVERY_ANNOTATION).map(|text| serde_json::from_str::<RecoveryRequest>(text).unwrap())
    };
    let bodies: Arc<OnceLock<Arc<Mutex<Vec<Value>>>>> = Arc::default();
    let written = Arc::clone(&bodies);

    let respond = move |line: &str| {
        if line.contains("/nodes") {
            return FakeResponse::Json(200, json!({ "items": nodes(&["n1"]) }).to_string());
        }

        let mut volume = volume(&[]);
        if let Some(request) = written.get().unwrap().lock().unwrap().last().and_then(request_in) {
            let result = if request.accepted_plan.is_some() { recovery.map(|()| "") } else { plan };
            if request.accepted_plan.is_some() && recovery.is_ok() {
                volume.record.lineage = Some(8);
            }

            let result = result.map(str::to_owned).map_err(str::to_owned);
            volume.reports.get_mut("n1").unwrap().outcome = Some(Outcome { operation: request.operation(), result });
        }
        FakeResponse::Json(200, object(&volume).to_string())
    };

    let fake = FakeCluster::new();
    let server = fake.server(respond).await;
    bodies.set(Arc::clone(&server.bodies)).unwrap();

    let options = RecoverOptions {
        volume: "pv/pvc-1".parse().unwrap(),
        node: None,
        yes: true,
        timeout: Duration::from_secs(60),
        cluster: fake.target(&[server.address]).into(),
    };
    let result = recover::run(&options).await;

    let requests = server.bodies.lock().unwrap().iter().map(request_in).collect();
    (result, requests)
}

#[tokio::test]
async fn a_recovery_orders_the_plan_that_it_showed() {
    let (result, requests) = run_recovery(Ok("the plan"), Ok(())).await;
    result.unwrap();

    let plans: Vec<_> = requests.iter().map(|request| Some(request.as_ref()?.accepted_plan.as_deref())).collect();
    assert_eq!(plans, [Some(None), None, Some(Some("the plan"))]);
}

#[tokio::test]
async fn a_refused_recovery_leaves_no_request() {
    for (plan, recovery) in [(Err("no need"), Ok(())), (Ok("the plan"), Err("no need"))] {
        let (result, requests) = run_recovery(plan, recovery).await;

        assert!(format!("{:#}", result.unwrap_err()).ends_with("n1 refuses to recover: no need"));
        assert_eq!(requests.last(), Some(&None));
    }
}

#[test]
fn one_of_several_histories_is_adopted_only_by_its_number() {
    let node = |name: &str, lineage: u64, size: u64| {
        let storage = json!({ "orphans": { "pvc-1": { "lineage": lineage, "size": size } } });
        json!({ "metadata": { "name": name, "annotations": { STORAGE_ANNOTATION: storage.to_string() } } })
    };
    let found = orphans::reported_by(&[node("n1", 7, 32), node("n2", 7, 64), node("n3", 8, 32)]);
    let choose = |name, lineage| adopt::choose(found.clone(), name, lineage);

    assert!(choose("pvc-1", None).unwrap_err().to_string().ends_with("--lineage: 7 on n1, n2; 8 on n3"));
    assert!(choose("pvc-1", Some(9)).is_err() && choose("pvc-2", None).is_err());
    assert_eq!(choose("pvc-1", Some(7)).unwrap().size, 64);
}

#[test]
fn an_adopted_volume_is_retained_and_never_created_or_formatted() {
    let orphan = Orphan { name: "pvc-1".to_owned(), lineage: Some(7), size: 64 << 20, nodes: Vec::new() };
    let claim = adopt::new_claim("db", &orphan);

    let object = adopt::new_volume(&orphan, Some(7), &claim).unwrap();
    let record = Volume::parse(&object).unwrap().record;
    assert_eq!(object.text("spec.persistentVolumeReclaimPolicy"), "Retain");
    assert_eq!((record.lineage, record.is_new, record.is_unformatted), (Some(7), false, false));

    let mismatches = [
        ("volumeName", json!("pvc-2")),
        ("accessModes", json!(["ReadWriteMany"])),
        ("resources", json!({ "requests": { "storage": "65Mi" } })),
    ];
    for (field, value) in mismatches {
        let mut claim = claim.clone();
        claim["spec"][field] = value;
        assert!(adopt::new_volume(&orphan, Some(7), &claim).is_err(), "{field}");
    }
}
