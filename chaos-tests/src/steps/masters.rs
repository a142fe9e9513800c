//! Three masters and stock kubectl.

use crate::cluster::Cluster;
use crate::figures::Figures;
use crate::steps::BUSYBOX;
use crate::steps::watching::Watching;
use anyhow::{Context, Result, bail, ensure};
use serde_json::{Value, json};
use std::cell::Cell;
use std::time::{Duration, Instant};

const PATIENCE: Duration = Duration::from_secs(30);

/// Objects of each kind, through each master in turn.
pub fn kinds(c: &Cluster, _: &mut Figures) -> Result<()> {
    for master in c.masters() {
        ensure!(c.kubectl_at(master, &["get", "--raw", "/readyz"])?.ok()? == "ok", "{master} is not ready");
        c.kubectl_at(master, &["version"])?.ok()?;
        let metrics = c.kubectl_at(master, &["get", "--raw", "/metrics"])?.ok()?;
        ensure!(metrics.contains("\nraftsman_raft_is_leader "), "{master} says nothing of its store in /metrics");
        c.kubectl_at(master, &["create", "namespace", "kinds"])?.ok()?;
        let at = |line: &str| -> Result<String> {
            let args: Vec<&str> = ["-n", "kinds"].into_iter().chain(line.split_whitespace()).collect();
            c.kubectl_at(master, &args)?.ok()
        };
        at("wait --for=create sa/default --timeout=30s")?;
        at("wait --for=create configmap/kube-root-ca.crt --timeout=30s")?;
        at("create configmap a --from-literal=k=v")?;
        at("create secret generic s --from-literal=p=q")?;
        at("create serviceaccount robot")?;
        ensure!(at("get configmap a -ojsonpath={.data.k}")? == "v", "the value differs");
        ensure!(at("get secret s -ojsonpath={.data.p}")? == "cQ==", "the secret differs");
        ensure!(at("get configmaps -A")?.contains("kube-root-ca.crt"), "get -A");
        ensure!(at("get configmap a -oyaml")?.contains("resourceVersion"), "get -oyaml");
        at("label configmap a tier=front")?;
        at("annotate configmap a note=here")?;
        ensure!(at("get configmaps -l tier=front -oname")?.trim() == "configmap/a", "selection by label");
        ensure!(
            at("get configmaps -l tier!=front -oname")?.trim() == "configmap/kube-root-ca.crt",
            "selection by inequality"
        );
        at("delete configmap a")?;
        c.kubectl_at(master, &["get", "configmap", "a", "-n", "kinds"])?.refused("NotFound")?;
        let event = r#"{"apiVersion":"v1","kind":"Event","metadata":{"name":"e","namespace":"kinds"},"type":"Normal","reason":"Tried","message":"by hand","involvedObject":{"kind":"ConfigMap","name":"a","namespace":"kinds"}}"#;
        c.kubectl_with(&["create", "-f", "-"], event)?.ok()?;
        ensure!(
            at("get events --field-selector involvedObject.name=a,reason=Tried -oname")?.trim() == "event/e",
            "the event"
        );
        c.kubectl_at(master, &["label", "node", "n1", "tried=by-hand"])?.ok()?;
        ensure!(c.k("get nodes -l tried=by-hand -oname")?.trim() == "node/n1", "a node by label");
        c.kubectl_at(master, &["label", "node", "n1", "tried-"])?.ok()?;
        c.wait("three nodes are ready", PATIENCE, || {
            let nodes = c.kubectl_at(master, &["get", "nodes", "-owide"])?.ok()?;
            ensure!(nodes.matches(" Ready ").count() == 3, "three nodes are not Ready: {nodes}");
            Ok(true)
        })?;
        c.kubectl_at(master, &["delete", "namespace", "kinds", "--timeout=60s"])?.ok()?;
    }
    Ok(())
}

/// Every kind by every verb, each call through another master than the one before: every master gets every verb and every kind.
pub fn table(c: &Cluster, figures: &mut Figures) -> Result<()> {
    let begun = Instant::now();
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
        let asked: Vec<_> = (0..)
            .zip(kinds)
            .map(|(first, (kind, rest))| {
                scope.spawn(move || verbs(c, first, kind, &rest).with_context(|| kind.to_owned()))
            })
            .collect();
        asked.into_iter().map(|one| one.join().unwrap_or_else(|_| bail!("a client ended early"))).collect()
    });
    all.into_iter().collect::<Result<()>>()?;
    figures.add("seven kinds by twelve verbs, the masters in turn", begun.elapsed());
    c.k("delete namespace table --timeout=60s").map(drop)
}

