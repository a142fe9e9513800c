//! Fencing enforcement: the supervisor freezes its pod when the host's lease no longer admits it, and thaws it only on
//! a leader's grant. It also shuts down the pod's fenced volumes; such a pod never runs again.
//!
//! A pod with replicated volumes has their lease too, or only that. The supervisor thaws it by itself when they renew it,
//! and kills it when they have ended it.
//!
//! The supervisor and its guard process enforce the lease independently. A pod runs past its lease only if both are
//! stopped, or dead and not yet replaced by the agent, while its containers are not. After a host suspend, or after all
//! processes were stopped, both timers fire at once, but containers may run until one of the two is scheduled. This is
//! why the leader waits longer than the lease.

use crate::cgroup::{self, Freezer, Hierarchies};
use crate::interface::{FenceStatus, FencedVolume};
use crate::supervisor::pod_lease::PodLease;
use crate::supervisor::protocol::{FENCE_FILE, FencingConfig, ProcessId};
use crate::supervisor::record::Placement;
use crate::supervisor::volume_fence::{self, VolumeFence};
use crate::supervisor::{guard, log_error, record, spill};
use nix::sys::time::TimeSpec;
use nix::sys::timerfd::{ClockId, Expiration, TimerFd, TimerFlags, TimerSetTimeFlags};
use raftsman_sys::{self as sys, SharedPage};
use serde::{Deserialize, Serialize};
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::SeqCst;
use std::time::{Duration, Instant};

/// Delay before retrying a failed freeze or respawning the guard.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Stored in the pod's directory ([`FENCE_FILE`]). Survives a supervisor restart, but not a reboot.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct FenceRecord {
    /// The boot in which the record was written.
    pub boot_id: String,
    pub status: FenceStatus,
    #[serde(default)]
    pub volumes: VolumeFence,
}

impl FenceRecord {
    /// Reads a pod's record. One from an earlier boot is ignored.
    pub(crate) fn read(directory: &Path) -> io::Result<Self> {
        let stored = record::read::<Self>(&directory.join(FENCE_FILE))?;
        let boot_id = record::boot_id();

        // Ignoring a record of this boot would leave the pod's fenced volumes without a supervisor.
        if boot_id.is_empty() && stored.as_ref().is_some_and(|record| !record.boot_id.is_empty()) {
            return Err(io::Error::other("cannot read the kernel's boot ID, so the fence record cannot be dated"));
        }

        Ok(stored.filter(|record| record.boot_id == boot_id).unwrap_or_default())
    }
}

/// A pod's admission state, in memory shared by its supervisor and guard.
#[derive(Debug)]
pub(crate) struct Gate {
    page: SharedPage,
}

impl Gate {
    fn new(epoch: u32) -> io::Result<Self> {
        let gate = Self { page: SharedPage::anonymous()? };
        gate.admitted_epoch().store(epoch, SeqCst);
        Ok(gate)
    }

    /// The epoch in which the pod was admitted; 0 if it must be frozen.
    pub(crate) fn epoch(&self) -> u32 {
        self.admitted_epoch().load(SeqCst)
    }

    fn admit(&self, epoch: u32) {
        self.admitted_epoch().store(epoch, SeqCst);
        sys::futex_wake(self.admitted_epoch());
    }

    /// Revokes the admission for `epoch`; the pod then needs a new grant. Returns false if it has been admitted to
    /// another epoch meanwhile.
    pub(crate) fn close(&self, epoch: u32) -> bool {
        self.admitted_epoch().compare_exchange(epoch, 0, SeqCst, SeqCst).is_ok()
    }

    /// Blocks until the pod is admitted or the timeout expires.
    pub(crate) fn wait_for_admission(&self, timeout: Duration) {
        sys::futex_wait(self.admitted_epoch(), 0, timeout);
    }

    /// Whether the supervisor is creating a container, and would hang if the pod were frozen midway.
    pub(crate) fn is_busy(&self) -> bool {
        self.busy_flag().load(SeqCst) != 0
    }

