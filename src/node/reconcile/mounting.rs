//! A pod's volumes, prepared on threads of their own: a server that does not answer holds up nothing but its pod's start.

use super::worker::{Shown, Wake, Worker};
use crate::contain::{Panicked, blocking, caught};
use crate::images::pull_secrets;
use crate::plan::{Message, Retry, VolumeState, full_name};
use crate::spec::{Bound, Environment};
use crate::volumes::{self, VolumeError};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Container, Pod};
use raftsman_runtime::border::PodStatus as Observed;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::task::JoinHandle;

/// Where the volumes are on the host, by name.
pub type Places = BTreeMap<String, PathBuf>;

/// Parts of volumes that are being looked up.
pub type Binding = JoinHandle<Result<Result<Bound, VolumeError>, Panicked>>;

/// A part of a volume that takes longer belongs to a server that does not answer.
const PATIENCE: Duration = Duration::from_secs(10);

impl Worker {
    pub(super) fn set_up_volumes(&mut self, pod: &Arc<Pod>, observed: Option<&Observed>) {
        let last = match std::mem::take(&mut self.memory.volumes) {
            VolumeState::Failed(retry) => Some(retry),
            _ => None,
        };
        let awaited = volumes::awaited(pod, &self.shared.world.read());
        if let Some(what) = awaited.or_else(|| self.awaited_devices(pod, observed)) {
            // Nothing has gone wrong: news of it makes this due at once.
            let retry = Retry::next(last.as_ref(), Timestamp::now(), "WaitingForVolumes", what);
            self.memory.volumes = VolumeState::Failed(retry);
            return;
        }
        self.memory.volumes = VolumeState::Working { since: Timestamp::now(), last };
        self.shown = Shown::of(pod);
        let facts = self.shared.facts(observed.map_or(&[][..], |observed| &observed.addresses[..]));
        let (pods, uid, waker) = (Arc::clone(&self.shared.pods), self.uid.clone(), self.waker.clone());
        let (dir, world) = (pods.pod_dir(&uid), Arc::clone(&self.shared.world));
        let host = Arc::clone(&self.shared.volumes);
        let (name, pod, removed) = (full_name(pod), Arc::clone(pod), Arc::clone(&self.removed));
        let (tokens, images, teller) = (Arc::clone(&self.tokens), Arc::clone(&self.shared.images), self.teller());
        let secrets = pull_secrets(&pod, &world.read());
        tokens.want(volumes::asks(&pod, &world.read()));
        let drivers = Arc::clone(&host.drivers);
        tokio::spawn(async move {
            let tokens = tokens.bring(&pod, &dir, Timestamp::now()).await;
            let tell = |message| teller(&pod, None, message);
            let mounted = caught(Self::mount_images(images.as_ref(), &pod, &secrets, &dir, tell)).await;
            let done = match mounted {
                Ok(Ok(())) => blocking(move || volumes::set_up(&pod, &facts, &dir, &host, &world, &tokens)).await,
                Ok(Err(error)) => Ok(Err(error)),
                Err(panic) => Err(panic),
            };
            let done =
                done.unwrap_or_else(|panic| Err(VolumeError(panic.log(&name, "preparing its volumes").to_string())));
            let unheard = waker.send(Wake::Volumes(done)).await.is_err();
            // An agent that ends leaves its pods as they are.
            if unheard && removed.load(Ordering::SeqCst) {
                // The pod went without waiting any longer: what came too late goes too.
                if let Err(error) = pods.remove_pod(&uid).await {
                    tracing::warn!(pod = name, %error, "a volume that was ready after its pod had gone is left over");
                }
                drivers.tidy(|other| other != uid);
            }
        });
    }

    /// An ephemeral container may mount a volume that no other one does: it is prepared then.
    pub(super) fn want_volumes(&mut self, pod: &Pod) {
        let ready = self.memory.volumes == VolumeState::Ready;
        if ready && volumes::names(pod).iter().any(|name| !self.places.contains_key(name)) {
            self.memory.volumes = VolumeState::Absent;
        }
    }

    /// They are ready, or one cannot be.
    pub(super) fn volumes_ready(&mut self, done: Result<Places, VolumeError>) {
        let VolumeState::Working { last, .. } = &self.memory.volumes else { return };
        self.memory.volumes = match done {
            Ok(places) => {
                self.places = places;
                VolumeState::Ready
            }
            Err(error) => {
                let retry = Retry::next(last.as_ref(), Timestamp::now(), "FailedMount", error.to_string());
                let pod = Arc::clone(&self.wanted.borrow().pod);
                self.tell_event(&pod, None, Message::failed_mount(&error.to_string()));
                VolumeState::Failed(retry)
            }
        };
    }

    /// The container's mounts. Parts of volumes are looked up on the disk: one look-up at a time, for some never end.
    pub(super) async fn bind(
        &mut self,
        pod: &Arc<Pod>,
        container: &Container,
        env: &Arc<Environment>,
    ) -> Result<Bound, VolumeError> {
        let silent = || {
            VolumeError(format!(
                "a subPath of container {:?} is not found out: its volume does not answer",
                container.name
            ))
        };
        if self.binding.as_ref().is_some_and(|binding| !binding.is_finished()) {
            return Err(silent());
        }
        let (pod, container_copy, env) = (Arc::clone(pod), container.clone(), Arc::clone(env));
        let (places, dir) = (self.places.clone(), self.shared.pods.pod_dir(&self.uid));
        let work = move || {
            let mounts = volumes::bind(&pod, &container_copy, &places, &dir, |name| env.get(name).map(str::to_owned))?;
            Ok(Bound { mounts, devices: volumes::devices(&pod, &container_copy, &places)? })
        };
        let binding = self.binding.insert(tokio::spawn(blocking(work)));
        let Ok(done) = tokio::time::timeout(PATIENCE, binding).await else { return Err(silent()) };
        self.binding = None;
        match done {
            Ok(Ok(mounts)) => mounts,
            Ok(Err(panic)) => Err(VolumeError(panic.log(&self.uid, "looking up parts of its volumes").to_string())),
            Err(error) => Err(VolumeError(error.to_string())),
        }
    }
}
