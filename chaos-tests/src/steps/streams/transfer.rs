//! Seeded data, written in uneven pieces and read with pauses.

use super::TIMEOUT;
use anyhow::{Context, Result, bail, ensure};
use raftsman_util::splitmix::SplitMix64;
use std::io::{Read, Write};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

/// More than the buffers along any path hold, and than the default limits of gRPC messages and WebSocket frames.
const PAYLOAD_BYTES: usize = 20 << 20;
const MAX_PIECE_BYTES: u64 = 256 << 10;
/// Longer than two heartbeats, and than a server waits for the reply to a close frame.
const LONG_PAUSE: Duration = Duration::from_secs(11);
/// A sender that makes no progress for this long counts as blocked.
const BLOCKED_AFTER: Duration = Duration::from_secs(1);

/// Lines of random length, some of which are longer than an entry of a container's log. The last has no newline.
pub fn payload(random: &mut SplitMix64) -> String {
    let mut text = String::new();

    while text.len() < PAYLOAD_BYTES {
        let word = format!("{:016x}", random.next_u64());
        text.push_str(&word.repeat(random.below(2000) as usize));
        text.push('\n');
    }

    text + "end"
}

/// One transfer of the payload.
pub struct Transfer<'a> {
    pub payload: &'a [u8],
    seed: u64,
    /// The reader's long pause begins within this many bytes.
    pause_within: usize,
    unsent: AtomicUsize,
}

impl<'a> Transfer<'a> {
    pub fn new(payload: &'a [u8], seed: u64) -> Self {
        Self { payload, seed, pause_within: payload.len(), unsent: AtomicUsize::new(payload.len()) }
    }

    /// The same transfer, with a pause that is sure to block the sender.
    pub fn pausing_early(&self) -> Self {
        Self { pause_within: MAX_PIECE_BYTES as usize, ..Self::new(self.payload, self.seed) }
    }

    /// Not 0 or 1, which a client reports by itself.
    pub fn exit_code(&self) -> i32 {
        2 + (self.seed % 100) as i32
    }

    pub fn write_to(&self, mut writer: impl Write) -> Result<()> {
        let mut random = SplitMix64::new(self.seed);
        let mut rest = self.payload;

        while !rest.is_empty() {
            let (piece, after) = rest.split_at(rest.len().min(1 + random.below(MAX_PIECE_BYTES) as usize));
            writer.write_all(piece).with_context(|| format!("{} bytes were not sent", rest.len()))?;
            rest = after;
            self.unsent.store(rest.len(), Ordering::Relaxed);
        }

        Ok(())
    }

    /// Reads to the end, with short pauses and a long one. Early, that blocks the sender; late, the sender has finished.
    pub fn expect_from(&self, mut reader: impl Read) -> Result<()> {
        let mut random = SplitMix64::new(!self.seed);
        let mut long_pause_at = Some(random.below(self.pause_within as u64) as usize);
        let mut received = Vec::new();

        while reader.by_ref().take(1 + random.below(MAX_PIECE_BYTES)).read_to_end(&mut received)? > 0 {
            if long_pause_at.take_if(|at| *at <= received.len()).is_some() {
                self.pause();
            }
            std::thread::sleep(Duration::from_millis(random.below(10)));
        }

        self.expect(&received)
    }

    /// Counts from when the buffers on the path are full, which takes a while on a busy machine.
    fn pause(&self) {
        loop {
            let before = self.unsent.load(Ordering::Relaxed);
            std::thread::sleep(BLOCKED_AFTER);

            if self.unsent.load(Ordering::Relaxed) == before {
                break;
            }
        }

        std::thread::sleep(LONG_PAUSE);
    }

    pub fn expect(&self, received: &[u8]) -> Result<()> {
        if received == self.payload {
            return Ok(());
        }

        let correct = received.iter().zip(self.payload).take_while(|(received, sent)| received == sent).count();
        bail!("received {} of {} bytes, of which the first {correct} are correct", received.len(), self.payload.len())
    }

    /// Runs a command that must print its input and exit with `code`.
    pub fn echo_through(&self, command: Command, code: i32) -> Result<()> {
        self.run(&command, Stdio::piped(), code)
    }

    /// Runs a command that must print the payload.
    pub fn download(&self, command: Command) -> Result<()> {
        self.run(&command, Stdio::null(), 0)
    }

    fn run(&self, command: &Command, stdin: Stdio, code: i32) -> Result<()> {
        let mut child = with_timeout(command).stdin(stdin).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
        let stdin = child.stdin.take();
        let stdout = child.stdout.take().context("no output")?;

        let transferred = both_ways(|| stdin.map_or(Ok(()), |stdin| self.write_to(stdin)), || self.expect_from(stdout));

        let output = child.wait_with_output()?;
        let outcome = format!("{}: {}", output.status, String::from_utf8_lossy(&output.stderr).trim());
        transferred.context(outcome.clone())?;
        ensure!(output.status.code() == Some(code), "expected exit code {code}, but got {outcome}");

        Ok(())
    }
}

/// Makes a stream that hangs fail the step.
pub fn with_timeout(command: &Command) -> Command {
    let mut limited = Command::new("timeout");
    limited.arg(TIMEOUT.as_secs().to_string()).arg(command.get_program()).args(command.get_args());
    limited.envs(command.get_envs().filter_map(|(name, value)| Some((name, value?))));

    limited
}

pub fn both_ways(send: impl FnOnce() -> Result<()> + Send, receive: impl FnOnce() -> Result<()>) -> Result<()> {
    std::thread::scope(|scope| {
        let sending = scope.spawn(send);

        receive()?;
        sending.join().unwrap_or_else(|_| bail!("the sender panicked"))
    })
}