    fn set_busy(&self, busy: bool) {
        self.busy_flag().store(busy.into(), SeqCst);
    }

    fn admitted_epoch(&self) -> &AtomicU32 {
        &self.page.u32s[0]
    }

    fn busy_flag(&self) -> &AtomicU32 {
        &self.page.u32s[1]
    }
}

pub(crate) struct Fence {
    directory: PathBuf,
    lease: PodLease,
    /// The epoch of the last grant that this process knows, or 0.
    granted_epoch: u32,
    gate: Gate,
    freezer: Freezer,
    hierarchies: Hierarchies,
    /// The pod's cgroup.
    group: String,
    timer: TimerFd,
    guard: ProcessId,
    guard_started_at: Instant,
    guard_missing: bool,
    status: FenceStatus,
    volumes: VolumeFence,
    /// This process has started to shut down the volumes. A later supervisor repeats that, in case it failed.
    shutdown_started: bool,
    /// Its record is not on the disk, where a supervisor of release 0.2.0 would look for it after a rollback.
    is_spilled: bool,
}

impl Fence {
    /// Restores the state recorded by an earlier supervisor and starts a guard. The caller must be single-threaded.
    pub(crate) fn open(directory: &Path, hierarchies: &Hierarchies, fencing: &FencingConfig) -> io::Result<Self> {
        let FenceRecord { status, volumes, .. } = FenceRecord::read(directory)?;
        let lease = PodLease::open(fencing)?;
        let freezer = Freezer::new(hierarchies, &fencing.group)
            .ok_or_else(|| io::Error::other("this host has no cgroup freezer, which a fenced pod needs"))?;
        let gate = Gate::new(status.epoch)?;
        let timer = TimerFd::new(ClockId::CLOCK_BOOTTIME, TimerFlags::TFD_NONBLOCK | TimerFlags::TFD_CLOEXEC)?;
        let guard = guard::spawn(&lease, &gate, &freezer, &volumes)?;

        let mut fence = Self {
            directory: directory.to_owned(),
            lease,
            granted_epoch: status.epoch,
            gate,
            freezer,
            hierarchies: hierarchies.clone(),
            group: fencing.group.clone(),
            timer,
            guard,
            guard_started_at: Instant::now(),
            guard_missing: false,
            status,
            volumes,
            shutdown_started: false,
            is_spilled: spill::location(&directory.join(FENCE_FILE)).exists(),
        };

        fence.enforce();
        Ok(fence)
    }

    /// Like [`Self::open`], for a pod that has run unfenced and is not to be frozen before `epoch` ends.
    pub(crate) fn open_running(
        directory: &Path,
        hierarchies: &Hierarchies,
        fencing: &FencingConfig,
        epoch: u32,
    ) -> io::Result<Self> {
        let status = FenceStatus { epoch, ..FenceStatus::default() };
        let admitted = FenceRecord { boot_id: record::boot_id(), status, volumes: VolumeFence::default() };
        record::write_or_spill(&directory.join(FENCE_FILE), &admitted)?;

        Self::open(directory, hierarchies, fencing)
    }

    pub(crate) fn guard(&self) -> ProcessId {
        self.guard
    }

    pub(crate) fn on_guard_exit(&mut self) {
        self.guard_missing = true;
    }

    /// Replaces a guard that has exited, at most once per [`RETRY_DELAY`].
    pub(crate) fn respawn_guard(&mut self) {
        if !self.guard_missing {
            return;
        }

        if self.guard_started_at.elapsed() >= RETRY_DELAY {
            self.guard_started_at = Instant::now();
            match self.replace_guard() {
                Ok(()) => return,
                Err(error) => log_error(&format!("failed to restart the fence guard: {error}\n")),
            }
        }

        let retry_at = sys::boottime().saturating_add(RETRY_DELAY);
        let lease = self.lease.read();
        let until = if lease.admits(self.gate.epoch(), sys::boottime()) { lease.until } else { retry_at };
        self.wake_at(retry_at.min(until));
    }

    /// Whether the pod may run now.
    pub(crate) fn admits(&self) -> bool {
        self.lease.read().admits(self.gate.epoch(), sys::boottime())
    }

