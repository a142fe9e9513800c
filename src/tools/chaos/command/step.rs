//! One fault of a scenario, with its target, its time and its parameters.

use super::kinds::FaultKind;
use super::reference::Reference;
use anyhow::{Context, ensure};
use raftsman_apimachinery::selector::Selector;
use raftsman_client::duration_flags::parse_duration;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// A duration that is written as in flags, such as `10s`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Time(pub Duration);

impl TryFrom<String> for Time {
    type Error = anyhow::Error;

    fn try_from(text: String) -> anyhow::Result<Self> {
        parse_duration(&text).map(Self).map_err(anyhow::Error::msg)
    }
}

impl From<Time> for String {
    fn from(time: Time) -> Self {
        format!("{}s", time.0.as_secs_f64())
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct Step {
    pub fault: FaultKind,
    /// Narrows the run's targets.
    pub target: Option<Reference>,
    /// Narrows them by their labels, such as `role=primary`.
    pub selector: Option<String>,
    pub host: Option<String>,
    /// The index of the candidate to hit, modulo their number.
    pub pick: Option<usize>,
    pub at: Option<Time>,
    #[serde(rename = "for")]
    pub lasting: Option<Time>,
    pub peer: Option<Reference>,
    pub one_way: Option<bool>,
    pub latency: Option<Time>,
    pub percent: Option<u32>,
    pub kbit: Option<u32>,
    pub workers: Option<u32>,
    pub mebibytes: Option<u32>,
    pub iops: Option<u32>,
    pub container: Option<String>,
    pub volume: Option<String>,
}

impl Step {
    pub fn new(fault: FaultKind, at: Duration, lasting: Duration) -> Self {
        Self { fault, at: Some(Time(at)), lasting: Some(Time(lasting)), ..Self::default() }
    }

    pub fn one_of_each(kinds: &[FaultKind]) -> Vec<Self> {
        kinds.iter().map(|&fault| Self { fault, ..Self::default() }).collect()
    }

    pub fn start(&self) -> Duration {
        self.at.unwrap_or_default().0
    }

    pub fn length(&self) -> Duration {
        self.lasting.unwrap_or_default().0
    }

    pub fn end(&self) -> Duration {
        self.start().saturating_add(self.length())
    }

    /// Rejects parameters that would have no effect.
    pub fn validate(&self) -> anyhow::Result<()> {
        use FaultKind as Kind;

        let kind = self.fault;
        let hits_container =
            matches!(kind, Kind::ContainerKill | Kind::ContainerPause | Kind::CpuPressure | Kind::MemoryPressure);
        let parameters = [
            ("target", self.target.is_some(), kind.is_aimed()),
            ("selector", self.selector.is_some(), kind.is_aimed()),
            ("host", self.host.is_some(), kind.is_aimed() || kind == Kind::MasterLoss),
            ("peer", self.peer.is_some(), matches!(kind, Kind::Delay | Kind::Loss | Kind::Bandwidth | Kind::Partition)),
            ("oneWay", self.one_way.is_some(), matches!(kind, Kind::Loss | Kind::Partition)),
            ("latency", self.latency.is_some(), kind == Kind::Delay),
            ("percent", self.percent.is_some(), kind == Kind::Loss),
            ("kbit", self.kbit.is_some(), kind == Kind::Bandwidth),
            ("workers", self.workers.is_some(), kind == Kind::CpuPressure),
            ("mebibytes", self.mebibytes.is_some(), kind == Kind::MemoryPressure),
            ("iops", self.iops.is_some(), kind == Kind::VolumeSlow),
            ("container", self.container.is_some(), hits_container),
            ("volume", self.volume.is_some(), kind.needs_disk() && kind != Kind::PowerCut),
        ];
        for (name, is_set, applies) in parameters {
            ensure!(applies || !is_set, "`{name}` does not apply to {}; remove it", kind.flag_name());
        }

        if let Some(selector) = &self.selector {
            Selector::parse(selector).context("`selector`")?;
        }

        ensure!(self.percent.is_none_or(|percent| (1..=100).contains(&percent)), "`percent` must be from 1 to 100");
        ensure!(self.lasting != Some(Time::default()), "`for` must be longer than 0s");
        Ok(())
    }
}

/// Splits steps, ordered by their start, into groups that do not overlap each other.
pub fn overlapping_groups(steps: &[Step]) -> Vec<&[Step]> {
    let mut end = Duration::ZERO;
    let groups = steps.chunk_by(move |previous, next| {
        end = end.max(previous.end());
        next.start() < end
    });
    groups.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_fault_groups_all_that_start_during_it() {
        let step = |(at, lasting)| Step::new(FaultKind::Loss, Duration::from_secs(at), Duration::from_secs(lasting));
        let steps = [(0, 10), (1, 1), (5, 1), (10, 1)].map(step);
        assert_eq!(overlapping_groups(&steps), [&steps[..3], &steps[3..]]);
    }
}
