//! Serves the mounted volumes, and keeps their pods' leases.

use super::{Process, keeper_command};
use crate::protocol::{AttachmentId, Mount, MountState};
use bytes::Bytes;
use futures::FutureExt as _;
use raftsman_api::replicated::{LEASE_DURATION, revocation_grace};
use raftsman_blocks::{Attachment, BlockDevice as _, Claim, Error, IoError, Lineage, Renewal};
use raftsman_node_block_device::{self as block_device, BlockStore, ServeEnd, Server, StoreError};
use raftsman_runtime::VolumeLease;
use raftsman_util::task;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use tokio_util::task::AbortOnDropHandle;

const RENEWAL_INTERVAL: Duration = Duration::from_secs(1);
/// A volume without a quorum delays the renewal of all others by this much.
const RENEWAL_TIMEOUT: Duration = Duration::from_millis(1500);
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// For a supervisor to act on the expiry of its pod's lease.
const STOP_MARGIN: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct Mounts {
    /// Of the settings in use.
    pub serial: u64,
    volumes: BTreeMap<String, ServedVolume>,
    pods: BTreeMap<String, LeasedPod>,
    is_configured: bool,
}

struct ServedVolume {
    mount: Mount,
    lease: Lease,
    _task: AbortOnDropHandle<()>,
}

struct LeasedPod {
    volumes: BTreeSet<String>,
    page: VolumeLease,
}

/// The weakest comes first, so a pod's lease is the minimum of its volumes'.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Lease {
    Ended,
    /// This process has not renewed it yet.
    Unknown,
    /// On `CLOCK_BOOTTIME`.
    Until(Duration),
}

impl Mounts {
    pub fn is_serving(&self, name: &str) -> bool {
        self.volumes.get(name).is_some_and(|volume| volume.lease != Lease::Ended)
    }

    pub fn set_pods(&mut self, lease_dir: &Path, pods: BTreeMap<String, BTreeSet<String>>) -> io::Result<()> {
        self.pods.retain(|uid, _| pods.contains_key(uid));

        // What an earlier process has granted stays valid, so that replacing it freezes nothing.
        let is_takeover = !std::mem::replace(&mut self.is_configured, true);

        for (uid, volumes) in pods {
            if self.pods.get(&uid).is_some_and(|pod| pod.volumes == volumes) {
                continue;
            }

            let page = VolumeLease::open(lease_dir, &uid)?;
            if !is_takeover {
                page.set_expiry(Duration::ZERO);
            }
            self.pods.insert(uid, LeasedPod { volumes, page });
        }

        self.write_leases();
        Ok(())
    }

    /// Has the volume's pods killed. Returns how long they may still run, because a supervisor reads the lease only when
    /// it expires.
    fn end(&mut self, name: &str, mount: Mount, now: Duration) -> Duration {
        let Some(volume) = self.volumes.get_mut(name).filter(|volume| volume.mount == mount) else {
            return Duration::ZERO;
        };
        let expiry = match std::mem::replace(&mut volume.lease, Lease::Ended) {
            Lease::Until(expiry) => expiry,
            Lease::Unknown | Lease::Ended => now + LEASE_DURATION,
        };
        self.write_leases();

        let is_used = self.pods.values().any(|pod| pod.volumes.contains(name));
        if is_used { (expiry + STOP_MARGIN).saturating_sub(now) } else { Duration::ZERO }
    }

    fn write_leases(&self) {
        for pod in self.pods.values() {
            let leases =
                pod.volumes.iter().map(|name| self.volumes.get(name).map_or(Lease::Ended, |volume| volume.lease));
            match leases.min() {
                Some(Lease::Ended) => pod.page.end(),
                Some(Lease::Until(expiry)) => pod.page.set_expiry(expiry),
                Some(Lease::Unknown) | None => {}
            }
        }
    }
}

/// Why a volume is not being served.
enum Interruption {
    Transient(String),
    Final(String),
}

fn interruption(end: IoError) -> Interruption {
    match end {
        IoError::Fenced => Interruption::Final("the attachment was revoked".to_owned()),
        other => Interruption::Transient(other.to_string()),
    }
}

