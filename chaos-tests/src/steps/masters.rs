//! Basic API operations with stock kubectl against three masters.

use crate::cluster::Cluster;
use crate::measurements::Measurements;
use crate::steps::BUSYBOX;
use crate::steps::output_watcher::OutputWatcher;
use anyhow::{Context, Result, bail, ensure};
use serde_json::{Value, json};
use std::cell::Cell;
use std::time::{Duration, Instant};

const TIMEOUT: Duration = Duration::from_secs(30);

/// Creates, reads and deletes objects of several kinds through each master in turn.
pub fn kinds(c: &Cluster, _: &mut Measurements) -> Result<()> {
    for master in c.masters() {
        ensure!(c.kubectl_at(master, &["get", "--raw", "/readyz"])?.ok()? == "ok", "{master} is not ready");
        c.kubectl_at(master, &["version"])?.ok()?;
        let metrics = c.kubectl_at(master, &["get", "--raw", "/metrics"])?.ok()?;
        ensure!(metrics.contains("\nraftsman_raft_is_leader "), "{master} has no store metrics in /metrics");

        c.kubectl_at(master, &["create", "namespace", "kinds"])?.ok()?;
        let kubectl = |line: &str| -> Result<String> {
            let args: Vec<&str> = ["-n", "kinds"].into_iter().chain(line.split_whitespace()).collect();
            c.kubectl_at(master, &args)?.ok()
        };
        kubectl("wait --for=create sa/default --timeout=30s")?;
        kubectl("wait --for=create configmap/kube-root-ca.crt --timeout=30s")?;

        kubectl("create configmap a --from-literal=k=v")?;
        kubectl("create secret generic s --from-literal=p=q")?;
        kubectl("create serviceaccount robot")?;
        ensure!(kubectl("get configmap a -ojsonpath={.data.k}")? == "v", "the value differs");
        ensure!(kubectl("get secret s -ojsonpath={.data.p}")? == "cQ==", "the secret differs");
        ensure!(kubectl("get configmaps -A")?.contains("kube-root-ca.crt"), "get -A");
        ensure!(kubectl("get configmap a -oyaml")?.contains("resourceVersion"), "get -oyaml");

        kubectl("label configmap a tier=front")?;
        kubectl("annotate configmap a note=here")?;
        ensure!(kubectl("get configmaps -l tier=front -oname")?.trim() == "configmap/a", "selection by label");
        ensure!(
            kubectl("get configmaps -l tier!=front -oname")?.trim() == "configmap/kube-root-ca.crt",
            "selection by inequality"
        );

        kubectl("delete configmap a")?;
        c.kubectl_at(master, &["get", "configmap", "a", "-n", "kinds"])?.expect_failure("NotFound")?;

        let event = r#"{"apiVersion":"v1","kind":"Event","metadata":{"name":"e","namespace":"kinds"},"type":"Normal","reason":"Tried","message":"by hand","involvedObject":{"kind":"ConfigMap","name":"a","namespace":"kinds"}}"#;
        c.kubectl_with(&["create", "-f", "-"], event)?.ok()?;
        ensure!(
            kubectl("get events --field-selector involvedObject.name=a,reason=Tried -oname")?.trim() == "event/e",
            "the event"
        );

        c.kubectl_at(master, &["label", "node", "n1", "tried=by-hand"])?.ok()?;
        ensure!(c.k("get nodes -l tried=by-hand -oname")?.trim() == "node/n1", "a node by label");
        c.kubectl_at(master, &["label", "node", "n1", "tried-"])?.ok()?;

        c.wait("three nodes are ready", TIMEOUT, || {
            let nodes = c.kubectl_at(master, &["get", "nodes", "-owide"])?.ok()?;
            ensure!(nodes.matches(" Ready ").count() == 3, "three nodes are not Ready: {nodes}");
            Ok(true)
        })?;

        c.kubectl_at(master, &["delete", "namespace", "kinds", "--timeout=60s"])?.ok()?;
    }

    Ok(())
}

