//! A writer that checks every block. Its pod only executes requests, so no fault can touch the record of what was
//! acknowledged.

use super::block_model::{BLOCK_BYTES, BlockModel};
use super::testbed::TIMEOUT;
use super::workload::{NODE_PORT, Workload};
use crate::cluster::Cluster;
use anyhow::{Result, bail};
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

pub const IMAGE: &str = "python";
pub const IMAGE_REFERENCE: &str = "raftsman.local/python:1";

/// It fills the volume's log within seconds, so a copy that returns later needs a transfer.
const HEAVY: Profile = Profile {
    volume_size: "128Mi",
    blocks: 12 << 10,
    prefilled_blocks: 9 << 10,
    max_blocks_per_write: 32,
    write_interval: Duration::from_millis(10),
    node_port: NODE_PORT,
};

const BLOCKS_PER_SWEEP_REQUEST: usize = 256;
/// The writes that show that the volume works.
const WRITES_PER_ROUND: u64 = 20;

const CONNECT_TIMEOUT: Duration = Duration::from_millis(300);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(4);
const RECONNECT_DELAY: Duration = Duration::from_millis(100);

/// The size and the pace of a writer.
#[derive(Clone, Copy)]
pub struct Profile {
    pub volume_size: &'static str,
    /// A multiple of [`BLOCKS_PER_SWEEP_REQUEST`], like `prefilled_blocks`.
    pub blocks: usize,
    /// They are written whenever the writer starts. The others begin as holes, so that writes keep allocating.
    pub prefilled_blocks: usize,
    pub max_blocks_per_write: usize,
    /// Less than the 2 s after which the pod closes an idle connection.
    pub write_interval: Duration,
    pub node_port: u16,
}

impl Profile {
    pub fn workload(&self) -> Workload {
        let file_bytes = self.blocks * BLOCK_BYTES;
        let command = json!(["python3", "-c", include_str!("block_server.py"), file_bytes.to_string()]);
        let container = json!({ "image": IMAGE_REFERENCE, "command": command });

        Workload { kind: "Deployment", container, mount_path: "/data", port: 7000, size: self.volume_size }
    }

    pub fn service(&self) -> Value {
        let mut service = self.workload().service();
        service["spec"]["ports"][0]["nodePort"] = self.node_port.into();
        // A pod that has been given up stays in reach, so that it shows if it still runs.
        service["spec"]["publishNotReadyAddresses"] = true.into();

        service
    }
}

pub fn workload() -> Workload {
    HEAVY.workload()
}

/// Applies the pod and its Service, but not its claim.
pub fn deploy(c: &Cluster) -> Result<()> {
    c.apply(&format!("{}\n{}", workload().controller(), HEAVY.service())).map(drop)
}

#[derive(Debug, Default)]
struct Progress {
    writes: u64,
    /// The server processes that have responded, in order.
    servers: Vec<[u8; 16]>,
    is_sweep_wanted: bool,
    is_sweeping: bool,
    violation: Option<String>,
}

enum Interruption {
    Disconnected,
    Violation(String),
}

impl From<io::Error> for Interruption {
    fn from(_: io::Error) -> Self {
        Self::Disconnected
    }
}

pub struct BlockWriter {
    profile: Profile,
    model: Mutex<BlockModel>,
    progress: Mutex<Progress>,
    stopped: AtomicBool,
}

impl BlockWriter {
    /// For a new volume.
    pub fn new(profile: Profile) -> Self {
        let model = Mutex::new(BlockModel::new(profile.blocks));

        Self { profile, model, progress: Mutex::default(), stopped: AtomicBool::default() }
    }

    /// [`Self::write_while`] for a new volume of [`workload`].
    pub fn write_during(c: &Cluster, seed: u64, faults: impl FnOnce(&Self) -> Result<()>) -> Result<()> {
        Self::new(HEAVY).write_while(c, seed, faults)
    }

    /// Writes while `faults` runs, and checks all blocks before and after. What earlier calls wrote must be there too.
    pub fn write_while(&self, c: &Cluster, seed: u64, faults: impl FnOnce(&Self) -> Result<()>) -> Result<()> {
        let addresses = c.node_addresses(self.profile.node_port)?;
        self.stopped.store(false, Relaxed);

        std::thread::scope(|scope| {
            scope.spawn(|| self.run(&addresses, seed));
            let result = self.check_all(c).and_then(|()| faults(self)).and_then(|()| self.check_all(c));
            self.stopped.store(true, Relaxed);

            // It is the cause of whatever else has failed.
            self.ensure_no_violation().and(result)
        })
    }

    /// What the blocks may hold now.
    pub fn model(&self) -> BlockModel {
        self.model.lock().clone()
    }

    /// Waits until every block has been read, and more have been written.
    pub fn check_all(&self, c: &Cluster) -> Result<()> {
        self.progress.lock().is_sweep_wanted = true;
        self.wait(c, "all blocks are read", |progress| !progress.is_sweep_wanted && !progress.is_sweeping)?;

        self.wait_for_writes(c)
    }

    pub fn wait_for_writes(&self, c: &Cluster) -> Result<()> {
        let wanted = self.writes() + WRITES_PER_ROUND;

        self.wait(c, "writes are acknowledged", |progress| progress.writes >= wanted)
    }

    pub fn writes(&self) -> u64 {
        self.progress.lock().writes
    }

    /// It grows with each restart or replacement of the pod.
    pub fn servers(&self) -> usize {
        self.progress.lock().servers.len()
    }

