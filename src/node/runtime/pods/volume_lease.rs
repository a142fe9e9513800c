//! The lease that a pod's replicated volumes give it, in a shared memory page. The volume process writes it; the pod's
//! supervisor and its guard read it.

use super::LeasePage;
use crate::interface::FencingLease;
use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The page's epoch once a volume has been taken from the pod.
const ENDED_EPOCH: u32 = 2;

#[derive(Debug)]
pub struct VolumeLease {
    /// `None` only while it is dropped.
    page: Option<LeasePage>,
}

impl VolumeLease {
    /// The only epoch in which the pod runs. A lapse does not end it, because the pod may resume.
    pub(crate) const EPOCH: u32 = 1;

    pub(crate) fn path(directory: &Path, pod: &str) -> PathBuf {
        directory.join(format!("pod-{pod}"))
    }

    /// Opens the page of the pod with this UID, and creates it, expired, if necessary.
    pub fn open(directory: &Path, pod: &str) -> io::Result<Self> {
        Self::open_at(&Self::path(directory, pod))
    }

    pub(crate) fn open_at(path: &Path) -> io::Result<Self> {
        if let Some(directory) = path.parent() {
            DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
        }

        Ok(Self { page: Some(LeasePage::open(path)?) })
    }

    pub fn remove(directory: &Path, pod: &str) -> io::Result<()> {
        match fs::remove_file(Self::path(directory, pod)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed,
        }
    }

    /// Lets the pod run until this time on `CLOCK_BOOTTIME`, unless the lease has ended.
    pub fn set_expiry(&self, until: Duration) {
        if !self.has_ended() {
            self.write(FencingLease { epoch: Self::EPOCH, until });
        }
    }

    /// Has the pod killed. This lasts until the host reboots.
    pub fn end(&self) {
        self.write(FencingLease { epoch: ENDED_EPOCH, until: Duration::ZERO });
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.read().epoch == ENDED_EPOCH
    }

    pub(crate) fn expiry(&self) -> Duration {
        let lease = self.read();
        if lease.epoch == Self::EPOCH { lease.until } else { Duration::ZERO }
    }

    fn read(&self) -> FencingLease {
        self.page.as_ref().map(LeasePage::read).unwrap_or_default()
    }

    fn write(&self, lease: FencingLease) {
        self.page.iter().for_each(|page| page.write(lease));
    }
}

/// The volume process opens a page for every pod that it ever serves.
impl Drop for VolumeLease {
    fn drop(&mut self) {
        self.page.take().into_iter().for_each(LeasePage::unmap);
    }
}