/// Applies every verb to every kind, rotating through the masters so that each gets every verb and every kind.
pub fn verb_matrix(c: &Cluster, measurements: &mut Measurements) -> Result<()> {
    let start = Instant::now();
    c.k("create namespace table")?;
    c.k("-n table wait --for=create sa/default --timeout=30s")?;

    let kinds = [
        ("Namespace", json!({})),
        ("ConfigMap", json!({"data": {"k": "v"}})),
        ("Secret", json!({"stringData": {"p": "q"}})),
        ("ServiceAccount", json!({})),
        (
            "Pod",
            json!({"spec": {
                "terminationGracePeriodSeconds": 0,
                "containers": [{"name": "c", "image": BUSYBOX, "command": ["sleep", "1000"]}],
            }}),
        ),
        ("Node", json!({"spec": {"unschedulable": true}})),
        (
            "Event",
            json!({
                "type": "Normal", "reason": "Tried", "message": "by hand",
                "involvedObject": {"kind": "ConfigMap", "name": "a", "namespace": "table"},
            }),
        ),
    ];

    let all: Vec<Result<()>> = std::thread::scope(|scope| {
        let handles: Vec<_> = (0..)
            .zip(kinds)
            .map(|(first, (kind, extra_fields))| {
                scope.spawn(move || check_verbs(c, first, kind, &extra_fields).with_context(|| kind.to_owned()))
            })
            .collect();
        handles.into_iter().map(|handle| handle.join().unwrap_or_else(|_| bail!("a client thread panicked"))).collect()
    });
    all.into_iter().collect::<Result<()>>()?;

    measurements.add("seven kinds by twelve verbs, the masters in turn", start.elapsed());
    c.k("delete namespace table --timeout=60s").map(drop)
}

fn new_object(kind: &str, name: &str, namespace: Option<&str>, extra_fields: &Value) -> Value {
    let mut object =
        json!({"apiVersion": "v1", "kind": kind, "metadata": {"name": name, "annotations": {"by": "apply"}}});

    if let Some(namespace) = namespace {
        object["metadata"]["namespace"] = namespace.into();
    }
    for (field, value) in extra_fields.as_object().into_iter().flatten() {
        object[field] = value.clone();
    }

    object
}

