//! What must hold during a step: the bystander works, and what all tenants share stays ready and within its memory.

use super::processes;
use super::testbed::{GATEWAY_NAMESPACE, NODE, Testbed};
use super::user::{list_at, text_at};
use crate::cluster::Cluster;
use anyhow::{Context, Result, bail, ensure};
use serde_json::Value;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

const ROUND_INTERVAL: Duration = Duration::from_secs(2);

/// Runs `step` while the bystander works. What the step returns, such as open responses, is held until all is checked.
pub fn undisturbed<T>(c: &Cluster, step: impl FnOnce(&Testbed) -> Result<T>) -> Result<()> {
    let testbed = Testbed::open(c)?;
    let before = Readiness::read(&testbed)?;

    let held = repeat_during(|| testbed.bystander.work(), || step(&testbed))?;
    println!("        peak memory: {}", processes::check_peaks()?.join(", "));
    check_gateway(&testbed)?;
    drop(held);

    let after = Readiness::read(&testbed)?;
    ensure!(after == before, "readiness changed from {before:?} to {after:?}");
    Ok(())
}

/// Repeats the bystander's `round` while `step` runs. The last round begins after the step, when the other tenant is at
/// its limit.
pub fn repeat_during<T>(round: impl Fn() -> Result<()> + Send, step: impl FnOnce() -> Result<T>) -> Result<T> {
    std::thread::scope(|scope| {
        let (running, finished) = mpsc::channel::<()>();
        let rounds = scope.spawn(move || {
            while finished.recv_timeout(ROUND_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                round()?;
            }
            round()
        });

        let result = step();
        drop(running);

        match (result, rounds.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))) {
            (result, Ok(())) => result,
            (Ok(_), Err(disturbance)) => bail!("the bystander was disturbed: {disturbance:#}"),
            (Err(error), Err(disturbance)) => bail!("{error:#}; and the bystander was disturbed: {disturbance:#}"),
        }
    })
}

fn gateway_pod(testbed: &Testbed) -> Result<Value> {
    let list = testbed.admin.read(&testbed.admin.within(GATEWAY_NAMESPACE).collection("pods"))?;

    match list_at(&list, "/items")? {
        [pod] => Ok(pod.clone()),
        pods => bail!("the gateway has {} pods", pods.len()),
    }
}

/// The kernel enforces the gateway's memory limit, so exceeding it shows as a restart.
fn check_gateway(testbed: &Testbed) -> Result<()> {
    let pod = gateway_pod(testbed)?;
    let [container] = list_at(&pod, "/status/containerStatuses")? else { bail!("the gateway has several containers") };
    ensure!(container["ready"] == true && container["restartCount"] == 0, "the gateway failed: {container}");

    Ok(())
}

/// An object's Ready condition. The transition time reveals a lapse that is already over.
#[derive(Debug, PartialEq, Eq)]
struct Readiness {
    name: String,
    status: String,
    since: String,
}

impl Readiness {
    /// Of the node and the gateway.
    fn read(testbed: &Testbed) -> Result<[Self; 2]> {
        let node = testbed.admin.read(&format!("/api/v1/nodes/{NODE}"))?;

        Ok([Self::of(&node)?, Self::of(&gateway_pod(testbed)?)?])
    }

    fn of(object: &Value) -> Result<Self> {
        let name = text_at(object, "/metadata/name")?;
        let ready = list_at(object, "/status/conditions")?.iter().find(|condition| condition["type"] == "Ready");
        let ready = ready.with_context(|| format!("{name} has no Ready condition"))?;

        Ok(Self {
            name: name.to_owned(),
            status: text_at(ready, "/status")?.to_owned(),
            since: text_at(ready, "/lastTransitionTime")?.to_owned(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicBool, Ordering};

    #[test]
    fn a_disturbance_that_the_step_leaves_behind_fails_it() {
        let is_disturbed = AtomicBool::new(false);
        let round = || {
            ensure!(!is_disturbed.load(Ordering::SeqCst), "no response");
            Ok(())
        };
        let step = || {
            is_disturbed.store(true, Ordering::SeqCst);
            Ok(())
        };

        assert_eq!(repeat_during(round, step).unwrap_err().to_string(), "the bystander was disturbed: no response");
    }
}
