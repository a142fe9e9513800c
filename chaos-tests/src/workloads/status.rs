//! Asks `raftsman status`, and each master for the list that the dashboard reads, while something is known to be broken.
//! That includes any workload without a ready pod. So that a run has at least one, it starts with such a Deployment.

use super::unready::{self, UnreadyWorkloads};
use super::{Context, Workload};
use crate::checks::DETECTION_TIME;
use crate::lab::ApiResult;
use crate::record::{KnownOutage, OutageKind, StatusSample};
use crate::schedule::{FaultSpec, HostSelector};
use crate::steps::BUSYBOX;
use anyhow::{Result, bail};
use async_trait::async_trait;
use futures::future::join_all;
use http::Method;
use parking_lot::Mutex;
use raftsman_apimachinery::value::At as _;
use serde_json::{Value, json};
use std::time::Duration;

pub(super) const NAMESPACE: &str = "chaos-status";
const DEPLOYMENT: &str = "unschedulable";
const DEPLOYMENT_LIFETIME: Duration = Duration::from_secs(30);

const SAMPLE_INTERVAL: Duration = Duration::from_secs(2);
const CLEAR_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) struct Status {
    /// A restore could bring the Deployment back, so a run with one has none.
    pub has_deployment: bool,
}

/// What a fault certainly breaks for as long as it lasts, with the hosts.
pub(crate) fn broken_by(
    fault: &FaultSpec,
    masters: &[String],
    resolve: impl Fn(&HostSelector) -> Option<String>,
) -> Vec<(OutageKind, String)> {
    let (kind, hosts) = match fault {
        FaultSpec::Kill { who }
        | FaultSpec::Terminate { who }
        | FaultSpec::Pause { who }
        | FaultSpec::HostLoss { who } => (OutageKind::DeadHost, std::slice::from_ref(who)),
        FaultSpec::PowerCut { who } => (OutageKind::DeadHost, who.as_slice()),
        FaultSpec::Unplug { who } => (OutageKind::CutOffHost, std::slice::from_ref(who)),
        FaultSpec::Partition { from, to, one_way: false } if from.len() == 1 => {
            let sides: Vec<String> = from.iter().chain(to).filter_map(&resolve).collect();
            let reaches_no_master = masters.iter().all(|master| sides.contains(master));
            (OutageKind::CutOffHost, if reaches_no_master { from.as_slice() } else { &[] })
        }
        FaultSpec::FullDisk { who } => (OutageKind::FullDisk, std::slice::from_ref(who)),
        FaultSpec::QuorumLoss { .. } => return vec![(OutageKind::LostQuorum, String::new())],
        _ => return Vec::new(),
    };

    hosts.iter().filter_map(resolve).map(|host| (kind, host)).collect()
}

/// Reads a ProblemList, or the JSON of `raftsman status`. Anything else is neither current nor clear.
fn read_list(list: &Value) -> StatusSample {
    let problems = || list.list("problems").iter().filter(|entry| entry.text("severity") == "problem");
    let is_current = matches!(list.text("state"), "ok" | "problems");
    let unready = problems().filter(|entry| entry.text("summary").contains("no pod is ready"));

    StatusSample {
        is_current,
        is_cluster_clear: is_current && problems().all(|entry| entry.text("scope") != "cluster"),
        subjects: problems().map(|entry| entry.text("object.name").to_owned()).collect(),
        unready_workloads: unready.map(|entry| entry.text("object.name").to_owned()).collect(),
        detail: format!(
            "{}: {:?}",
            list.text("state"),
            problems().map(|entry| entry.text("summary")).collect::<Vec<_>>()
        ),
        ..StatusSample::default()
    }
}

async fn ask_cli(c: &Context, flags: String) -> StatusSample {
    let at = c.now();
    let cluster = c.cluster.clone();
    let line = format!("status {flags} -o json");

    let sample = match tokio::task::spawn_blocking(move || cluster.raftsman(&line)).await {
        Ok(Ok(output)) => {
            let list = read_list(&serde_json::from_str(&output.stdout).unwrap_or_default());
            let detail = format!("exit code {}, {} {}", output.code, list.detail, output.stderr.trim());
            StatusSample { is_cluster_clear: output.code == 0, detail, ..list }
        }
        failure => {
            StatusSample { detail: format!("{:?}", failure.map(|result| result.err())), ..StatusSample::default() }
        }
    };

    StatusSample { source: format!("raftsman status {flags}"), at, ended: c.now(), ..sample }
}

async fn ask_master(c: &Context, index: usize) -> StatusSample {
    let at = c.now();

    let sample = match c.api.get(index, "/raftsman/v1/problems").await {
        Ok(list) => read_list(&list),
        Err(error) => StatusSample { detail: format!("{error:#}"), ..StatusSample::default() },
    };

    StatusSample { source: format!("the list of {}", c.api.name(index)), at, ended: c.now(), ..sample }
}