/// Tests one kind: apply, get in several formats, watch, the three patch types, label, edit and delete. `first` is the
/// index of the master that gets the first call.
fn check_verbs(c: &Cluster, first: usize, kind: &str, extra_fields: &Value) -> Result<()> {
    let masters = c.masters();
    let calls = Cell::new(first);
    let next_master = || masters[calls.replace(calls.get() + 1) % masters.len()];

    let name = "tried";
    let resource = kind.to_lowercase();
    let is_namespaced = !["Namespace", "Node"].contains(&kind);
    let scope = if is_namespaced { vec!["-n", "table"] } else { Vec::new() };
    let object = new_object(kind, name, is_namespaced.then_some("table"), extra_fields);

    let kubectl = |args: &[&str]| -> Result<String> {
        let master = next_master();
        let output = c.kubectl_at(master, &[&scope, args].concat())?.ok();
        output.with_context(|| format!("kubectl {} at {master}", args.join(" ")))
    };

    let context = c.context(next_master());
    let applied =
        c.kubectl_with(&["--context", &context, "apply", "-f", "-"], &object.to_string())?.ok().context("apply")?;
    ensure!(applied.contains("created"), "apply: {applied}");

    ensure!(kubectl(&["get", &resource, name, "-owide"])?.contains(name), "get -owide");
    let yaml = kubectl(&["get", &resource, name, "-oyaml"])?;
    ensure!(yaml.contains("resourceVersion") && yaml.contains("by: apply"), "get -oyaml: {yaml}");
    // Only the wide table of Events has a NAME column.
    let all = kubectl(&["get", &resource, "-A", "-owide"])?;
    ensure!(all.split_whitespace().any(|cell| cell == name), "get -A: {all}");

    let template = "-ojsonpath={.type} {.object.metadata.annotations.by} {.object.metadata.labels.tier}{\"\\n\"}";
    let context = c.context(next_master());
    let mut args = vec!["--context", &context];
    args.extend(&scope);
    args.extend(["get", &resource, name, "-w", "--output-watch-events", template]);
    let from = Instant::now();
    let watch = OutputWatcher::start(c.kubectl_command(&args))?;
    watch.wait(c, "the watch has started", TIMEOUT, from, |line| line.starts_with("ADDED "))?;

    let object = scope.iter().copied().chain([resource.as_str(), name]).collect::<Vec<_>>().join(" ");
    let by = |expected: &str| -> Result<()> {
        let by = c.field_at(next_master(), &object, ".metadata.annotations.by")?;
        ensure!(by == expected, "expected the annotation {expected}, got {by}");
        Ok(())
    };

    let json = r#"-p=[{"op":"replace","path":"/metadata/annotations/by","value":"json"}]"#;
    kubectl(&["patch", &resource, name, "--type=json", json])?;
    by("json")?;
    kubectl(&["patch", &resource, name, "--type=merge", r#"-p={"metadata":{"annotations":{"by":"merge"}}}"#])?;
    by("merge")?;
    kubectl(&["patch", &resource, name, "--type=strategic", r#"-p={"metadata":{"annotations":{"by":"strategic"}}}"#])?;
    by("strategic")?;

    kubectl(&["label", &resource, name, "tier=front"])?;
    ensure!(kubectl(&["get", &resource, "-l", "tier=front", "-oname"])?.contains(name), "by label");

    let context = c.context(next_master());
    let mut args = vec!["--context", &context];
    args.extend(&scope);
    args.extend(["edit", &resource, name]);
    let edit = c.kubectl_command(&args).env("KUBE_EDITOR", "sed -i s/strategic/edit/").output()?;
    ensure!(edit.status.success(), "edit: {}", String::from_utf8_lossy(&edit.stderr));
    by("edit")?;

    kubectl(&["delete", &resource, name, "--timeout=60s"])?;
    let gone =
        c.kubectl_at(next_master(), &scope.iter().copied().chain(["get", &resource, name]).collect::<Vec<_>>())?;
    gone.expect_failure("NotFound")?;

    watch.wait(c, "the watch saw the deletion", TIMEOUT, from, |line| line.starts_with("DELETED "))?;
    let mut seen: Vec<String> =
        watch.lines().iter().filter_map(|line| Some(line.split(' ').nth(1)?.to_owned())).collect();
    seen.dedup();
    ensure!(seen == ["apply", "json", "merge", "strategic", "edit"], "the watch saw {seen:?}");
    Ok(())
}

/// Tests apply, edit and the patch types, with a watch on a different master than the writes.
pub fn changes(c: &Cluster, _: &mut Measurements) -> Result<()> {
    let manifest = |value: &str| {
        format!(
            "apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: c, labels: {{a: b}}}}\ndata: {{k: {value}, old: x}}\n"
        )
    };

    c.apply(&manifest("one"))?;
    let context = c.context("m2");
    let template = "-ojsonpath={.type}:{.object.data.k}{\"\\n\"}";
    let args = ["--context", &context, "get", "configmap", "c", "-w", "--output-watch-events", template];
    let from = Instant::now();
    let watch = OutputWatcher::start(c.kubectl_command(&args))?;
    watch.wait(c, "the watch has started", TIMEOUT, from, |line| line == "ADDED:one")?;

    c.apply(&manifest("two"))?;
    ensure!(c.field("configmap c", ".data.k")? == "two", "apply did not change the object");

    let json = r#"-p=[{"op":"replace","path":"/data/k","value":"three"}]"#;
    c.kubectl(&["patch", "configmap", "c", "--type=json", json])?.ok()?;
    c.kubectl(&["patch", "configmap", "c", "--type=merge", r#"-p={"data":{"k":"four","old":null}}"#])?.ok()?;
    c.kubectl(&["patch", "configmap", "c", r#"-p={"data":{"k":"five"}}"#])?.ok()?;
    ensure!(c.field("configmap c", ".data")? == r#"{"k":"five"}"#, "the patches came out wrong");

    let edit = c.kubectl_command(&["edit", "configmap", "c"]).env("KUBE_EDITOR", "sed -i s/five/six/").output()?;
    ensure!(edit.status.success(), "edit: {}", String::from_utf8_lossy(&edit.stderr));
    ensure!(c.field("configmap c", ".data.k")? == "six", "edit changed nothing");

    c.k("delete configmap c")?;
    watch.wait(c, "the watch saw the deletion", TIMEOUT, from, |line| line == "DELETED:six")?;

    let seen = watch.lines();
    let expected = ["ADDED:one", "MODIFIED:two", "MODIFIED:three", "MODIFIED:four", "MODIFIED:five", "MODIFIED:six"];
    ensure!(seen.iter().take(6).eq(expected.iter()), "the watch saw {seen:?}");
    c.kubectl(&["get", "configmap", "c"])?.expect_failure("NotFound").map(drop)
}
