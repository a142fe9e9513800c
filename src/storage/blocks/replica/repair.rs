//! Repairs one block from another copy, while writes go on.
//!
//! This copy starts to track changes at its applied entry, and gets the block as of some later entry. Once it has
//! applied that entry too, the block is either still current or has been overwritten, which mends it as well.

use super::Core;
use super::peers::Peers;
use crate::device::{BLOCK_SIZE, IoError};
use crate::error::Error;
use crate::image::Extent;
use crate::protocol::Request;
use crate::types::{LogId, MemberId, is_quorum};
use futures::StreamExt;
use raftsman_raft::rt;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Repair {
    Done,
    /// The block is damaged on a majority, and no other copy has responded with an intact one.
    Lost,
    Unavailable,
}

impl Peers {
    /// Takes the block from one of the `sources`, or from any copy.
    pub(super) async fn repair(&self, block: u64, sources: Option<&[MemberId]>) -> Result<Repair, Error> {
        let (changes, start) = self.machine.run(|machine| machine.track()).await?;
        if !self.machine.view().is_settled() || block >= start.size / BLOCK_SIZE {
            return Ok(Repair::Unavailable);
        }

        let timeout = self.environment.options.timeout;
        let request = || Request::ReadBlock { block, after: start.applied };
        let mut responses = self.ask_all::<(Option<LogId>, Extent)>(&start.membership, timeout, request);

        let mut damaged = vec![self.id.member];
        while let Some((member, response)) = responses.next().await {
            let Ok((applied, extent)) = response else { continue };
            let is_source = sources.is_none_or(|sources| sources.contains(&member));
            if !is_source || !extent.is_well_formed() || extent.blocks() != (block..block + 1) {
                continue;
            }
            if !extent.damaged().is_empty() {
                damaged.push(member);
                continue;
            }

            if rt::timeout(timeout, self.machine.wait_for(|view| view.group.applied >= applied)).await.is_err() {
                return Ok(Repair::Unavailable);
            }
            self.machine.run(move |machine| machine.mend(&changes, &extent)).await?;
            tracing::warn!(volume = self.volume, offset = block * BLOCK_SIZE, "repaired a block from another copy");
            return Ok(Repair::Done);
        }

        Ok(if is_quorum(&start.membership, |member| damaged.contains(&member)) {
            Repair::Lost
        } else {
            Repair::Unavailable
        })
    }
}

impl Core {
    /// Repairs the blocks that a read has found damaged, or waits a while if that is not possible now. Read again then.
    pub(crate) async fn repair_for_read(&self, blocks: &[u64], round: u32) -> Result<(), IoError> {
        for block in blocks {
            match self.peers.repair(*block, None).await.map_err(|_| IoError::Stopped)? {
                Repair::Done => {}
                // The first time, a copy that merely lags may have been left out.
                Repair::Lost if round > 0 => return Err(IoError::Damaged { offset: block * BLOCK_SIZE }),
                Repair::Lost | Repair::Unavailable => {
                    // Copies that have restarted settle only with the next entry.
                    let _ = self.try_commit(&crate::group::Operation::Barrier, 1, round).await;
                    self.pause(round).await;
                    break;
                }
            }
        }

        Ok(())
    }
}
