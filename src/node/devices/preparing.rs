//! Has the claims of pods prepared and taken back. Whoever waits for a driver here holds up the pods of that claim and no others.

use super::DeviceError;
use super::cdi::{self, Edits};
use super::claim::{Claim, cdi_ids};
use super::plugins::Plugins;
use super::record::Records;
use crate::contain::{blocking, caught};
use crate::plan::retry_delay;
use crate::world::World;
use k8s_openapi::api::core::v1::{Container, Pod};
use parking_lot::Mutex;
use raftsman_api::devices;
use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::sync::OwnedMutexGuard;

/// What is under way for a pod.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Work {
    /// `again`: it was asked for once more meanwhile, perhaps because what it lacked has come.
    Preparing { again: bool },
    /// Its claims are taken back, for as long as that takes.
    Leaving,
}

/// The devices of this node's pods.
pub struct Devices {
    /// Their drivers.
    pub plugins: Plugins,
    records: Records,
    /// Where files say what the names of devices stand for; a later directory goes over an earlier one.
    specs: Vec<PathBuf>,
    work: Mutex<HashMap<String, Work>>,
    /// Pods and claims that are being worked at, by their uids. A pod is locked before its claims.
    busy: Mutex<HashMap<String, Arc<tokio::sync::Mutex<()>>>>,
}

impl Devices {
    /// Those that an earlier agent with this kubelet's directory has left. Blocks.
    pub fn new(kubelet: &Path) -> Self {
        Self::with_specs(kubelet, cdi::DIRECTORIES.map(PathBuf::from).into())
    }

    pub(super) fn with_specs(kubelet: &Path, specs: Vec<PathBuf>) -> Self {
        let (plugins, work, busy) = Default::default();
        Self { plugins, records: Records::read(kubelet.join("device_claims")), specs, work, busy }
    }

    async fn alone(&self, uid: &str) -> OwnedMutexGuard<()> {
        let lock = {
            let mut busy = self.busy.lock();
            busy.retain(|_, lock| Arc::strong_count(lock) > 1);
            Arc::clone(busy.entry(uid.to_owned()).or_default())
        };
        lock.lock_owned().await
    }

    /// Whether the pod has its devices. If not, they are asked for, and `done` hears how that went. `begun`: something of the
    /// pod runs here or has run.
    ///
    /// # Errors
    /// Its claims do not let it have any.
    pub fn want(
        self: &Arc<Self>,
        pod: &Pod,
        begun: bool,
        world: &World,
        done: impl Fn(Result<(), DeviceError>) + Send + 'static,
    ) -> Result<bool, DeviceError> {
        let uid = pod.metadata.uid.clone().unwrap_or_default();
        let held = self.records.of(&uid);
        let is_ready = |entry: &str| {
            held.iter().any(|claim| claim.prepared.is_some() && claim.entries.iter().any(|own| own == entry))
        };
        if devices::of_pod(pod).all(|(entry, _)| is_ready(entry)) {
            return Ok(true);
        }
        let claims = match Claim::all(pod, world) {
            Ok(claims) => claims,
            // It was begun by a version that gave no devices, and goes on without: now records come first.
            Err(_) if begun && held.is_empty() => return Ok(true),
            Err(error) => return Err(error),
        };
        let mut work = self.work.lock();
        match work.get_mut(&uid) {
            Some(Work::Preparing { again }) => *again = true,
            Some(Work::Leaving) => {}
            None => {
                work.insert(uid.clone(), Work::Preparing { again: false });
                let devices = Arc::clone(self);
                tokio::spawn(async move {
                    let outcome = devices.attempt(&uid, &claims).await;
                    done(outcome);
                });
            }
        }
        Ok(false)
    }

    async fn attempt(&self, pod: &str, claims: &[Claim]) -> Result<(), DeviceError> {
        loop {
            let done = caught(self.prepare(pod, claims)).await;
            let done =
                done.unwrap_or_else(|panic| Err(DeviceError(panic.log(pod, "preparing its devices").to_string())));
            let mut work = self.work.lock();
            match work.get_mut(pod) {
                Some(Work::Preparing { again }) if *again && done.is_err() => *again = false,
                Some(Work::Preparing { .. }) => {
                    work.remove(pod);
                    return done;
                }
                _ => return done,
            }
        }
    }

