//! Serves the mounted volumes, and keeps their pods' leases.

use super::{Process, keeper_command};
use crate::protocol::{AttachmentId, Mount, MountState};
use bytes::Bytes;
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
        let mut mounts = self.mounts.lock();
        if let Some(volume) = mounts.volumes.get_mut(&name).filter(|volume| volume.mount == mount) {
            volume.lease = Lease::Ended;
        }

        mounts.write_leases();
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
                Ok(ServeEnd::StoreStopped) => Interruption::Transient("this node's copy has stopped".to_owned()),
                Err(error) => Interruption::Transient(error.to_string()),
            },
            end = store.0.ended() => match end {
                IoError::Fenced => Interruption::Final("the attachment was revoked".to_owned()),
                other => Interruption::Transient(other.to_string()),
            },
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
        IoError::Fenced => StoreError::Fenced,
        IoError::Stopped => StoreError::Stopped,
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

    /// The group refuses to resume an attachment with another grace, so the upgrade would kill every pod on a volume.
    #[test]
    fn the_grace_is_that_of_earlier_releases() {
        assert_eq!(revocation_grace(), Duration::from_millis(8100));
    }
}
