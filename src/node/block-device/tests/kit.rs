//! A volume in a temporary directory, and the processes around it.

use nix::sys::signal::{Signal, kill};
use nix::sys::socket::{getsockopt, sockopt::PeerCredentials};
use nix::unistd::Pid;
use raftsman_node_block_device::{KeeperCommand, Volume};
use std::fs::{self, File};
use std::io::{BufRead as _, BufReader};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::{Duration, Instant};

pub const PROGRAM: &str = env!("CARGO_BIN_EXE_raftsman-test-block-device");
pub const SIZE: u64 = 64 << 20;

pub fn keeper_command() -> KeeperCommand {
    KeeperCommand { program: PROGRAM.into(), args: vec!["keeper".into()] }
}

/// For what the kernel does in the background.
pub fn wait_until(what: &str, mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(120);
    while !condition() {
        assert!(Instant::now() < deadline, "timed out: {what}");
        std::thread::sleep(Duration::from_millis(2));
    }
}

pub fn run(command: &mut Command) -> String {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// Checks an image without replaying its journal.
pub fn assert_consistent(image: &Path) {
    run(Command::new("e2fsck").arg("-fn").arg(image));
}

/// A child that is killed when it is dropped.
pub struct Process {
    child: Child,
    output: BufReader<ChildStdout>,
}

impl Process {
    pub fn spawn(command: &mut Command) -> Self {
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        Self { output: BufReader::new(child.stdout.take().unwrap()), child }
    }

    /// Returns once the engine has the connection.
    pub fn engine(command: &mut Command) -> Self {
        let mut engine = Self::spawn(command);
        let line = engine.next_line();
        assert!(line.starts_with("serving"), "{line}");
        engine
    }

    /// Empty once the process has exited.
    pub fn next_line(&mut self) -> String {
        let mut line = String::new();
        self.output.read_line(&mut line).unwrap();
        line.trim_end().to_owned()
    }

    pub fn pid(&self) -> Pid {
        Pid::from_raw(self.child.id().cast_signed())
    }

    pub fn signal(&self, signal: Signal) {
        kill(self.pid(), signal).unwrap();
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// One attachment of a loop device, whose number another test may get next.
pub struct LoopAttachment {
    /// The kernel removes this attribute at the detachment, after which reading it fails.
    attribute: File,
}

impl LoopAttachment {
    pub fn under(mount_point: &Path) -> Self {
        let minor = nix::sys::stat::minor(fs::metadata(mount_point).unwrap().dev());
        Self { attribute: File::open(format!("/sys/dev/block/7:{minor}/loop/dio")).unwrap() }
    }

    pub fn uses_direct_io(&self) -> std::io::Result<bool> {
        let mut value = [0];
        std::os::unix::fs::FileExt::read_at(&self.attribute, &mut value, 0).map(|_| value == *b"1")
    }

    pub fn wait_until_detached(&self) {
        wait_until("the loop device is detached", || self.uses_direct_io().is_err());
    }
}

pub struct TestVolume {
    pub volume: Volume,
    pub root: tempfile::TempDir,
}

impl TestVolume {
    /// Only the image exists.
    pub fn blank() -> Self {
        let root = tempfile::tempdir().unwrap();
        let this = Self { volume: Volume::new(root.path().join("volume")), root };
        File::create(this.image()).unwrap().set_len(SIZE).unwrap();
        this
    }

    pub fn mounted() -> (Self, Process) {
        let this = Self::blank();
        let engine = this.create();
        this.volume.format().unwrap();
        this.volume.mount().unwrap();
        (this, engine)
    }

    pub fn create(&self) -> Process {
        self.volume.create(&keeper_command()).unwrap();
        self.start_engine()
    }

    pub fn image(&self) -> PathBuf {
        self.root.path().join("image")
    }

    pub fn file(&self, name: &str) -> PathBuf {
        self.volume.mount_point().join(name)
    }

    pub fn engine_command(&self) -> Command {
        let mut command = Command::new(PROGRAM);
        command.arg("engine").arg(self.volume.directory()).arg(self.image());
        command
    }

    pub fn start_engine(&self) -> Process {
        Process::engine(&mut self.engine_command())
    }

    /// Sets one of the file store's switches, and returns its file.
    pub fn set_store(&self, state: &str) -> PathBuf {
        let path = self.root.path().join(state);
        File::create(&path).unwrap();
        path
    }

    pub fn keeper(&self) -> Option<Pid> {
        let socket = raftsman_sys::connect_path(&self.volume.directory().join("keeper.sock")).ok()?;
        Some(Pid::from_raw(getsockopt(&socket, PeerCredentials).unwrap().pid()))
    }

    /// Removes the volume, and checks that neither a mount, a file nor the keeper is left.
    pub fn remove(&self) {
        let keeper = self.keeper();
        self.volume.remove().unwrap();

        assert_eq!(raftsman_sys::mounts_below(self.root.path()).unwrap(), [] as [PathBuf; 0]);
        assert!(!self.volume.directory().exists());
        assert!(keeper.is_none_or(has_exited));
    }
}

impl Drop for TestVolume {
    fn drop(&mut self) {
        let _ = self.volume.remove();
    }
}

pub fn has_exited(pid: Pid) -> bool {
    matches!(raftsman_sys::state_of(pid.as_raw()), None | Some('Z' | 'X'))
}