    async fn prepare(&self, pod: &str, claims: &[Claim]) -> Result<(), DeviceError> {
        let _pod = self.alone(pod).await;
        for claim in claims {
            if !matches!(self.work.lock().get(pod), Some(Work::Preparing { .. })) {
                return Err(DeviceError("the pod has ended".to_owned()));
            }
            let _claim = self.alone(&claim.uid).await;
            if self.records.of(pod).iter().any(|held| held.uid == claim.uid && held.prepared.is_some()) {
                continue;
            }
            if let Some(other) = self.records.of_others(pod, |other| other.precedes(claim)) {
                let (name, other) = (&claim.name, format!("{}/{}", other.namespace, other.name));
                return Err(DeviceError(format!(
                    "ResourceClaim {name}: its devices are not yet taken back from {other}"
                )));
            }
            let shared = self.records.of_others(pod, |other| other.is(claim) && other.prepared.is_some());
            let prepared = match shared.and_then(|other| other.prepared) {
                Some(prepared) => prepared,
                None => {
                    let plugins =
                        claim.drivers.iter().map(|name| self.plugins.get(name)).collect::<Result<Vec<_>, _>>()?;
                    self.records.keep(pod, claim).await?;
                    let mut all = Vec::new();
                    for plugin in plugins {
                        all.extend(plugin.prepare(claim).await?);
                    }
                    all
                }
            };
            self.records.keep(pod, &Claim { prepared: Some(prepared), ..claim.clone() }).await?;
        }
        Ok(())
    }

    /// What a container gets of its pod's devices.
    ///
    /// # Errors
    /// No file of this machine says what one of them is, or what it says is not there.
    pub async fn edits(&self, pod: &str, container: &Container) -> Result<Edits, DeviceError> {
        let ids = cdi_ids(&self.records.of(pod), container);
        if ids.is_empty() {
            return Ok(Edits::default());
        }
        let specs = self.specs.clone();
        blocking(move || cdi::resolve(&specs, &ids)).await.map_err(|panic| DeviceError(panic.to_string()))?
    }

    /// The pod has devices, or is getting some, and nobody is taking them back yet.
    pub fn holds(&self, pod: &str) -> bool {
        let work = self.work.lock().get(pod).copied();
        work.map_or_else(|| !self.records.of(pod).is_empty(), |work| work != Work::Leaving)
    }

    /// Takes back the devices of a pod whose containers have ended.
    ///
    /// # Errors
    /// A driver has not done it. It is asked again until it has, whether or not the caller does so too.
    pub async fn give_back(self: &Arc<Self>, pod: &str) -> Result<(), DeviceError> {
        if self.work.lock().insert(pod.to_owned(), Work::Leaving) == Some(Work::Leaving) {
            return self.unprepare(pod).await;
        }
        let done = self.unprepare(pod).await;
        if done.is_ok() {
            self.work.lock().remove(pod);
        } else {
            tokio::spawn(Arc::clone(self).insist(pod.to_owned()));
        }
        done
    }

    /// Takes back what pods have left that are not here any more.
    pub fn tidy(self: &Arc<Self>, has: impl Fn(&str) -> bool) {
        for pod in self.records.pods().into_iter().filter(|pod| !has(pod)) {
            if self.work.lock().insert(pod.clone(), Work::Leaving) != Some(Work::Leaving) {
                tokio::spawn(Arc::clone(self).insist(pod));
            }
        }
    }

    async fn insist(self: Arc<Self>, pod: String) {
        for failures in 1..u32::MAX {
            let came = self.plugins.came.notified();
            let Err(error) = self.unprepare(&pod).await else { break };
            tracing::warn!(uid = pod, %error, "the devices of a pod that has ended are not taken back yet");
            let _ = tokio::time::timeout(retry_delay(failures), came).await;
        }
        self.work.lock().remove(&pod);
    }

    /// Goes on after a claim that fails: its driver may be the only one that is away.
    async fn unprepare(&self, pod: &str) -> Result<(), DeviceError> {
        let _pod = self.alone(pod).await;
        let mut done = Ok(());
        for claim in self.records.of(pod) {
            done = done.and(self.unprepare_claim(pod, claim).await);
        }
        done
    }

    async fn unprepare_claim(&self, pod: &str, claim: Claim) -> Result<(), DeviceError> {
        let _claim = self.alone(&claim.uid).await;
        if self.records.of_others(pod, |other| other.uid == claim.uid).is_none() {
            // Whatever comes of the calls, no other pod may take it for prepared.
            let claim = Claim { prepared: None, ..claim.clone() };
            self.records.keep(pod, &claim).await?;
            for driver in &claim.drivers {
                self.plugins.get(driver)?.unprepare(&claim).await?;
            }
        }
        self.records.forget(pod, &claim).await
    }
}
