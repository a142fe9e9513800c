//! Volumes that drivers have given to a pod: looked after while it runs, and taken back at its end.

use super::shared::Shared;
use super::worker::{Wanted, Worker};
use crate::tokens::PodTokens;
use crate::volumes::{self, Context, VolumeError};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use raftsman_runtime::border::PodStatus as Observed;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio_util::task::AbortOnDropHandle;

/// A driver that wants to publish again does so this often, as with the kubelet.
const EVERY: Duration = Duration::from_secs(90);

impl Worker {
    /// Has drivers attend to the pod's volumes as long as it runs.
    pub(super) fn tend_drivers(&mut self, wanted: &Wanted, observed: Option<&Observed>) {
        if !self.uses_volumes(wanted, observed) {
            self.attended = None;
            return;
        }
        if self.attended.is_none() && volumes::has_drivers(&wanted.pod, &self.shared.world.read()) {
            let (shared, tokens, news) =
                (Arc::clone(&self.shared), Arc::clone(&self.tokens), Arc::clone(&self.touched));
            let pod = Arc::clone(&wanted.pod);
            let attend = move || attend(Arc::clone(&shared), Arc::clone(&pod), Arc::clone(&tokens), Arc::clone(&news));
            let attend = crate::contain::keep(crate::plan::full_name(&wanted.pod), "attending to its volumes", attend);
            self.attended = Some(AbortOnDropHandle::new(tokio::spawn(attend)));
        }
    }

    /// Takes back what drivers have given to the pod. Its containers are gone.
    pub(super) async fn give_back(&self) -> Result<(), VolumeError> {
        let drivers = &self.shared.volumes.drivers;
        let devices = drivers.devices.give_back(&self.uid).await.map_err(|error| VolumeError(error.0));
        drivers.give_back(&self.uid).await.and(devices)
    }
}

async fn attend(shared: Arc<Shared>, pod: Arc<Pod>, tokens: Arc<PodTokens>, news: Arc<Notify>) {
    let uid = pod.metadata.uid.clone().unwrap_or_default();
    let (dir, group) = (shared.pods.pod_dir(&uid), Context::group(&pod));
    loop {
        tokens.want(volumes::asks(&pod, &shared.world.read()));
        let issued = tokens.bring(&pod, &dir, Timestamp::now()).await;
        let drivers = &shared.volumes.drivers;
        let (reports, again) = volumes::attend(drivers, &pod, group, &shared.world, &issued).await;
        reports.into_iter().for_each(|report| shared.outbox.volume(report));
        let pause = async {
            match again {
                true => tokio::time::sleep(EVERY).await,
                false => std::future::pending().await,
            }
        };
        tokio::select! {
            () = news.notified() => {}
            () = pause => {}
        }
    }
}
