//! Random numbers: from the operating system in a real master, seeded in a simulation.

use openraft::AsyncRuntime;
use openraft::impls::TokioRuntime;
use raftsman_util::splitmix::SplitMix64;
use rand_core::{Infallible, Rng, TryRng};

/// The generator that Raft uses for election timeouts.
pub enum MemberRng {
    /// The thread's generator.
    Thread(<TokioRuntime as AsyncRuntime>::ThreadLocalRng),
    /// A simulated member's generator.
    Seeded(SplitMix64),
}

impl MemberRng {
    /// Returns the generator of the current member.
    pub fn current() -> Self {
        match super::current() {
            None => Self::Thread(TokioRuntime::thread_rng()),
            Some(member) => Self::Seeded(SplitMix64::new(member.next_random())),
        }
    }
}

impl TryRng for MemberRng {
    type Error = Infallible;

    fn try_next_u32(&mut self) -> Result<u32, Infallible> {
        Ok(match self {
            Self::Thread(rng) => rng.next_u32(),
            Self::Seeded(rng) => (rng.next_u64() >> 32) as u32,
        })
    }

    fn try_next_u64(&mut self) -> Result<u64, Infallible> {
        Ok(match self {
            Self::Thread(rng) => rng.next_u64(),
            Self::Seeded(rng) => rng.next_u64(),
        })
    }

    fn try_fill_bytes(&mut self, bytes: &mut [u8]) -> Result<(), Infallible> {
        match self {
            Self::Thread(rng) => rng.fill_bytes(bytes),
            Self::Seeded(rng) => {
                for chunk in bytes.chunks_mut(8) {
                    chunk.copy_from_slice(&rng.next_u64().to_le_bytes()[..chunk.len()]);
                }
            }
        }
        Ok(())
    }
}

pub fn random() -> u64 {
    MemberRng::current().next_u64()
}