    /// Freezes the pod unless the lease admits it. Returns true if its status changed.
    pub(crate) fn enforce(&mut self) -> bool {
        let _ = self.timer.wait();
        if self.lease.has_ended() {
            return self.end();
        }

        let has_resumed = self.resume();
        let epoch = self.gate.epoch();
        let lease = self.lease.read();
        if lease.admits(epoch, sys::boottime()) {
            // The guard may have frozen the pod just after it was admitted.
            if self.freezer.is_frozen() {
                self.thaw();
            }
            self.wake_at(lease.until);
            return has_resumed;
        }

        if !self.volumes.volumes.is_empty() {
            // Do not wait for the freeze: a process that is blocked on the storage delays it.
            let _ = self.freezer.freeze();
            self.shut_down_volumes();
        }

        // Nothing announces a renewal by the volumes. Processes that wait for them freeze only once they get a response.
        let is_polling = self.lease.has_volumes() && self.status.epoch == 0;
        if self.lease.has_volumes() {
            self.wake_at(sys::boottime().saturating_add(RETRY_DELAY));
        }

        if let Err(error) = if is_polling { self.freezer.freeze() } else { self.freezer.freeze_and_wait() } {
            log_error(&format!("cannot freeze the pod: {error}\n"));
            self.wake_at(sys::boottime().saturating_add(RETRY_DELAY));
        }
        self.gate.close(epoch);

        let newly_frozen = self.status.epoch != 0;
        if newly_frozen {
            self.status = FenceStatus { epoch: 0, frozen: true, ..self.status };
            log_error(&format!("pod frozen: its fencing lease of epoch {epoch} has expired\n"));
            self.save();
        }
        newly_frozen
    }

    /// Opens the gate if the pod's replicated volumes have renewed its lease. Returns true if its status changed.
    fn resume(&mut self) -> bool {
        let epoch = self.lease.resumable_epoch(self.granted_epoch);
        // The guard may have shut the fenced volumes down.
        let is_intact = self.volumes.volumes.is_empty() && !self.status.volumes_shut_down;
        if self.gate.epoch() != 0 || !is_intact || !self.lease.read().admits(epoch, sys::boottime()) {
            return false;
        }

        self.status = FenceStatus { epoch, frozen: false, ..self.status };
        self.save();
        self.gate.admit(epoch);
        true
    }

    /// Kills a pod whose replicated volume was taken from it. Returns true if its status changed.
    fn end(&mut self) -> bool {
        self.gate.close(self.gate.epoch());
        self.shut_down_volumes();

        // Recorded first, so that the agent does not take the exits for the containers' own.
        let ended = FenceStatus { epoch: 0, frozen: true, volumes_shut_down: true };
        let is_news = std::mem::replace(&mut self.status, ended) != ended;
        if is_news {
            log_error("pod killed: the attachment of a replicated volume has ended\n");
            self.save();
        }

        if cgroup::kill_all(&self.hierarchies, &self.group, Duration::ZERO).is_err() {
            self.wake_at(sys::boottime().saturating_add(RETRY_DELAY));
        }
        is_news
    }

    /// Applies a leader's grant for `epoch` and thaws the pod. Returns false if the lease no longer admits it.
    pub(crate) fn admit(&mut self, epoch: u32) -> io::Result<bool> {
        let lease = self.lease.read();
        if !lease.admits(epoch, sys::boottime()) {
            return Ok(false);
        }

        if !self.volumes.volumes.is_empty() {
            // Volumes are fenced for one epoch. This process may not have noticed yet that it has ended.
            self.enforce();
        }
        if self.status.volumes_shut_down {
            // The processes are killed before they are thawed. Their exits are collected as usual.
            let _ = cgroup::kill_all(&self.hierarchies, &self.group, Duration::ZERO);
        }

        self.status = FenceStatus { epoch, frozen: false, ..self.status };
        self.write_record()?;
        self.granted_epoch = epoch;
        self.gate.admit(epoch);
        self.thaw();

        // This process may have been paused for any length of time, so check the lease again.
        self.enforce();
        Ok(self.admits())
    }

