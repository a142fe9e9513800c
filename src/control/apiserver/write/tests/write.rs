use crate::write::fixture::{fixture, pod, service, target, value};
use crate::write::*;
use raftsman_apimachinery::value::{At, set};
use raftsman_resources::kind::Subresource;
use raftsman_state::Txn;
use raftsman_state::store::{Leadership, Store};
use serde_json::{Value, json};

#[tokio::test]
async fn create_defaults_admits_stamps_and_stores() {
    let f = fixture().await;

    let created = f.create("pods", pod("p")).await.unwrap();
    let read = value(&created);
    assert_eq!(read["metadata"]["resourceVersion"], created.revision.to_string());
    assert_eq!(read["metadata"]["namespace"], "default");
    assert_eq!(read["metadata"]["uid"], &*created.meta.uid);
    assert!(raftsman_apimachinery::time::parse(read.text("metadata.creationTimestamp")).is_some());
    assert_eq!(read["spec"]["restartPolicy"], "Always");
    assert_eq!(read["spec"]["serviceAccountName"], "default");
    assert_eq!(read["spec"]["priority"], 0);
    assert_eq!(read.list("spec.tolerations").len(), 2);
    assert_eq!(read["status"]["phase"], "Pending");
    assert_eq!(read["metadata"]["managedFields"][0]["manager"], "test");
    assert_eq!(**f.store.view().get(&target("pods", "p").key()).unwrap(), *created);

    assert_eq!(f.create("pods", pod("p")).await.unwrap_err().reason, "AlreadyExists");
    let mut invalid = pod("p");
    invalid["spec"]["restartPolicy"] = "Sometimes".into();
    assert_eq!(
        f.create("pods", invalid).await.unwrap_err().reason,
        "Invalid",
        "validation errors take precedence over AlreadyExists"
    );
}

#[tokio::test]
async fn create_rejects_only_a_version_that_is_a_number() {
    let f = fixture().await;
    let with_version = |version: &str| json!({ "metadata": { "name": "c", "resourceVersion": version } });

    assert_eq!(f.create("configmaps", with_version("7")).await.unwrap_err().code, 400);

    let created = f.create("configmaps", with_version("v1")).await.unwrap();
    assert_eq!(value(&created)["metadata"]["resourceVersion"], created.revision.to_string());
}

#[tokio::test]
async fn names_are_generated() {
    let f = fixture().await;
    let json = json!({ "metadata": { "generateName": "c-" } });
    let a = f.create("configmaps", json.clone()).await.unwrap();
    let b = f.create("configmaps", json).await.unwrap();
    assert!(a.key.name().starts_with("c-") && a.key.name().len() == 7);
    assert_ne!(a.key, b.key);
}

#[tokio::test]
async fn create_fails_in_a_missing_or_terminating_namespace() {
    let f = fixture().await;
    let nowhere = Target::named("", "v1", "pods", "nowhere", "").unwrap();
    let error = f.api.create(&f.caller, &nowhere, pod("p"), &WriteOptions::default()).await.unwrap_err();
    assert_eq!((error.code, error.message.as_str()), (404, "namespaces \"nowhere\" not found"));

    f.create("namespaces", json!({ "metadata": { "name": "x" } })).await.unwrap();
    let ns = target("namespaces", "x");
    let deleted = f.api.delete(&f.caller, &ns, &DeleteOptions::default()).await.unwrap();
    assert!(!deleted.removed);
    assert_eq!(value(&deleted.object)["status"]["phase"], "Terminating");
    let pods = Target::named("", "v1", "pods", "x", "").unwrap();
    let error = f.api.create(&f.caller, &pods, pod("p"), &WriteOptions::default()).await.unwrap_err();
    assert_eq!(error.code, 403);
    assert!(error.message.contains("because it is being terminated"), "{error}");

    // Removing the finalizer, as the namespace controller does, deletes the namespace in the same write.
    let finalize = ns.with_subresource(Subresource::Finalize);
    let emptied = |old: &Value| {
        let mut new = old.clone();
        set(&mut new, "spec.finalizers", Value::Array(Vec::new()));
        Some(new)
    };
    f.api.modify(&f.caller, &finalize, emptied).await.unwrap();
    assert!(f.store.view().get(&ns.key()).is_none());
    let immortal = f.api.delete(&f.caller, &target("namespaces", "default"), &DeleteOptions::default()).await;
    assert!(immortal.unwrap_err().message.contains("this namespace may not be deleted"));
}

