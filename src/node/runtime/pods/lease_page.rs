//! The host's fencing lease in a shared memory page. The agent writes it; all supervisors and their guards read it.

use crate::interface::FencingLease;
use crate::supervisor::record;
use raftsman_sys::SharedPage;
use std::io;
use std::path::Path;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicU32, AtomicU64};
use std::time::Duration;

#[derive(Debug)]
pub(crate) struct LeasePage {
    page: SharedPage,
    boot: u64,
}

/// The first 64 bits of the boot ID, unique to each boot.
fn boot_id_prefix() -> u64 {
    let digits: String = record::boot_id().chars().filter(char::is_ascii_hexdigit).take(16).collect();
    u64::from_str_radix(&digits, 16).unwrap_or(0)
}

impl LeasePage {
    /// Opens the page, creating it if necessary.
    pub(crate) fn open(path: &Path) -> io::Result<Self> {
        let page = SharedPage::from_file(path)
            .map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", path.display())))?;
        Ok(Self { page, boot: boot_id_prefix() })
    }

    /// The current lease. A lease written before the last reboot reads as none.
    pub(crate) fn read(&self) -> FencingLease {
        if self.writer_boot().load(SeqCst) != self.boot {
            return FencingLease::default();
        }
        // Read the epoch last: a new expiry is then paired with its own epoch or a newer one, which admits no pod.
        let until = Duration::from_nanos(self.expiry().load(SeqCst));
        FencingLease { epoch: self.epoch().load(SeqCst), until }
    }

    pub(crate) fn unmap(self) {
        self.page.unmap();
    }

    /// Writes a new lease. Only one process may write at a time.
    pub(crate) fn write(&self, lease: FencingLease) {
        // Write the epoch first, so that a pod of the old epoch never sees the new expiry paired with its own epoch.
        self.epoch().store(lease.epoch, SeqCst);
        if self.writer_boot().load(SeqCst) != self.boot {
            self.expiry().store(0, SeqCst);
            self.writer_boot().store(self.boot, SeqCst);
        }
        let until = u64::try_from(lease.until.as_nanos()).unwrap_or(u64::MAX);
        self.expiry().store(until, SeqCst);
    }

    fn epoch(&self) -> &AtomicU32 {
        &self.page.u32s[0]
    }

    /// The [`boot_id_prefix`] of the boot in which the lease was written.
    fn writer_boot(&self) -> &AtomicU64 {
        &self.page.u64s[0]
    }

    /// [`FencingLease::until`] in nanoseconds.
    fn expiry(&self) -> &AtomicU64 {
        &self.page.u64s[1]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lease_is_shared_and_void_after_reboot() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("promise");
        let writer = LeasePage::open(&path).unwrap();
        let reader = LeasePage::open(&path).unwrap();
        assert_eq!(reader.read(), FencingLease::default());

        let lease = FencingLease { epoch: 3, until: Duration::from_secs(77) };
        writer.write(lease);
        assert_eq!(reader.read(), lease);
        assert!(reader.read().admits(3, Duration::from_secs(76)));
        assert!(!reader.read().admits(3, Duration::from_secs(77)), "expired");
        assert!(!reader.read().admits(2, Duration::from_secs(1)), "earlier epoch");
        assert!(!FencingLease { epoch: 0, until: Duration::MAX }.admits(0, Duration::ZERO), "never admitted");

        let after_reboot = LeasePage { boot: reader.boot ^ 1, ..reader };
        assert_eq!(after_reboot.read(), FencingLease::default());
    }
}