/// With a context, `status` treats the cluster as a remote one, and cannot see its processes.
async fn ask_all(c: &Context) -> Vec<StatusSample> {
    let commands = ["--name", "--context"].map(|flag| ask_cli(c, format!("{flag} {}", c.cluster.name)));
    let masters = (0..c.api.names().len()).map(|index| ask_master(c, index));

    let (commands, masters) = futures::join!(join_all(commands), join_all(masters));
    [commands, masters].concat()
}

async fn delete_deployment(c: &Context) -> Result<()> {
    let now = c.now();
    for outage in c.record.lock().known_outages.iter_mut().filter(|outage| outage.subject == DEPLOYMENT) {
        outage.until = outage.until.min(now);
    }

    let path = format!("/apis/apps/v1/namespaces/{NAMESPACE}/deployments/{DEPLOYMENT}");
    for index in 0..c.api.names().len() {
        if let ApiResult::Response(200 | 202 | 404, _) = c.api.request(index, Method::DELETE, &path, None).await {
            return Ok(());
        }
    }
    bail!("no master deleted {path}")
}

async fn follow_workloads(c: &Context, workloads: &Mutex<UnreadyWorkloads>) {
    let mut master = 0;

    while !c.is_stopped() {
        let began = c.now();
        match unready::read(c, master).await {
            Ok(found) => workloads.lock().observe(found, began, c.now(), &mut c.record.lock().known_outages),
            Err(_) => master = (master + 1) % c.api.names().len().max(1),
        }

        c.pause(SAMPLE_INTERVAL).await;
    }
}

/// Whether something has been broken for long enough. The commands cost CPU time that other checks measure.
fn is_sample_due(c: &Context, workloads: &Mutex<UnreadyWorkloads>) -> bool {
    let now = c.now();
    let workloads = workloads.lock();
    let record = c.record.lock();

    let lasting = record.known_outages.iter().filter(|outage| now < outage.until).map(|outage| outage.from);
    lasting.chain(workloads.oldest(&record.known_outages)).any(|from| from + DETECTION_TIME <= now)
}

async fn take_samples(c: &Context, workloads: &Mutex<UnreadyWorkloads>, mut has_deployment: bool) {
    while !c.is_stopped() {
        if has_deployment && c.now() >= DEPLOYMENT_LIFETIME {
            has_deployment = delete_deployment(c).await.is_err();
        }

        if is_sample_due(c, workloads) {
            let samples = ask_all(c).await;
            c.record.lock().status_samples.extend(samples);
        }

        c.pause(SAMPLE_INTERVAL).await;
    }
}

#[async_trait]
impl Workload for Status {
    fn name(&self) -> &'static str {
        "status"
    }

    async fn prepare(&self, c: &Context) -> Result<()> {
        if !self.has_deployment {
            return Ok(());
        }

        // Its pod fits no node, and so costs nothing.
        let labels = json!({ "app": DEPLOYMENT });
        let pod = json!({ "nodeSelector": labels, "containers": [{ "name": "c", "image": BUSYBOX }] });
        let namespace = json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": { "name": NAMESPACE } });
        let deployment = json!({
            "apiVersion": "apps/v1", "kind": "Deployment", "metadata": { "namespace": NAMESPACE, "name": DEPLOYMENT },
            "spec": { "selector": { "matchLabels": labels }, "template": { "metadata": { "labels": labels }, "spec": pod } },
        });
        c.cluster.apply(&namespace.to_string())?;
        c.cluster.apply(&deployment.to_string())?;

        // This outage needs no reads as evidence, so the invariant is exercised however slow they are.
        c.record.lock().known_outages.push(KnownOutage {
            kind: OutageKind::UnreadyWorkload,
            subject: DEPLOYMENT.to_owned(),
            fault: None,
            from: Duration::ZERO,
            until: Duration::MAX,
        });
        Ok(())
    }

    async fn run(&self, c: &Context) -> Result<()> {
        // Side by side, because a read from a dead master would delay the samples past the end of an outage.
        let workloads = Mutex::new(UnreadyWorkloads::default());
        futures::join!(follow_workloads(c, &workloads), take_samples(c, &workloads, self.has_deployment));

        Ok(())
    }

    async fn finish(&self, c: &Context) -> Result<()> {
        delete_deployment(c).await?;

        let is_clear = |samples: &Vec<StatusSample>| {
            samples.iter().all(|sample| sample.is_cluster_clear && sample.unready_workloads.is_empty())
        };
        let samples = c.sample_until(CLEAR_TIMEOUT, SAMPLE_INTERVAL, || ask_after_recovery(c), is_clear).await?;

        c.record.lock().final_status = samples;
        Ok(())
    }
}

async fn ask_after_recovery(c: &Context) -> Result<Vec<StatusSample>> {
    let mut samples = ask_all(c).await;

    // Whether a workload recovers is another invariant's concern. Until it does, it is rightly listed.
    for workload in unready::read(c, 0).await.unwrap_or_default() {
        for sample in &mut samples {
            sample.unready_workloads.remove(&workload.name);
        }
    }
    Ok(samples)
}