#[tokio::test]
async fn update_checks_the_resource_version() {
    let f = fixture().await;
    let created = f.create("configmaps", json!({ "metadata": { "name": "c" }, "data": { "a": "1" } })).await.unwrap();
    let c = target("configmaps", "c");

    let mut json = value(&created);
    json["data"]["a"] = "2".into();
    let changed = f.api.update(&f.caller, &c, json.clone(), &WriteOptions::default()).await.unwrap();
    assert!(changed.revision > created.revision);

    json["data"]["a"] = "3".into();
    let error = f.api.update(&f.caller, &c, json.clone(), &WriteOptions::default()).await.unwrap_err();
    assert_eq!(
        error.message,
        "Operation cannot be fulfilled on configmaps \"c\": the object has been modified; please apply your changes to the latest version and try again"
    );

    // Without a resourceVersion the last writer wins. A no-op update does not create a revision.
    raftsman_apimachinery::value::remove(&mut json, "metadata.resourceVersion");
    let last = f.api.update(&f.caller, &c, json.clone(), &WriteOptions::default()).await.unwrap();
    let again = f.api.update(&f.caller, &c, json, &WriteOptions::default()).await.unwrap();
    assert_eq!(again.revision, last.revision);
    assert_eq!(f.store.view().revision(), last.revision);
}

#[tokio::test]
async fn modify_retries_on_conflict() {
    let f = fixture().await;
    f.create("configmaps", json!({ "metadata": { "name": "c" }, "data": { "n": "0" } })).await.unwrap();
    let c = target("configmaps", "c");
    let add = |old: &Value| {
        let mut new = old.clone();
        let count: u32 = old.text("data.n").parse().unwrap();
        set(&mut new, "data.n", (count + 1).to_string());
        Some(new)
    };

    let writers = (0..20).map(|_| {
        let api = f.api.clone();
        let caller = f.caller.clone();
        let c = c.clone();
        tokio::spawn(async move { api.modify(&caller, &c, add).await.map(|_| ()) })
    });
    for done in futures::future::join_all(writers).await {
        done.unwrap().unwrap();
    }
    assert_eq!(value(f.store.view().get(&c.key()).unwrap())["data"]["n"], "20");

    let revision = f.store.view().revision();
    f.api.modify(&f.caller, &c, |_| None).await.unwrap();
    assert_eq!(f.store.view().revision(), revision);
}

#[tokio::test]
async fn a_deposed_leader_writes_nothing() {
    let f = fixture().await;
    let leader_task = Caller::leader_task("system:kube-scheduler", "scheduler", 1);
    f.api.create(&leader_task, &target("pods", ""), pod("a"), &WriteOptions::default()).await.unwrap();
    f.store.set_leadership(Leadership { term: 2, leader: Some(1), leading: Some(2) });
    let error = f.api.create(&leader_task, &target("pods", ""), pod("b"), &WriteOptions::default()).await.unwrap_err();
    assert_eq!(error.code, 503);
    assert!(f.store.view().get(&target("pods", "b").key()).is_none());
}

#[tokio::test]
async fn status_and_spec_are_written_separately() {
    let f = fixture().await;
    f.create("pods", pod("p")).await.unwrap();
    let p = target("pods", "p");
    let both = |old: &Value| {
        let mut new = old.clone();
        set(&mut new, "status.phase", "Running");
        set(&mut new, "spec.activeDeadlineSeconds", 5);
        Some(new)
    };

    let after = value(&f.api.modify(&f.caller, &p.with_subresource(Subresource::Status), both).await.unwrap());
    assert_eq!((after.text("status.phase"), after.int("spec.activeDeadlineSeconds")), ("Running", None));
    assert_eq!(after.int("metadata.generation"), Some(1));

    let after = value(&f.api.modify(&f.caller, &p, both).await.unwrap());
    assert_eq!((after.text("status.phase"), after.int("spec.activeDeadlineSeconds")), ("Running", Some(5)));
    assert_eq!(after.int("metadata.generation"), Some(2));
}

