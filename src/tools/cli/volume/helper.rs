//! `raftsman volume helper`: the part of the volume commands that runs in a pod, on the volume at [`MOUNT_PATH`].

use clap::ValueEnum;
use raftsman_transfer::{archive, first_name, has_unreadable_lost_and_found, sync};
use std::fs::File;
use std::io::{self, BufReader, BufWriter, Write as _};
use std::os::fd::AsFd;
use std::path::Path;
use std::process::ExitCode;
use std::time::{Duration, Instant};
use tokio::signal::unix::{SignalKind, signal};

pub(super) const MOUNT_PATH: &str = "/volume";
/// The exit code of an operation that failed, and says why on standard error.
pub(super) const EXIT_FAILED: u8 = 1;
/// The exit code of an operation that ran to its end and has a finding, which it prints on standard error.
pub(super) const EXIT_FINDING: u8 = 3;
/// An operation prints an empty line on standard error this often, so that both ends notice a dead connection.
pub(super) const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(5);

/// A pod whose command was killed releases the volume after this long.
const IDLE_TIMEOUT: Duration = Duration::from_secs(600);
const BUFFER_SIZE: usize = 256 << 10;

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Operation {
    /// The pod's main process
    Wait,
    /// Finds whether the volume holds data
    Inspect,
    /// Finds whether a directory that may hold files cannot be read
    CheckAccess,
    /// Finds whether files changed while they were read
    Export,
    Import,
    Describe,
    Diff,
    Apply,
    /// Finds whether the copy differs
    Compare,
}

/// The command line that runs an operation in a pod.
pub(super) fn command_line(operation: Operation) -> Vec<String> {
    let name = operation.to_possible_value().map(|value| value.get_name().to_owned());
    ["raftsman", "volume", "helper"].map(str::to_owned).into_iter().chain(name).collect()
}

pub(super) async fn run(operation: Operation) -> ExitCode {
    let result = match operation {
        Operation::Wait => wait().await.map(|()| None),
        _ => work(operation),
    };

    match result {
        Ok(None) => ExitCode::SUCCESS,
        Ok(Some(finding)) => {
            eprintln!("{finding}");
            ExitCode::from(EXIT_FINDING)
        }
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
            eprintln!("{error}; --run-as chooses the user and groups that access the files");
            ExitCode::from(EXIT_FAILED)
        }
        Err(error) => {
            eprintln!("{error}");
            ExitCode::from(EXIT_FAILED)
        }
    }
}

/// Returns the operation's finding.
fn work(operation: Operation) -> io::Result<Option<String>> {
    std::thread::spawn(send_heartbeats);

    let root = Path::new(MOUNT_PATH);
    // The standard library's own handle would flush at each newline.
    let output = File::from(io::stdout().as_fd().try_clone_to_owned()?);
    let output = &mut BufWriter::with_capacity(BUFFER_SIZE, output);
    let input = &mut BufReader::with_capacity(BUFFER_SIZE, io::stdin().lock());

    match operation {
        Operation::Wait => {}
        Operation::Inspect => return Ok(first_name(root)?.map(|name| format!("it contains {name:?}"))),
        Operation::CheckAccess => return find_unreadable(root),
        Operation::Export => {
            find_unreadable(root)?.iter().for_each(|finding| eprintln!("Warning: {finding}."));
            let changed = archive::export(root, output)?.changed;
            return Ok((changed > 0).then(|| format!("{changed} of its files changed while they were read")));
        }
        Operation::Import => {
            for name in archive::import(root, input)?.skipped_xattrs {
                eprintln!("Warning: the extended attribute {name} belongs to a host, and was not imported.");
            }
        }
        Operation::Describe => sync::describe(root, output)?,
        Operation::Diff => sync::diff(root, input, output)?,
        Operation::Apply => sync::apply(root, input)?,
        Operation::Compare => return Ok(sync::compare(root, input)?.map(|difference| difference.to_string())),
    }
    Ok(None)
}

fn find_unreadable(root: &Path) -> io::Result<Option<String>> {
    let finding = "this user may not read lost+found, so any files in it are left out";
    Ok(has_unreadable_lost_and_found(root)?.then(|| finding.to_owned()))
}

fn send_heartbeats() {
    loop {
        std::thread::sleep(HEARTBEAT_INTERVAL);
        if io::stderr().write_all(b"\n").is_err() {
            std::process::exit(EXIT_FAILED.into());
        }
    }
}

/// Keeps the pod running until it is deleted, or no operation has run for [`IDLE_TIMEOUT`].
async fn wait() -> io::Result<()> {
    let mut termination = signal(SignalKind::terminate())?;
    let mut last_busy = Instant::now();

    while last_busy.elapsed() < IDLE_TIMEOUT {
        if tokio::time::timeout(HEARTBEAT_INTERVAL, termination.recv()).await.is_ok() {
            break;
        }
        if has_other_process()? {
            last_busy = Instant::now();
        }
    }
    Ok(())
}

fn has_other_process() -> io::Result<bool> {
    let mut ids = std::fs::read_dir("/proc")?.flatten().filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    Ok(ids.any(|id: u32| id != std::process::id()))
}