    pub(crate) fn volumes_shut_down(&self) -> bool {
        self.status.volumes_shut_down
    }

    /// Adds a volume to those that are shut down when `epoch` ends. Returns false unless the pod may run in that epoch.
    pub(crate) fn fence_volume(&mut self, epoch: u32, volume: FencedVolume) -> io::Result<bool> {
        if self.gate.epoch() != epoch || !self.admits() || self.status.volumes_shut_down {
            return Ok(false);
        }

        volume_fence::open(&volume)?;
        let before = self.volumes.clone();
        self.volumes.epoch = epoch;
        self.volumes.volumes.retain(|other| other.mount_point != volume.mount_point);
        self.volumes.volumes.push(volume);

        if let Err(error) = self.write_record().and_then(|()| self.replace_guard()) {
            self.volumes = before;
            self.save();
            return Err(error);
        }

        Ok(self.admits())
    }

    /// Removes a volume from those that are shut down. Returns false if its shutdown may have begun.
    pub(crate) fn unfence_volume(&mut self, mount_point: &Path) -> io::Result<bool> {
        if !self.admits() || self.status.volumes_shut_down {
            return Ok(false);
        }

        let before = self.volumes.clone();
        self.volumes.volumes.retain(|volume| volume.mount_point != mount_point);
        // The old guard has done nothing if the lease is still valid after it was killed.
        let removed = self.replace_guard().map(|()| self.admits());

        match removed {
            Ok(true) => self.save(),
            _ => self.volumes = before,
        }
        removed
    }

    /// Starts the shutdown of the fenced volumes, if there are any.
    pub(crate) fn shut_down_volumes(&mut self) {
        if self.volumes.volumes.is_empty() || std::mem::replace(&mut self.shutdown_started, true) {
            return;
        }
        self.volumes.shut_down(self.lease.read());
        self.status.volumes_shut_down = true;
        self.save();
    }

    /// Starts a guard that knows the current volumes, then kills the old one.
    fn replace_guard(&mut self) -> io::Result<()> {
        let guard = guard::spawn(&self.lease, &self.gate, &self.freezer, &self.volumes)?;
        let old = std::mem::replace(&mut self.guard, guard);
        if !std::mem::take(&mut self.guard_missing) {
            // An unreaped child, so its PID cannot have been reused.
            sys::kill_pid(old.pid, libc::SIGKILL);
        }
        Ok(())
    }

    /// Tells the guard whether this process is in an operation that hangs if the pod is frozen.
    pub(crate) fn set_busy(&self, busy: bool) {
        self.gate.set_busy(busy);
    }

    fn thaw(&self) {
        if let Err(error) = self.freezer.thaw() {
            log_error(&format!("cannot thaw the pod: {error}\n"));
        }
    }

    pub(crate) fn is_spilled(&self) -> bool {
        self.is_spilled
    }

    /// Moves a spilled record to the disk, if that has room again.
    pub(crate) fn write_back(&mut self) {
        if self.is_spilled {
            self.save();
        }
    }

    fn write_record(&mut self) -> io::Result<()> {
        let record = FenceRecord { boot_id: record::boot_id(), status: self.status, volumes: self.volumes.clone() };
        self.is_spilled = record::write_or_spill(&self.directory.join(FENCE_FILE), &record)? == Placement::Spilled;

        Ok(())
    }

    fn save(&mut self) {
        if let Err(error) = self.write_record() {
            log_error(&format!("{error}\n"));
        }
    }

    fn wake_at(&self, at: Duration) {
        // A time of zero would disarm the timer.
        let at = TimeSpec::from_duration(at.max(Duration::from_nanos(1)));
        let set = self.timer.set(Expiration::OneShot(at), TimerSetTimeFlags::TFD_TIMER_ABSTIME);
        if let Err(error) = set {
            log_error(&format!("cannot set the lease timer: {error}\n"));
        }
    }
}

impl AsFd for Fence {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.timer.as_fd()
    }
}