impl Process {
    pub(super) fn set_mounts(self: &Arc<Self>, mounts: &mut Mounts, wanted: BTreeMap<String, Mount>) {
        mounts.volumes.retain(|name, volume| wanted.get(name) == Some(&volume.mount));

        self.publish(|inventory| {
            let previous = inventory.mounts.clone();
            let state = |id| previous.get(&id).cloned().unwrap_or(MountState::Attaching(Error::NoQuorum.to_string()));
            inventory.mounts = wanted.values().map(|mount| (mount.id, state(mount.id))).collect();

            inventory.mounts != previous
        });

        for (name, mount) in wanted {
            mounts.volumes.entry(name.clone()).or_insert_with(|| {
                let task = AbortOnDropHandle::new(task::spawn(self.clone().serve(name, mount)));
                ServedVolume { mount, lease: Lease::Unknown, _task: task }
            });
        }
    }

    async fn serve(self: Arc<Self>, name: String, mount: Mount) {
        let reason = loop {
            match self.serve_once(&name, mount).await {
                Interruption::Final(reason) => break reason,
                Interruption::Transient(reason) => self.set_state(mount, MountState::Attaching(reason)),
            }
            sleep(RETRY_DELAY).await;
        };

        tracing::info!(volume = name, epoch = mount.attachment.epoch, reason, "the mount has ended");
        let running_time = self.mounts.lock().end(&name, mount, raftsman_sys::boottime());

        // Once the mount has ended, the agent fails all I/O. A pod that still ran would pass those errors on to its
        // clients. Until then, no other pod may join.
        self.set_state(mount, MountState::Attaching(reason.clone()));
        sleep(running_time).await;
        self.set_state(mount, MountState::Ended(reason));
    }

    /// After a restart of the process or of the copy, the same claim resumes the attachment, and the server repeats the
    /// requests that were not answered.
    async fn serve_once(&self, name: &str, mount: Mount) -> Interruption {
        let Some(replica) = self.host.replica(name).filter(|replica| replica.is_running()) else {
            return match self.inventory.borrow().copies.get(name) {
                Some(report) if report.as_ref().is_none_or(|report| report.id().is_some()) => {
                    Interruption::Transient("this node's copy is being opened".to_owned())
                }
                _ => Interruption::Final("this node has no copy that runs".to_owned()),
            };
        };

        let attached = replica.attach(&self.claim(mount.attachment)).await;
        self.refresh(&replica);
        let store = match attached {
            Ok(attachment) => Store(attachment),
            Err(error @ (Error::NoQuorum | Error::Busy(_) | Error::Stopped(_) | Error::Io(_) | Error::Peer { .. })) => {
                return Interruption::Transient(error.to_string());
            }
            Err(error) => return Interruption::Final(error.to_string()),
        };

        let server = match Server::connect(&mount.volume(&self.config, name)).await {
            Ok(server) => server,
            Err(error @ block_device::Error::NoKeeper(_)) => return Interruption::Final(error.to_string()),
            Err(error) => return Interruption::Transient(error.to_string()),
        };
        self.renew_now.notify_one();

        let keeper = keeper_command(None);
        tokio::select! {
            end = server.serve(&store, &keeper) => match end {
                Ok(ServeEnd::Disconnected) => Interruption::Final("the volume was unmounted".to_owned()),
                Ok(ServeEnd::StoreStopped) => interruption(store.0.ended().now_or_never().unwrap_or(IoError::Stopped)),
                Err(error) => Interruption::Transient(error.to_string()),
            },
            end = store.0.ended() => interruption(end),
        }
    }

    fn claim(&self, AttachmentId { lineage, epoch }: AttachmentId) -> Claim {
        Claim { lineage: Lineage(lineage), epoch, holder: self.config.name.clone(), grace: revocation_grace() }
    }

    fn set_state(&self, mount: Mount, state: MountState) {
        self.publish(|inventory| {
            inventory.mounts.get_mut(&mount.id).is_some_and(|known| std::mem::replace(known, state) != *known)
        });
    }

