//! The fixed pods of a sequence without apps. Each run of a container appends its ticks to a file of its own.

use super::{files, ticks};
use crate::app::IMAGE;
use crate::hosts::{Run, Workload};
use crate::sequence::{name, parse};
use anyhow::{Context, Result, bail};
use serde_json::{Value, json};
use std::path::Path;

const HOSTNAME: &str = "kubernetes.io/hostname";
const FENCING: &str = "raftsman.io/fencing";

/// The shell ignores SIGTERM, like a database that shuts down slowly.
const SCRIPT: &str = "
token=0
if [ -d /data ]; then [ -s /data/token ] || echo 1$RANDOM$RANDOM >/data/token; read token </data/token; fi
read run _ </proc/uptime
while :; do read now _ </proc/uptime; echo $now >>/ticks/$WORKLOAD-$NODE-$token-$run; sleep 0.5; done
";

pub fn manifest(workload: Workload, node: &str, ticks_dir: &Path) -> Value {
    let name = name(&workload);
    let mut spec = json!({ "selector": { "matchLabels": { "app": name } } });
    spec["template"] = template(workload, node, ticks_dir);

    if workload == Workload::Local {
        let claim = json!({ "accessModes": ["ReadWriteOnce"], "resources": { "requests": { "storage": "1Mi" } } });
        spec["volumeClaimTemplates"] = json!([{ "metadata": { "name": "data" }, "spec": claim }]);
    }

    let kind = if workload == Workload::Pinned { "Deployment" } else { "StatefulSet" };
    json!({ "apiVersion": "apps/v1", "kind": kind, "metadata": { "name": name }, "spec": spec })
}

/// All pods start on `node`; the fenced and the unfenced one can move.
fn template(workload: Workload, node: &str, ticks_dir: &Path) -> Value {
    let name = name(&workload);
    let mut mounts = vec![json!({ "name": "ticks", "mountPath": "/ticks" })];
    if workload == Workload::Local {
        mounts.push(json!({ "name": "data", "mountPath": "/data" }));
    }

    let container = json!({
        "name": "main",
        "image": IMAGE,
        "command": ["sh", "-c", SCRIPT],
        "env": [
            { "name": "WORKLOAD", "value": name },
            { "name": "NODE", "valueFrom": { "fieldRef": { "fieldPath": "spec.nodeName" } } },
        ],
        "volumeMounts": mounts,
    });
    let mut template = json!({
        "metadata": { "labels": { "app": name } },
        "spec": {
            "containers": [container],
            "volumes": [{ "name": "ticks", "hostPath": { "path": ticks_dir } }],
            "terminationGracePeriodSeconds": 5,
            "automountServiceAccountToken": workload == Workload::Pinned,
        },
    });

    if matches!(workload, Workload::Pinned | Workload::Local) {
        template["spec"]["nodeSelector"] = json!({ HOSTNAME: node });
    } else {
        let term = json!({ "matchExpressions": [{ "key": HOSTNAME, "operator": "In", "values": [node] }] });
        template["spec"]["affinity"]["nodeAffinity"]["preferredDuringSchedulingIgnoredDuringExecution"] =
            json!([{ "weight": 100, "preference": term }]);
    }

    match workload {
        // All hosts share the directory of ticks, which raftsman cannot know of a hostPath volume.
        Workload::Fenced => template["metadata"]["annotations"][FENCING] = json!("freeze"),
        Workload::Unfenced => template["metadata"]["annotations"][FENCING] = json!("kubernetes"),
        _ => {}
    }
    template
}

/// The runs of all containers after `since`.
pub fn runs(ticks_dir: &Path, since: u64) -> Result<Vec<Run>> {
    let mut runs = Vec::new();

    for file in files::entries(ticks_dir)? {
        let file_name =
            file.file_name().and_then(|name| name.to_str()).context("a file of ticks has an invalid name")?;
        let text = files::read(&file)?;

        runs.extend(parse_runs(file_name, &text, since, ticks::now()?).with_context(|| file.display().to_string())?);
    }
    Ok(runs)
}

fn parse_runs(file_name: &str, text: &str, since: u64, now: u64) -> Result<Vec<Run>> {
    let fields: Vec<&str> = file_name.split('-').collect();
    let [workload, host, token, started] = fields[..] else { bail!("expected the name WORKLOAD-NODE-TOKEN-START") };

    let workload: Workload = parse(workload)?;
    let host = ticks::parse_host(host);
    let volume: u64 = token.parse().context("invalid token")?;
    let id = ticks::parse_tick(started)?;

    let times: Vec<u64> = text.split_whitespace().map(ticks::parse_tick).collect::<Result<_>>()?;
    let periods = ticks::periods(times, since, now).into_iter();

    Ok(periods
        .map(|ticks::Period { from, to, is_live }| Run { workload, host, id, volume, from, to, is_live })
        .collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::hosts::Host;

    #[test]
    fn the_file_name_identifies_the_run() -> Result<()> {
        let runs = parse_runs("local-n2-1234-8.07", "8.10\n8.61\n", 0, 9000)?;
        let [run] = runs[..] else { bail!("{runs:?}") };

        assert_eq!((run.workload, run.host, run.volume, run.id), (Workload::Local, Host::N2, 1234, 8070));
        assert_eq!((run.from, run.to, run.is_live), (8100, 8610, true));

        assert!(parse_runs("local-n2--8.07", "8.10\n", 0, 9000).is_err());
        Ok(())
    }
}
