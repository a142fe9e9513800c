//! Verifies and compares all copies, a few chunks at a time. Each step is a log entry, so every copy examines the same
//! state, while writes go on between the steps.

use super::repair::Repair;
use super::{Core, Replica};
use crate::device::{BLOCK_SIZE, pieces};
use crate::error::Error;
use crate::group::Operation;
use crate::image::Checksum;
use crate::machine::Digest;
use crate::protocol::Request;
use crate::types::{LogId, MemberId, Membership, is_quorum, is_voter};
use futures::StreamExt;
use raftsman_raft::rt;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// Writes wait while a copy reads this many chunks.
const STEP_CHUNKS: u64 = 4;

/// A report lists no more lost blocks than this.
const MAX_LISTED: usize = 1024;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ScrubReport {
    /// The number of blocks that were repaired on each copy.
    pub repaired: BTreeMap<MemberId, u64>,
    /// Copies that could not be examined or repaired throughout.
    pub skipped: BTreeSet<MemberId>,
    /// The offsets of the first blocks that are damaged on every copy that was examined.
    pub lost: Vec<u64>,
    /// The scrub stopped at this offset, where intact copies differ and none has a majority.
    pub conflict: Option<u64>,
}

impl ScrubReport {
    /// Whether all copies are now known to be intact and equal.
    pub fn is_clean(&self) -> bool {
        self.skipped.is_empty() && self.lost.is_empty() && self.conflict.is_none()
    }
}

#[derive(Debug, PartialEq, Eq)]
enum Verdict {
    /// These copies have the right block.
    Right(Vec<MemberId>),
    Lost,
    Conflict,
}

/// A checksum vouches for its own block. But a disk can lose both, so intact blocks that differ need a majority.
fn judge(membership: &Membership, copies: &BTreeMap<MemberId, Option<Checksum>>) -> Verdict {
    let intact = || copies.values().flatten();
    let holders = |checksum: &Checksum| -> Vec<MemberId> {
        copies.iter().filter(|(_, own)| **own == Some(*checksum)).map(|(member, _)| *member).collect()
    };

    let Some(first) = intact().next() else { return Verdict::Lost };
    if intact().all(|checksum| checksum == first) {
        return Verdict::Right(holders(first));
    }

    let majority = intact().map(holders).find(|holders| is_quorum(membership, |member| holders.contains(&member)));
    majority.map_or(Verdict::Conflict, Verdict::Right)
}

impl Replica {
    /// Scrubs the whole volume, at the node's background rate.
    pub async fn scrub(&self) -> Result<ScrubReport, Error> {
        let core = &self.core;
        self.catch_up().await?;

        let mut report = ScrubReport::default();
        for blocks in pieces(0..core.size() / BLOCK_SIZE, STEP_CHUNKS * core.machine.chunk_blocks()) {
            core.scrub_step(blocks, &mut report).await?;
            if report.conflict.is_some() {
                break;
            }
        }

        Ok(report)
    }
}

impl Core {
    pub(super) async fn digest(&self, log_id: LogId) -> Result<Digest, Error> {
        self.machine.wait_for(|view| view.group.applied >= Some(log_id)).await;
        self.machine.run(move |machine| machine.digest(log_id)).await?.ok_or(Error::NoQuorum)
    }

    async fn scrub_step(&self, blocks: Range<u64>, report: &mut ScrubReport) -> Result<(), Error> {
        let log_id = self.commit_and_apply(Operation::Digest { blocks: blocks.clone() }).await?.log_id;
        let membership = self.machine.view().group.membership.clone();
        let digests = self.collect_digests(log_id, &membership, report).await;
        let digests: BTreeMap<_, _> =
            digests.into_iter().filter(|(_, digest)| digest.len() == blocks.clone().count()).collect();

        report.skipped.extend(membership.voter_ids().filter(|voter| !digests.contains_key(voter)));
        let Some(sample) = digests.values().next() else { return Ok(()) };
        let stored = sample.iter().filter(|checksum| **checksum != Some(Checksum::Hole)).count() as u64;

        for (at, block) in blocks.enumerate() {
            let copies = digests.iter().map(|(member, digest)| (*member, digest[at])).collect();
            match judge(&membership, &copies) {
                Verdict::Right(sources) => {
                    for member in copies.keys().filter(|member| !sources.contains(member)) {
                        if self.order_repair(&membership, *member, block, &sources).await {
                            *report.repaired.entry(*member).or_default() += 1;
                        } else {
                            report.skipped.insert(*member);
                        }
                    }
                }
                Verdict::Lost if report.lost.len() < MAX_LISTED => report.lost.push(block * BLOCK_SIZE),
                Verdict::Lost => {}
                Verdict::Conflict => {
                    report.conflict = Some(block * BLOCK_SIZE);
                    return Ok(());
                }
            }
        }

        rt::sleep(self.peers.environment.throttle.book((stored + 1) * BLOCK_SIZE)).await;
        Ok(())
    }

    /// The voters' digests. A copy that was skipped before is not waited for, or a dead one would delay every step.
    async fn collect_digests(
        &self,
        log_id: LogId,
        membership: &Membership,
        report: &ScrubReport,
    ) -> BTreeMap<MemberId, Digest> {
        let mut digests = BTreeMap::new();
        digests.extend(self.digest(log_id).await.map(|digest| (self.peers.id.member, digest)));

        let mut awaited: BTreeSet<MemberId> =
            membership.voter_ids().filter(|id| !report.skipped.contains(id)).collect();
        awaited.remove(&self.peers.id.member);

        let mut responses = self.peers.ask_all(membership, self.options().timeout, || Request::Digest(log_id));
        while !awaited.is_empty()
            && let Some((member, response)) = responses.next().await
        {
            awaited.remove(&member);
            digests.extend(response.map(|digest| (member, digest)));
        }

        digests.retain(|member, _| is_voter(membership, *member));
        digests
    }

    async fn order_repair(&self, membership: &Membership, member: MemberId, block: u64, sources: &[MemberId]) -> bool {
        if member == self.peers.id.member {
            return matches!(self.peers.repair(block, Some(sources)).await, Ok(Repair::Done));
        }

        let Some(node) = membership.get_node(&member) else { return false };
        let request = Request::Repair { block, sources: sources.to_vec() };
        self.peers.ask(member, node, self.options().operation_timeout(), request).await == Ok(true)
    }
}