    /// Runs for the life of the process.
    pub(super) async fn renew_leases(&self) {
        loop {
            let next_round = Instant::now() + RENEWAL_INTERVAL;
            // Before any request is sent: the copies count their grace from a later moment.
            let expiry = raftsman_sys::boottime() + LEASE_DURATION;
            let leases = self.host.renew_leases(RENEWAL_TIMEOUT).await;

            let renewed = leases.iter().filter(|lease| lease.renewal == Renewal::Renewed);
            let is_idle = self.extend(renewed.map(|lease| (lease.volume.as_str(), lease.epoch)), expiry);

            tokio::select! {
                () = self.renew_now.notified() => {}
                () = tokio::time::sleep_until(next_round), if !is_idle => {}
            }
        }
    }

    /// Returns whether nothing is mounted.
    fn extend<'a>(&self, renewed: impl Iterator<Item = (&'a str, u64)>, expiry: Duration) -> bool {
        let mut mounts = self.mounts.lock();

        for (name, epoch) in renewed {
            let is_renewed =
                |volume: &&mut ServedVolume| volume.mount.attachment.epoch == epoch && volume.lease != Lease::Ended;
            if let Some(volume) = mounts.volumes.get_mut(name).filter(is_renewed) {
                volume.lease = Lease::Until(expiry);
                self.set_state(volume.mount, MountState::Serving);
            }
        }

        mounts.write_leases();
        mounts.volumes.is_empty()
    }

    /// Attaching first also settles an order that no pod has taken up, or whose mount went with a reboot.
    pub(super) async fn detach(&self, name: &str, attachment: AttachmentId) -> Result<(), Error> {
        if self.mounts.lock().volumes.contains_key(name) {
            return Err(Error::Refused("the volume is mounted on this node".to_owned()));
        }

        let replica = self.host.replica(name).ok_or(Error::NotFound)?;
        match replica.attach(&self.claim(attachment)).await {
            Ok(attached) => attached.detach().await?,
            Err(Error::Revoked(_)) => {}
            Err(error) => return Err(error),
        }

        replica.catch_up().await?;
        self.refresh(&replica);
        Ok(())
    }
}

struct Store(Attachment);

fn store_error(error: IoError) -> StoreError {
    match error {
        // A revoked pod may have a valid lease for some seconds more, so its requests wait until it has been stopped.
        IoError::Fenced | IoError::Stopped => StoreError::Stopped,
        other => StoreError::Failed(other.to_string()),
    }
}

impl BlockStore for Store {
    fn size(&self) -> u64 {
        self.0.size()
    }

    async fn read(&self, offset: u64, length: usize) -> Result<Bytes, StoreError> {
        self.0.read(offset, length).await.map_err(store_error)
    }

    async fn write(&self, offset: u64, data: Bytes) -> Result<(), StoreError> {
        self.0.write(offset, data).await.map_err(store_error)
    }

    async fn flush(&self) -> Result<(), StoreError> {
        self.0.flush().await.map_err(store_error)
    }

    async fn discard(&self, offset: u64, length: u64) -> Result<(), StoreError> {
        self.0.discard(offset, length).await.map_err(store_error)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_mount_outlasts_the_lease_of_its_pods() {
        let seconds = Duration::from_secs;
        let mount = Mount { id: 1, attachment: AttachmentId { lineage: 1, epoch: 1 } };

        for (lease, is_used, expected) in [
            (Lease::Until(seconds(103)), true, seconds(4)),
            (Lease::Until(seconds(90)), true, seconds(0)),
            (Lease::Unknown, true, seconds(6)),
            (Lease::Until(seconds(103)), false, seconds(0)),
        ] {
            let directory = tempfile::tempdir().unwrap();
            let mut mounts = Mounts::default();
            let task = AbortOnDropHandle::new(task::spawn(async {}));
            mounts.volumes.insert("data".to_owned(), ServedVolume { mount, lease, _task: task });

            let pod = is_used.then(|| ("pod".to_owned(), BTreeSet::from(["data".to_owned()])));
            mounts.set_pods(directory.path(), pod.into_iter().collect()).unwrap();

            assert_eq!(mounts.end("data", mount, seconds(100)), expected, "{lease:?}");
            assert!(!mounts.is_serving("data"));
        }
    }

    /// The group refuses to resume an attachment with another grace, so the upgrade would kill every pod on a volume.
    #[test]
    fn the_grace_is_that_of_earlier_releases() {
        assert_eq!(revocation_grace(), Duration::from_millis(8100));
    }
}
