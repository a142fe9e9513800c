//! Validates the fault requests of `raftsman chaos`, and defines which faults exclude each other.

use super::FaultError;
use raftsman_api::faults::{FaultRequest, MAX_DURATION_MS, PodFault};
use std::net::IpAddr;

pub(super) fn validate(request: &FaultRequest) -> Result<(), FaultError> {
    match request {
        FaultRequest::Start { id, duration_ms, lease_ms, fault, .. } => {
            check_range("the length of id", id.len() as u64, 253)?;
            if let Some(lease_ms) = lease_ms {
                check_range("leaseMs", *lease_ms, MAX_DURATION_MS)?;
            }

            let is_instant = matches!(fault, PodFault::ContainerKill { .. } | PodFault::PowerCut);
            if !is_instant || *duration_ms != 0 {
                check_range("durationMs", *duration_ms, MAX_DURATION_MS)?;
            }

            validate_fault(fault)
        }
        FaultRequest::Renew { .. } | FaultRequest::Stop { .. } | FaultRequest::Connections => Ok(()),
        FaultRequest::Probe { port, http_path, timeout_ms, .. } => {
            if let Some(path) = http_path
                && !(path.starts_with('/') && path.bytes().all(|byte| byte.is_ascii_graphic()))
            {
                return Err(FaultError::Refused(format!("httpPath {path:?} must start with / and be percent-encoded")));
            }

            check_range("port", u64::from(*port), 65_535)?;
            check_range("timeoutMs", *timeout_ms, 30_000)
        }
    }
}

fn validate_fault(fault: &PodFault) -> Result<(), FaultError> {
    if let Some(peers) = peers(fault) {
        check_range("the number of peers", peers.len() as u64, 1024)?;
    }

    match fault {
        PodFault::Delay { latency_ms, .. } => check_range("latencyMs", *latency_ms, 60_000),
        PodFault::Bandwidth { bits_per_second, .. } => check_range("bitsPerSecond", *bits_per_second, 10_000_000_000),
        PodFault::Loss { percent, .. } => check_range("percent", u64::from(*percent), 100),
        PodFault::CpuPressure { workers, .. } => check_range("workers", u64::from(*workers), 64),
        PodFault::MemoryPressure { bytes, .. } => check_range("bytes", *bytes, 1 << 40),
        PodFault::VolumeSlow { iops, .. } => check_range("iops", u64::from(*iops), 1_000_000),
        _ => Ok(()),
    }
}

fn check_range(field: &str, value: u64, max: u64) -> Result<(), FaultError> {
    if (1..=max).contains(&value) {
        return Ok(());
    }
    Err(FaultError::Refused(format!("{field} is {value}, but must be from 1 to {max}")))
}

pub(super) fn peers(fault: &PodFault) -> Option<&[IpAddr]> {
    match fault {
        PodFault::Delay { peers, .. }
        | PodFault::Bandwidth { peers, .. }
        | PodFault::Loss { peers, .. }
        | PodFault::Partition { peers, .. } => peers.as_deref(),
        _ => None,
    }
}

/// A pod has at most one fault of each of these kinds, because two would interfere.
pub(super) fn exclusive_kind(fault: &PodFault) -> Option<&'static str> {
    match fault {
        PodFault::Delay { .. } | PodFault::Bandwidth { .. } => Some("delay or bandwidth"),
        PodFault::Loss { .. } => Some("loss"),
        PodFault::ContainerPause { .. } => Some("pause"),
        PodFault::MemoryPressure { .. } => Some("memory"),
        PodFault::VolumeSlow { .. } | PodFault::VolumeFail { .. } | PodFault::VolumeFull { .. } => Some("volume"),
        _ => None,
    }
}
