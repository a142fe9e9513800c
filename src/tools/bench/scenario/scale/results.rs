//! The results of `bench scale`, and their tables.

use crate::nodes::{Statistics, Traffic};
use crate::report::Machine;
use crate::scenario::median;
use raftsman_client::output::columns;
use serde::Serialize;

#[derive(Debug, Serialize)]
pub(super) struct Report {
    pub(super) machine: Machine,
    pub(super) nodes: u32,
    pub(super) without: Vec<Traffic>,
    pub(super) systems: Vec<Results>,
}

/// The measurements of one system so far.
#[derive(Debug, Clone, Default, Serialize)]
pub(super) struct Results {
    pub(super) system: &'static str,
    /// Before any node exists.
    pub(super) empty: Option<Rest>,
    /// With all nodes and no pods.
    pub(super) nodes_only: Option<Rest>,
    pub(super) sizes: Vec<Size>,
    pub(super) churn: Vec<Work>,
    pub(super) fairness: Option<Fairness>,
    /// The simulated nodes' counters after the last phase.
    pub(super) streams: Option<Statistics>,
    /// Why the run ended early.
    pub(super) error: Option<String>,
}

/// A period without requests from clients.
#[derive(Debug, Clone, Copy, Default, Serialize)]
pub(super) struct Rest {
    /// For Kubernetes, the sum of all its processes.
    pub(super) leader: Footprint,
    /// For each figure, the larger of the two followers'.
    pub(super) follower: Option<Footprint>,
    /// The sum of the control plane's processes.
    pub(super) total_cpu_percent: f64,
    /// The process of the simulated nodes.
    pub(super) nodes_cpu_percent: f64,
}

#[derive(Debug, Clone, Copy, Default, Serialize)]
pub(super) struct Footprint {
    /// Of one core.
    pub(super) cpu_percent: f64,
    pub(super) wake_ups_per_second: f64,
    pub(super) resident_mb: f64,
}

impl Footprint {
    pub(super) fn combine(self, other: Self, operation: fn(f64, f64) -> f64) -> Self {
        Self {
            cpu_percent: operation(self.cpu_percent, other.cpu_percent),
            wake_ups_per_second: operation(self.wake_ups_per_second, other.wake_ups_per_second),
            resident_mb: operation(self.resident_mb, other.resident_mb),
        }
    }
}

/// The cost of creating, replacing or deleting pods.
#[derive(Debug, Clone, Serialize)]
pub(super) struct Work {
    pub(super) operation: &'static str,
    pub(super) pods: u32,
    pub(super) seconds: f64,
    /// The control plane's CPU time, including a pause afterwards for deferred work.
    pub(super) cpu_ms_per_pod: f64,
    /// Without the CPU time that the same period takes with nodes only.
    pub(super) net_cpu_ms_per_pod: f64,
}

#[derive(Debug, Clone, Serialize)]
pub(super) struct Size {
    pub(super) pods: u32,
    /// From the previous size to this one.
    pub(super) growth: Work,
    pub(super) rest: Rest,
    /// The growth of one process's resident memory, divided by the added pods.
    pub(super) leader_kb_per_pod: f64,
    pub(super) follower_kb_per_pod: Option<f64>,
    /// During the growth. An election distorts the figures per pod.
    pub(super) elections: Option<f64>,
    pub(super) status_seconds: Option<f64>,
    pub(super) dashboard_seconds: Option<f64>,
    /// For each figure, the median of `kills`.
    pub(super) failover: Option<Outage>,
    /// Each kill of the leader.
    pub(super) kills: Vec<Outage>,
    pub(super) restart: Option<Outage>,
}

impl Size {
    pub(super) fn record_kill(&mut self, outage: Outage) {
        self.kills.push(outage);
        self.failover = Some(Outage::aggregate(&self.kills, median));
    }

    /// For each figure, the worst of `kills`; `None` unless there are several.
    fn worst_failover(&self) -> Option<Outage> {
        (self.kills.len() > 1).then(|| Outage::aggregate(&self.kills, worst))
    }
}

fn worst(seconds: Vec<f64>) -> f64 {
    seconds.into_iter().fold(0.0, f64::max)
}

/// Seconds until a new Deployment of one pod has reached each stage.
#[derive(Debug, Clone, Copy, Serialize)]
pub(super) struct Probe {
    pub(super) written: f64,
    pub(super) bound: f64,
    pub(super) running: f64,
}

/// Seconds from the kill of the leader, or from the start of all masters.
#[derive(Debug, Clone, Copy, Serialize)]
pub(super) struct Outage {
    #[serde(flatten)]
    pub(super) probe: Probe,
    /// Until every node has a complete stream again; measured after the probe, so never less than `running`.
    pub(super) nodes_synced: f64,
}

impl Outage {
    /// Applies `statistic` to each figure separately.
    fn aggregate(outages: &[Self], statistic: fn(Vec<f64>) -> f64) -> Self {
        let of = |figure: fn(&Self) -> f64| statistic(outages.iter().map(figure).collect());

        let probe = Probe {
            written: of(|outage| outage.probe.written),
            bound: of(|outage| outage.probe.bound),
            running: of(|outage| outage.probe.running),
        };

        Self { probe, nodes_synced: of(|outage| outage.nodes_synced) }
    }
}

#[derive(Debug, Clone, Serialize)]
pub(super) struct Fairness {
    pub(super) backlog: u32,
    /// Until all pods of the backlog run.
    pub(super) backlog_seconds: f64,
    /// Seconds until each probe's pod runs.
    pub(super) probes: Vec<f64>,
}

