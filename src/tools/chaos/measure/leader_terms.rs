//! The leadership timeline, following the newest term that any master reported.

use crate::record::RunRecord;
use std::time::Duration;

/// A period with one leader.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeaderTerm {
    pub from: Duration,
    pub until: Duration,
    pub leader: String,
    pub term: u64,
}

/// Returns the run's terms in order. Late reports of an older term are ignored.
pub fn leader_terms(record: &RunRecord, end: Duration) -> Vec<LeaderTerm> {
    let mut samples: Vec<_> = record.leader_samples.iter().filter(|sample| sample.leader.is_some()).collect();
    samples.sort_by_key(|sample| sample.at);

    let mut terms: Vec<LeaderTerm> = Vec::new();
    for sample in samples {
        let newer = terms.last().is_none_or(|last| sample.term > last.term);
        if let (true, Some(leader)) = (newer, &sample.leader) {
            if let Some(last) = terms.last_mut() {
                last.until = sample.at;
            }
            terms.push(LeaderTerm { from: sample.at, until: end, leader: leader.clone(), term: sample.term });
        }
    }

    terms
}