#[tokio::test]
async fn only_bound_pods_are_deleted_gracefully() {
    let f = fixture().await;
    let p = target("pods", "p");
    f.create("pods", pod("p")).await.unwrap();
    assert!(f.api.delete(&f.caller, &p, &DeleteOptions::default()).await.unwrap().removed);

    let uid = f.create("pods", pod("p")).await.unwrap().meta.uid.clone();
    f.api.bind(&f.caller, "default", "p", &Binding::to("n1"), &WriteOptions::default()).await.unwrap();
    let twice = f.api.bind(&f.caller, "default", "p", &Binding::to("n2"), &WriteOptions::default()).await;
    assert!(twice.unwrap_err().message.contains("already assigned to node \"n1\""));

    let marked = f.api.delete(&f.caller, &p, &DeleteOptions::default()).await.unwrap();
    assert!(!marked.removed && marked.object.meta.deleting);
    assert_eq!(value(&marked.object).int("metadata.deletionGracePeriodSeconds"), Some(30));

    // A second delete without a grace period changes nothing; one with a shorter period shortens it.
    let again = f.api.delete(&f.caller, &p, &DeleteOptions::default()).await.unwrap();
    assert_eq!(again.object.revision, marked.object.revision);
    let shorter = DeleteOptions { grace: Some(5), ..DeleteOptions::default() };
    let shorter = f.api.delete(&f.caller, &p, &shorter).await.unwrap();
    assert_eq!(value(&shorter.object).int("metadata.deletionGracePeriodSeconds"), Some(5));

    let wrong_uid = f.api.delete(&f.caller, &p, &DeleteOptions::immediate("other")).await.unwrap_err();
    assert_eq!(wrong_uid.code, 409);
    assert!(f.api.delete(&f.caller, &p, &DeleteOptions::immediate(&uid)).await.unwrap().removed);
    assert!(f.store.view().get(&p.key()).is_none());
}

#[tokio::test]
async fn removing_the_last_finalizer_deletes_in_the_same_write() {
    let f = fixture().await;
    let json = json!({ "metadata": { "name": "c", "finalizers": ["example.com/a"] } });
    f.create("configmaps", json).await.unwrap();
    let c = target("configmaps", "c");

    let foreground = DeleteOptions { propagation: Some(Propagation::Foreground), ..DeleteOptions::default() };
    let marked = f.api.delete(&f.caller, &c, &foreground).await.unwrap();
    assert!(!marked.removed);
    assert_eq!(value(&marked.object)["metadata"]["finalizers"], json!(["example.com/a", "foregroundDeletion"]));

    let drop_first = |old: &Value| {
        let mut new = old.clone();
        let rest = old.list("metadata.finalizers")[1..].to_vec();
        set(&mut new, "metadata.finalizers", rest);
        Some(new)
    };
    f.api.modify(&f.caller, &c, drop_first).await.unwrap();

    let before = f.store.view().revision();
    f.api.modify(&f.caller, &c, drop_first).await.unwrap();
    assert!(f.store.view().get(&c.key()).is_none());
    assert_eq!(f.store.view().revision(), before + 1);
}

#[tokio::test]
async fn strict_and_warning_validation_of_fields() {
    let f = fixture().await;
    let mut json = pod("p");
    json["spec"]["foo"] = 1.into();

    let strict = WriteOptions { validation: FieldValidation::Strict, ..WriteOptions::default() };
    let error = f.api.create(&f.caller, &target("pods", ""), json.clone(), &strict).await.unwrap_err();
    assert_eq!(error.code, 400);
    assert!(error.message.ends_with("strict decoding error: unknown field \"spec.foo\""), "{error}");

    let warn = WriteOptions::default();
    f.api.create(&f.caller, &target("pods", ""), json, &warn).await.unwrap();
    assert_eq!(warn.warnings.take(), ["unknown field \"spec.foo\""]);

    let mut invalid = pod("q");
    invalid["spec"]["containers"][0]["image"] = 7.into();
    let error = f.create("pods", invalid).await.unwrap_err();
    assert!(error.message.contains("spec.containers[0].image") && error.code == 400, "{error}");
}

#[tokio::test]
async fn a_dry_run_leaves_nothing() {
    let f = fixture().await;
    let revision = f.store.view().revision();
    let dry = WriteOptions { dry_run: true, ..WriteOptions::default() };
    let shown = f.api.create(&f.caller, &target("services", ""), service("s", json!({})), &dry).await.unwrap();
    assert!(value(&shown).has("spec.clusterIP") && value(&shown).text("metadata.resourceVersion").is_empty());
    assert_eq!(f.store.view().revision(), revision);
}