/// One kind: apply, get in its forms, watch, the three patches, label, edit, delete. `first` says which master gets the first.
fn verbs(c: &Cluster, first: usize, kind: &str, rest: &Value) -> Result<()> {
    let (masters, calls) = (c.masters(), Cell::new(first));
    let next = || masters[calls.replace(calls.get() + 1) % masters.len()];
    let name = "tried";
    let word = kind.to_lowercase();
    let mut object =
        json!({"apiVersion": "v1", "kind": kind, "metadata": {"name": name, "annotations": {"by": "apply"}}});
    let mut scope = Vec::new();
    if !["Namespace", "Node"].contains(&kind) {
        object["metadata"]["namespace"] = "table".into();
        scope = vec!["-n", "table"];
    }
    for (field, value) in rest.as_object().into_iter().flatten() {
        object[field] = value.clone();
    }
    let at = |words: &[&str]| -> Result<String> {
        let master = next();
        let said = c.kubectl_at(master, &[&scope, words].concat())?.ok();
        said.with_context(|| format!("kubectl {} at {master}", words.join(" ")))
    };
    let context = c.context(next());
    let applied =
        c.kubectl_with(&["--context", &context, "apply", "-f", "-"], &object.to_string())?.ok().context("apply")?;
    ensure!(applied.contains("created"), "apply: {applied}");
    ensure!(at(&["get", &word, name, "-owide"])?.contains(name), "get -owide");
    let yaml = at(&["get", &word, name, "-oyaml"])?;
    ensure!(yaml.contains("resourceVersion") && yaml.contains("by: apply"), "get -oyaml: {yaml}");
    // Only the wide table of Events has a NAME column.
    let all = at(&["get", &word, "-A", "-owide"])?;
    ensure!(all.split_whitespace().any(|cell| cell == name), "get -A: {all}");

    let watched = "-ojsonpath={.type} {.object.metadata.annotations.by} {.object.metadata.labels.tier}{\"\\n\"}";
    let context = c.context(next());
    let mut words = vec!["--context", &context];
    words.extend(&scope);
    words.extend(["get", &word, name, "-w", "--output-watch-events", watched]);
    let (from, watch) = (Instant::now(), Watching::start(c.kubectl_command(&words))?);
    watch.wait(c, "the watch has begun", PATIENCE, from, |line| line.starts_with("ADDED "))?;
    let object = scope.iter().copied().chain([word.as_str(), name]).collect::<Vec<_>>().join(" ");
    let by = |how: &str| -> Result<()> {
        let by = c.field_at(next(), &object, ".metadata.annotations.by")?;
        ensure!(by == how, "{how} left it by {by}");
        Ok(())
    };
    let json = r#"-p=[{"op":"replace","path":"/metadata/annotations/by","value":"json"}]"#;
    at(&["patch", &word, name, "--type=json", json])?;
    by("json")?;
    at(&["patch", &word, name, "--type=merge", r#"-p={"metadata":{"annotations":{"by":"merge"}}}"#])?;
    by("merge")?;
    at(&["patch", &word, name, "--type=strategic", r#"-p={"metadata":{"annotations":{"by":"strategic"}}}"#])?;
    by("strategic")?;
    at(&["label", &word, name, "tier=front"])?;
    ensure!(at(&["get", &word, "-l", "tier=front", "-oname"])?.contains(name), "by label");
    let context = c.context(next());
    let mut words = vec!["--context", &context];
    words.extend(&scope);
    words.extend(["edit", &word, name]);
    let edit = c.kubectl_command(&words).env("KUBE_EDITOR", "sed -i s/strategic/edit/").output()?;
    ensure!(edit.status.success(), "edit: {}", String::from_utf8_lossy(&edit.stderr));
    by("edit")?;
    at(&["delete", &word, name, "--timeout=60s"])?;
    let gone = c.kubectl_at(next(), &scope.iter().copied().chain(["get", &word, name]).collect::<Vec<_>>())?;
    gone.refused("NotFound")?;
    watch.wait(c, "the watch saw the end", PATIENCE, from, |line| line.starts_with("DELETED "))?;
    let mut seen: Vec<String> =
        watch.lines().iter().filter_map(|line| Some(line.split(' ').nth(1)?.to_owned())).collect();
    seen.dedup();
    ensure!(seen == ["apply", "json", "merge", "strategic", "edit"], "the watch saw {seen:?}");
    Ok(())
}

/// Apply, edit, the patches, and a watch at another master than the writes.
pub fn changes(c: &Cluster, _: &mut Figures) -> Result<()> {
    let manifest = |value: &str| {
        format!(
            "apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: c, labels: {{a: b}}}}\ndata: {{k: {value}, old: x}}\n"
        )
    };
    c.apply(&manifest("one"))?;
    let context = c.context("m2");
    let template = "-ojsonpath={.type}:{.object.data.k}{\"\\n\"}";
    let words = ["--context", &context, "get", "configmap", "c", "-w", "--output-watch-events", template];
    let (from, watch) = (Instant::now(), Watching::start(c.kubectl_command(&words))?);
    watch.wait(c, "the watch has begun", PATIENCE, from, |line| line == "ADDED:one")?;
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
    watch.wait(c, "the watch saw the end", PATIENCE, from, |line| line == "DELETED:six")?;
    let seen = watch.lines();
    let wanted = ["ADDED:one", "MODIFIED:two", "MODIFIED:three", "MODIFIED:four", "MODIFIED:five", "MODIFIED:six"];
    ensure!(seen.iter().take(6).eq(wanted.iter()), "the watch saw {seen:?}");
    c.kubectl(&["get", "configmap", "c"])?.refused("NotFound").map(drop)
}