/// One table per system, with a column per size.
pub(super) fn tables(report: &Report) -> String {
    let mut text = String::new();
    for results in &report.systems {
        text.push_str(&size_table(results));

        if !results.churn.is_empty() {
            let mut rows = vec![["CHURN", "PODS", "SECONDS", "CPU MS/POD", "NET CPU MS/POD"].map(str::to_owned)];
            for work in &results.churn {
                let [seconds, cpu, net] =
                    [work.seconds, work.cpu_ms_per_pod, work.net_cpu_ms_per_pod].map(|value| format!("{value:.2}"));
                rows.push([work.operation.to_owned(), work.pods.to_string(), seconds, cpu, net]);
            }
            text.push_str(&format!("\n{}", columns(&rows)));
        }

        if let Some(Fairness { backlog, backlog_seconds, probes }) = &results.fairness {
            let count = probes.len();
            let worst = worst(probes.clone());
            let median = median(probes.clone());
            text.push_str(&format!(
                "\nbehind a backlog of {backlog} pods ({backlog_seconds:.1} s), {count} small Deployments ran after \
                 {median:.2} s (median), at most {worst:.2} s\n"
            ));
        }

        if let Some(streams) = &results.streams {
            text.push_str(&format!("\nnodes: {streams}\n"));
        }
        if let Some(error) = &results.error {
            text.push_str(&format!("\nincomplete: {error}\n"));
        }
        text.push('\n');
    }

    format!("{text}{} nodes; {}, fsync on\n", report.nodes, report.machine)
}

/// A row's title, its decimal places, and its value in a column.
type Row<T> = (&'static str, usize, fn(&T) -> Option<f64>);

const REST_ROWS: [Row<Rest>; 7] = [
    ("memory, MB", 0, |rest| Some(rest.leader.resident_mb)),
    ("memory of a follower, MB", 0, |rest| Some(rest.follower?.resident_mb)),
    ("CPU at rest, %", 1, |rest| Some(rest.leader.cpu_percent)),
    ("CPU of a follower at rest, %", 1, |rest| Some(rest.follower?.cpu_percent)),
    ("CPU of the simulated nodes at rest, %", 1, |rest| Some(rest.nodes_cpu_percent)),
    ("wake-ups per second", 0, |rest| Some(rest.leader.wake_ups_per_second)),
    ("wake-ups per second of a follower", 0, |rest| Some(rest.follower?.wake_ups_per_second)),
];

const SIZE_ROWS: [Row<Size>; 20] = [
    ("memory per further pod, KB", 1, |size| Some(size.leader_kb_per_pod)),
    ("memory of a follower per further pod, KB", 1, |size| size.follower_kb_per_pod),
    ("pods started per second", 0, |size| Some(f64::from(size.growth.pods) / size.growth.seconds)),
    ("total CPU per pod, ms", 2, |size| Some(size.growth.cpu_ms_per_pod)),
    ("total CPU per pod above rest, ms", 2, |size| Some(size.growth.net_cpu_ms_per_pod)),
    ("elections during growth", 0, |size| size.elections),
    ("raftsman status, s", 2, |size| size.status_seconds),
    ("requests of the dashboard's first page, s", 2, |size| size.dashboard_seconds),
    ("leader killed: first write, s", 2, |size| Some(size.failover?.probe.written)),
    ("leader killed: new pod bound, s", 2, |size| Some(size.failover?.probe.bound)),
    ("leader killed: new pod running, s", 2, |size| Some(size.failover?.probe.running)),
    ("leader killed: all nodes synced, s", 2, |size| Some(size.failover?.nodes_synced)),
    ("leader killed: number of kills (times are medians)", 0, |size| {
        size.worst_failover().map(|_| size.kills.len() as f64)
    }),
    ("worst kill: first write, s", 2, |size| Some(size.worst_failover()?.probe.written)),
    ("worst kill: new pod bound, s", 2, |size| Some(size.worst_failover()?.probe.bound)),
    ("worst kill: new pod running, s", 2, |size| Some(size.worst_failover()?.probe.running)),
    ("worst kill: all nodes synced, s", 2, |size| Some(size.worst_failover()?.nodes_synced)),
    ("all restarted: first write, s", 2, |size| Some(size.restart?.probe.written)),
    ("all restarted: new pod running, s", 2, |size| Some(size.restart?.probe.running)),
    ("all restarted: all nodes synced, s", 2, |size| Some(size.restart?.nodes_synced)),
];

fn size_table(results: &Results) -> String {
    let scope = if results.system == "raftsman" { "LEADER" } else { "ALL PROCESSES" };
    let mut head = vec![format!("{} ({scope})", results.system.to_uppercase()), "EMPTY".into(), "NODES ONLY".into()];
    head.extend(results.sizes.iter().map(|size| format!("{} PODS", size.pods)));

    let mut rows = vec![head];
    let mut add_row = |title: &str, decimals: usize, values: Vec<Option<f64>>| {
        if values.iter().any(Option::is_some) {
            let cell = |value: Option<f64>| value.map_or_else(|| "-".to_owned(), |value| format!("{value:.decimals$}"));
            rows.push(std::iter::once(title.to_owned()).chain(values.into_iter().map(cell)).collect());
        }
    };

    for (title, decimals, value) in REST_ROWS {
        let rests =
            [results.empty, results.nodes_only].into_iter().chain(results.sizes.iter().map(|size| Some(size.rest)));
        add_row(title, decimals, rests.map(|rest| value(&rest?)).collect());
    }
    for (title, decimals, value) in SIZE_ROWS {
        add_row(title, decimals, [None, None].into_iter().chain(results.sizes.iter().map(value)).collect());
    }

    columns(&rows)
}