    fn wait(&self, c: &Cluster, description: &str, is_done: impl Fn(&Progress) -> bool) -> Result<()> {
        c.wait(description, TIMEOUT, || {
            let progress = self.progress.lock();
            Ok(progress.violation.is_some() || is_done(&progress))
        })?;

        self.ensure_no_violation()
    }

    fn ensure_no_violation(&self) -> Result<()> {
        match &self.progress.lock().violation {
            Some(violation) => bail!("{violation}"),
            None => Ok(()),
        }
    }

    fn run(&self, addresses: &[SocketAddr], seed: u64) {
        let mut client = Client { writer: self, rng: StdRng::seed_from_u64(seed), prefilled: 0 };

        for address in addresses.iter().cycle().take_while(|_| !self.stopped.load(Relaxed)) {
            match client.work(*address) {
                Ok(()) => {}
                Err(Interruption::Disconnected) => std::thread::sleep(RECONNECT_DELAY),
                Err(Interruption::Violation(violation)) => {
                    self.progress.lock().violation = Some(violation);
                    return;
                }
            }
        }
    }

    /// Returns whether the server is new. Servers are reached one after the other, so an earlier one cannot return unless
    /// two ran at once.
    fn meet(&self, server: [u8; 16]) -> Result<bool, Interruption> {
        let servers = &mut self.progress.lock().servers;
        if servers.last() == Some(&server) {
            return Ok(false);
        }
        if servers.contains(&server) {
            return Err(Interruption::Violation("two writers: a pod responded after its successor".to_owned()));
        }

        servers.push(server);
        Ok(true)
    }
}

struct Client<'a> {
    writer: &'a BlockWriter,
    rng: StdRng,
    prefilled: usize,
}

impl Client<'_> {
    fn work(&mut self, address: SocketAddr) -> Result<(), Interruption> {
        let mut stream = TcpStream::connect_timeout(&address, CONNECT_TIMEOUT)?;
        stream.set_read_timeout(Some(RESPONSE_TIMEOUT))?;
        stream.set_write_timeout(Some(RESPONSE_TIMEOUT))?;
        stream.set_nodelay(true)?;

        let mut server = [0; 16];
        stream.read_exact(&mut server)?;
        if self.writer.meet(server)? {
            // At once, because a later write would cover a loss.
            self.writer.progress.lock().is_sweep_wanted = true;
        }

        while self.prefilled < self.writer.profile.prefilled_blocks {
            self.write(&mut stream, self.prefilled..self.prefilled + BLOCKS_PER_SWEEP_REQUEST)?;
            self.prefilled += BLOCKS_PER_SWEEP_REQUEST;
        }

        while !self.writer.stopped.load(Relaxed) {
            self.sweep_if_wanted(&mut stream)?;

            let [to_read, to_write] = [(); 2].map(|()| self.random_blocks());
            self.read(&mut stream, to_read)?;
            self.write(&mut stream, to_write)?;
            std::thread::sleep(self.writer.profile.write_interval);
        }
        Ok(())
    }

    fn random_blocks(&mut self) -> Range<usize> {
        let Profile { blocks, max_blocks_per_write, .. } = self.writer.profile;
        let first = self.rng.random_range(0..blocks);

        first..blocks.min(first + self.rng.random_range(1..=max_blocks_per_write))
    }

    /// An interrupted sweep starts again on the next connection.
    fn sweep_if_wanted(&mut self, stream: &mut TcpStream) -> Result<(), Interruption> {
        {
            let mut progress = self.writer.progress.lock();
            progress.is_sweeping |= std::mem::take(&mut progress.is_sweep_wanted);
            if !progress.is_sweeping {
                return Ok(());
            }
        }

        for first in (0..self.writer.profile.blocks).step_by(BLOCKS_PER_SWEEP_REQUEST) {
            self.read(stream, first..first + BLOCKS_PER_SWEEP_REQUEST)?;
        }

        self.writer.progress.lock().is_sweeping = false;
        Ok(())
    }

    fn read(&mut self, stream: &mut TcpStream, blocks: Range<usize>) -> Result<(), Interruption> {
        request(stream, b'r', &blocks, &[])?;

        let mut data = vec![0; blocks.len() * BLOCK_BYTES];
        stream.read_exact(&mut data)?;
        self.writer.model.lock().check(blocks.start, &data).map_err(Interruption::Violation)
    }

    fn write(&mut self, stream: &mut TcpStream, blocks: Range<usize>) -> Result<(), Interruption> {
        let write = self.writer.model.lock().begin(blocks);
        request(stream, b'w', &write.blocks, &write.data())?;

        self.writer.model.lock().acknowledge(&write);
        self.writer.progress.lock().writes += 1;
        Ok(())
    }
}

/// An I/O error is a violation: without a quorum I/O waits, and a pod that has lost its volume is frozen first.
fn request(stream: &mut TcpStream, verb: u8, blocks: &Range<usize>, data: &[u8]) -> Result<(), Interruption> {
    let [offset, length] = [blocks.start, blocks.len()].map(|count| ((count * BLOCK_BYTES) as u64).to_be_bytes());
    stream.write_all(&[&[verb][..], &offset, &length, data].concat())?;

    let mut status = [0];
    stream.read_exact(&mut status)?;
    match &status {
        b"+" => Ok(()),
        _ => Err(Interruption::Violation(format!("the pod got an I/O error for the blocks {blocks:?}"))),
    }
}