#[tokio::test]
async fn patches_of_all_kinds() {
    let f = fixture().await;
    let deployment = json!({ "metadata": { "name": "d" }, "spec": {
        "selector": { "matchLabels": { "a": "b" } },
        "template": { "metadata": { "labels": { "a": "b" } }, "spec": { "containers": [
            { "name": "x", "image": "x:1" }, { "name": "y", "image": "y:1" },
        ]}},
    }});
    f.create("deployments", deployment).await.unwrap();
    let d = target("deployments", "d");
    let patch = async |kind, body: Value| {
        f.api.patch(&f.caller, &d, kind, &body, &WriteOptions::default()).await.map(|object| value(&object))
    };

    let strategic = json!({ "spec": { "template": { "spec": { "containers": [{ "name": "y", "image": "y:2" }] } } } });
    let after = patch(PatchKind::Strategic, strategic).await.unwrap();
    let images: Vec<&str> = after.list("spec.template.spec.containers").iter().map(|c| c.text("image")).collect();
    assert_eq!(images, ["x:1", "y:2"]);
    assert_eq!(after.int("metadata.generation"), Some(2));

    let after = patch(PatchKind::Merge, json!({ "metadata": { "labels": { "l": "1" } } })).await.unwrap();
    assert_eq!((after.text("metadata.labels.l"), after.int("metadata.generation")), ("1", Some(2)));

    let after =
        patch(PatchKind::Json, json!([{ "op": "replace", "path": "/spec/replicas", "value": 3 }])).await.unwrap();
    assert_eq!(after.int("spec.replicas"), Some(3));
    let error = patch(PatchKind::Json, json!([{ "op": "test", "path": "/spec/replicas", "value": 9 }])).await;
    assert_eq!(error.unwrap_err().code, 422);

    let stale = json!({ "metadata": { "resourceVersion": "1" }, "spec": { "replicas": 9 } });
    assert_eq!(patch(PatchKind::Merge, stale).await.unwrap_err().code, 409);

    let scale = d.with_subresource(Subresource::Scale);
    let body = json!({ "spec": { "replicas": 5 } });
    let scaled = f.api.patch(&f.caller, &scale, PatchKind::Merge, &body, &WriteOptions::default()).await.unwrap();
    assert_eq!(value(&scaled).int("spec.replicas"), Some(5));
}

#[tokio::test]
async fn validation_ratchets_for_already_stored_errors() {
    let f = fixture().await;
    let p = target("pods", "p");
    let mut stored = value(&f.create("pods", pod("p")).await.unwrap());
    set(&mut stored, "spec.restartPolicy", "Sometimes");
    let ops = vec![crate::write::encode::draft(&p, stored).unwrap().put()];
    f.store.propose(Txn { ops, ..Txn::default() }).await.unwrap();

    let with = |path: &'static str, value: &'static str| {
        move |old: &Value| {
            let mut new = old.clone();
            set(&mut new, path, value);
            Some(new)
        }
    };

    let status = p.clone().with_subresource(Subresource::Status);
    let reported = f.api.modify(&f.caller, &status, with("status.phase", "Running")).await.unwrap();
    assert_eq!(value(&reported).text("status.phase"), "Running");

    let error = f.api.modify(&f.caller, &p, with("spec.dnsPolicy", "Odd")).await.unwrap_err();
    assert!(error.code == 422 && !error.message.contains("restartPolicy"), "{error}");
}

