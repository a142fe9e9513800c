//! What an endurance run adds to the load of a chaos run.

use crate::checks::CheckResult;
use crate::checks::endurance::{EnduranceRecord, check_endurance};
use crate::record::RunRecord;
use crate::runner::Load;
use crate::workloads::replicated_volume::ReplicatedVolume;
use crate::workloads::tenants::Tenants;
use crate::workloads::volume_backups::VolumeBackups;
use crate::workloads::{Churn, Workload};
use anyhow::Result;
use parking_lot::Mutex;
use std::sync::Arc;

/// At their usual pace, the workloads and the churn saturate two CPUs. The invariants with a time limit would then
/// measure the machine's run queue.
const THINK_TIME_FACTOR: u32 = 4;

/// Lasts for the whole run, because each round checks what the earlier ones have written to the volume.
pub(super) struct EnduranceLoad {
    volume: Arc<ReplicatedVolume>,
    /// Of the current round.
    record: Arc<Mutex<EnduranceRecord>>,
}

impl EnduranceLoad {
    pub(super) fn new() -> Self {
        let record = Arc::default();

        Self { volume: Arc::new(ReplicatedVolume::new(Arc::clone(&record))), record }
    }

    pub(super) fn for_round(&self, pause_factor: u32) -> Load {
        let extra = vec![
            Arc::new(Churn) as Arc<dyn Workload>,
            Arc::clone(&self.volume) as Arc<dyn Workload>,
            Arc::new(VolumeBackups { writer: Arc::clone(&self.volume.writer), record: Arc::clone(&self.record) }),
            Arc::new(Tenants { record: Arc::clone(&self.record) }),
        ];

        Load { extra, think_time_factor: THINK_TIME_FACTOR * pause_factor, request_pause_factor: pause_factor }
    }

    /// Checks what the workloads have recorded since the last call.
    pub(super) fn check_round(&self, run: &RunRecord) -> Vec<CheckResult> {
        let record = std::mem::take(&mut *self.record.lock());

        check_endurance(run, &record)
    }

    /// The name of the PersistentVolume that outlives the rounds. Fails before the first one.
    pub(super) fn kept_volume(&self) -> Result<String> {
        self.volume.volume_name().map(str::to_owned)
    }
}
