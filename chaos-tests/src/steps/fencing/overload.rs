//! A node that is merely busy is not taken for a lost one.

use super::{TIMEOUT, longest_gap};
use crate::cluster::Cluster;
use crate::measurements::Measurements;
use crate::steps::heartbeat_log::HeartbeatLog;
use crate::steps::replicated_volume;
use anyhow::{Result, ensure};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

/// Saturates the CPUs and floods the nodes' streams: no node is declared dead, and no pod is frozen.
pub fn overloaded(c: &Cluster, _: &mut Measurements) -> Result<()> {
    let log = HeartbeatLog::new(c)?;
    c.apply(&log.pod("keeper", "freeze"))?;
    c.k("wait --for=condition=Ready pod/keeper --timeout=60s")?;
    c.wait("the pod writes heartbeats", TIMEOUT, || Ok(log.last("keeper").is_ok()))?;
    let first = log.last("keeper")?;

    let not_ready_events = |c: &Cluster| -> Result<usize> {
        Ok(c.k("get events -A --field-selector reason=NodeNotReady,involvedObject.kind=Node --no-headers")?
            .lines()
            .count())
    };
    let before = not_ready_events(c)?;

    replicated_volume::write_during(c, || overload(c))?;
    c.k("delete services -l flood=yes-it-is --timeout=60s")?;

    ensure!(not_ready_events(c)? == before, "a live node was declared dead");
    let last = log.last("keeper")?;
    ensure!((&last.node, &last.instance) == (&first.node, &first.instance), "the fenced pod was restarted");
    let gap = longest_gap(&log.heartbeats("keeper"));
    ensure!(gap < 10.0, "the fenced pod stalled for {gap} s");

    c.k("delete pod/keeper --timeout=30s").map(drop)
}

/// Floods the nodes while all CPUs are busy.
fn overload(c: &Cluster) -> Result<()> {
    let spinners = std::thread::available_parallelism().map_or(4, |cores| cores.get() * 2);
    let done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        for _ in 0..spinners {
            scope.spawn(|| {
                while !done.load(Relaxed) {
                    std::hint::spin_loop();
                }
            });
        }
        let flooded = flood(c);
        done.store(true, Relaxed);
        flooded
    })
}

/// Repeatedly updates large Services, which are streamed to every node.
fn flood(c: &Cluster) -> Result<()> {
    let filler = "x".repeat(20_000);
    let start = Instant::now();
    let mut round = 0;
    let mut succeeded = 0u32;
    let mut last = None;
    while start.elapsed() < Duration::from_secs(15) {
        let service = |n: u32| {
            format!(
                "---\napiVersion: v1\nkind: Service\nmetadata: {{name: flood-{n}, labels: {{flood: yes-it-is}}, annotations: {{round: \"{round}\", filler: {filler}}}}}\nspec: {{clusterIP: None, selector: {{app: nobody}}, ports: [{{port: 80}}]}}\n"
            )
        };
        let all: String = (0..40).map(service).collect();

        // An overloaded master may reject the request.
        let output = c.kubectl_with(&["apply", "--server-side", "-f", "-"], &all)?.ok();
        succeeded += u32::from(output.is_ok());
        last = output.err();
        round += 1;
    }

    ensure!(succeeded > 0, "nothing was written: {last:?}");
    Ok(())
}