#[tokio::test]
async fn apply_creates_owns_and_conflicts() {
    let f = fixture().await;
    let c = target("configmaps", "c");
    let as_manager =
        |name: &str, force| WriteOptions { manager: Some(name.to_owned()), force, ..WriteOptions::default() };
    let config =
        |data: Value| json!({ "apiVersion": "v1", "kind": "ConfigMap", "metadata": { "name": "c" }, "data": data });

    let (original, created) =
        f.api.apply(&f.caller, &c, &config(json!({ "a": "1", "b": "1" })), &as_manager("one", false)).await.unwrap();
    assert!(created);
    let (same, created) =
        f.api.apply(&f.caller, &c, &config(json!({ "a": "1", "b": "1" })), &as_manager("one", false)).await.unwrap();
    assert!(!created && same.revision == original.revision);

    let error = f.api.apply(&f.caller, &c, &config(json!({ "a": "2" })), &as_manager("two", false)).await.unwrap_err();
    assert_eq!(error.message, "Apply failed with 1 conflict: conflict with \"one\": .data.a");

    f.api.apply(&f.caller, &c, &config(json!({ "a": "2" })), &as_manager("two", true)).await.unwrap();
    let (after, _) = f.api.apply(&f.caller, &c, &config(json!({})), &as_manager("one", false)).await.unwrap();
    assert_eq!(value(&after)["data"], json!({ "a": "2" }));

    let no_manager = f.api.apply(&f.caller, &c, &config(json!({})), &WriteOptions::default()).await.unwrap_err();
    assert_eq!(no_manager.code, 422);
}

#[tokio::test]
async fn update_creates_a_missing_object_if_its_kind_allows() {
    let f = fixture().await;
    let options = WriteOptions::default();
    let lease = Target::named("coordination.k8s.io", "v1", "leases", "default", "l").unwrap();
    let json = json!({ "metadata": { "name": "l" }, "spec": { "holderIdentity": "a" } });

    let (original, created) = f.api.replace(&f.caller, &lease, json.clone(), &options).await.unwrap();
    assert!(created && value(&original).has("metadata.uid"));
    let (same, created) = f.api.replace(&f.caller, &lease, value(&original), &options).await.unwrap();
    assert!(!created && same.revision == original.revision);

    // An update with a UID must not recreate the object.
    f.api.delete(&f.caller, &lease, &DeleteOptions::default()).await.unwrap();
    let error = f.api.replace(&f.caller, &lease, value(&original), &options).await.unwrap_err();
    assert_eq!((error.code, error.reason), (409, "Conflict"));

    let plain = json!({ "metadata": { "name": "c" } });
    let error = f.api.replace(&f.caller, &target("configmaps", "c"), plain, &options).await.unwrap_err();
    assert_eq!(error.code, 404);
}

#[tokio::test]
async fn legacy_kinds_orphan_dependents_by_default() {
    let f = fixture().await;
    let spec = json!({
        "selector": { "a": "b" },
        "template": { "metadata": { "labels": { "a": "b" } }, "spec": { "containers": [{ "name": "c", "image": "i" }] } },
    });

    for (propagation, finalizers, expected) in [
        (None, json!([]), Some(json!(["orphan"]))),
        (None, json!(["foregroundDeletion"]), Some(json!(["foregroundDeletion"]))),
        (Some(Propagation::Foreground), json!([]), Some(json!(["foregroundDeletion"]))),
        (Some(Propagation::Background), json!([]), None),
    ] {
        let json = json!({ "metadata": { "name": "rc", "finalizers": finalizers }, "spec": spec });
        f.create("replicationcontrollers", json).await.unwrap();
        let rc = target("replicationcontrollers", "rc");

        let options = DeleteOptions { propagation, ..DeleteOptions::default() };
        let deleted = f.api.delete(&f.caller, &rc, &options).await.unwrap();
        let remaining = (!deleted.removed).then(|| value(&deleted.object)["metadata"]["finalizers"].clone());
        assert_eq!(remaining, expected, "{propagation:?}");

        if remaining.is_some() {
            let clear_finalizers = |old: &Value| {
                let mut new = old.clone();
                raftsman_apimachinery::value::remove(&mut new, "metadata.finalizers");
                Some(new)
            };
            f.api.modify(&f.caller, &rc, clear_finalizers).await.unwrap();
        }
    }

    f.create("configmaps", json!({ "metadata": { "name": "c" } })).await.unwrap();
    assert!(f.api.delete(&f.caller, &target("configmaps", "c"), &DeleteOptions::default()).await.unwrap().removed);
}

#[tokio::test]
async fn unsupported_fields_warn_when_the_spec_is_written() {
    let f = fixture().await;
    let template = |image: &str| {
        json!({
            "metadata": { "labels": { "a": "b" } },
            "spec": { "os": { "name": "windows" }, "containers": [{ "name": "c", "image": image }] },
        })
    };
    let deployment = |image: &str| {
        let spec = json!({ "selector": { "matchLabels": { "a": "b" } }, "template": template(image) });
        json!({ "metadata": { "name": "d" }, "spec": spec })
    };
    let warned = ["spec.template.spec.os.name: accepted but not implemented: all nodes run Linux"];
    let options = WriteOptions::default();

    f.api.create(&f.caller, &target("deployments", ""), deployment("i:1"), &options).await.unwrap();
    assert_eq!(options.warnings.take(), warned);

    f.api.update(&f.caller, &target("deployments", "d"), deployment("i:2"), &options).await.unwrap();
    assert_eq!(options.warnings.take(), warned);

    let label = json!({ "metadata": { "labels": { "l": "1" } } });
    f.api.patch(&f.caller, &target("deployments", "d"), PatchKind::Merge, &label, &options).await.unwrap();
    assert_eq!(options.warnings.take(), [""; 0], "a metadata change must not repeat the warning");
}

#[tokio::test]
async fn a_change_of_managed_fields_alone_is_a_change() {
    let f = fixture().await;
    let created = f.create("configmaps", json!({ "metadata": { "name": "c" }, "data": { "a": "1" } })).await.unwrap();
    let c = target("configmaps", "c");
    let patch = async |kind, body: Value| {
        f.api.patch(&f.caller, &c, kind, &body, &WriteOptions::default()).await.map(|object| value(&object))
    };

    // The patch with which kubectl migrates to server-side apply.
    let mut entries = value(&created)["metadata"]["managedFields"].clone();
    entries[0]["manager"] = "kubectl".into();
    entries[0]["operation"] = "Apply".into();
    let upgrade = json!([
        { "op": "replace", "path": "/metadata/managedFields", "value": entries },
        { "op": "replace", "path": "/metadata/resourceVersion", "value": created.revision.to_string() },
    ]);
    let after = patch(PatchKind::Json, upgrade).await.unwrap();
    assert_eq!(after["metadata"]["managedFields"], entries);

    let as_manager = WriteOptions { manager: Some("kubectl".to_owned()), ..WriteOptions::default() };
    let config = json!({ "apiVersion": "v1", "kind": "ConfigMap", "metadata": { "name": "c" }, "data": { "a": "2" } });
    let (applied, _) = f.api.apply(&f.caller, &c, &config, &as_manager).await.unwrap();
    assert_eq!(value(&applied)["data"], json!({ "a": "2" }));

    let wiped = patch(PatchKind::Merge, json!({ "metadata": { "managedFields": [{}] } })).await.unwrap();
    assert!(!wiped.has("metadata.managedFields"));
    // A client that omits `managedFields` leaves them unchanged.
    let bare = patch(PatchKind::Merge, json!({ "metadata": { "managedFields": null } })).await.unwrap();
    assert_eq!(bare, wiped);
}

#[tokio::test]
async fn zero_values_do_not_count_as_a_change() {
    let f = fixture().await;
    let mut json = pod("p");
    json["spec"]["hostNetwork"] = false.into();
    json["spec"]["containers"][0]["tty"] = false.into();
    let created = f.create("pods", json.clone()).await.unwrap();
    assert!(!value(&created).has("spec.hostNetwork"));

    // A stored object may have zero values that decoding drops.
    let p = target("pods", "p");
    let mut older = value(&created);
    older["spec"]["hostNetwork"] = false.into();
    let body = raftsman_state::Body::plain(older.to_string());
    let put = raftsman_state::Op::Put { key: p.key(), meta: created.meta.clone(), body };
    f.store.propose(raftsman_state::Txn { ops: vec![put], ..Default::default() }).await.unwrap();
    let stored = f.store.view().revision();

    let mut typed = value(&created);
    raftsman_apimachinery::value::remove(&mut typed, "metadata.resourceVersion");
    let same = f.api.update(&f.caller, &p, typed.clone(), &WriteOptions::default()).await.unwrap();
    assert_eq!((same.revision, f.store.view().revision()), (stored, stored));

    set(&mut typed, "metadata.labels", json!({ "l": "1" }));
    f.api.update(&f.caller, &p, typed, &WriteOptions::default()).await.unwrap();
}

#[tokio::test]
async fn namespace_of_a_cluster_scoped_object_is_dropped() {
    let f = fixture().await;
    let created = f.create("nodes", json!({ "metadata": { "name": "n", "namespace": "default" } })).await.unwrap();
    assert!(!value(&created).has("metadata.namespace"));
}
