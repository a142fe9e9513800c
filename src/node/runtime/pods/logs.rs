//! Reads and follows container logs.
//!
//! Mirrors Kubernetes' staging/src/k8s.io/cri-client/pkg/logs/logs.go.

use crate::images::{blocking, io_error};
use crate::interface::{LogOptions, RuntimeError};
use crate::pods::local::Inner;
use crate::pods::log_filter::{LogFilter, find_tail};
use crate::pods::status;
use crate::supervisor::protocol::{ContainerState, STATE_FILE};
use crate::supervisor::record;
use crate::supervisor::rotated_path;
use bytes::Bytes;
use futures::stream::BoxStream;
use raftsman_sys::{self as sys, Inotify};
use raftsman_util::task;
use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use tokio::io::Interest;
use tokio::sync::mpsc;
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::ReceiverStream;

const CHUNK_SIZE: usize = 64 << 10;
/// Fallback in case an inotify event is lost.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// Upper bound on the number of files of one log.
const MAX_ROTATED_FILES: u32 = 8;

type Sender = mpsc::Sender<Result<Bytes, RuntimeError>>;

/// A log as a stream of text.
pub(crate) async fn logs(
    inner: &Arc<Inner>,
    uid: &str,
    name: &str,
    options: LogOptions,
) -> Result<BoxStream<'static, Result<Bytes, RuntimeError>>, RuntimeError> {
    let worker = inner.clone();
    let uid = uid.to_owned();
    let name = name.to_owned();
    let reader = blocking(move || LogReader::open(&worker, &uid, &name, &options)).await?;

    let (sender, receiver) = mpsc::channel(16);
    task::spawn(async move {
        if let Err(error) = reader.run(&sender).await {
            let _ = sender.send(Err(error)).await;
        }
    });
    Ok(ReceiverStream::new(receiver).boxed())
}

trait Boxed: Sized {
    fn boxed(self) -> BoxStream<'static, Result<Bytes, RuntimeError>>;
}

impl Boxed for ReceiverStream<Result<Bytes, RuntimeError>> {
    fn boxed(self) -> BoxStream<'static, Result<Bytes, RuntimeError>> {
        Box::pin(self.map(|item| item))
    }
}

struct LogReader {
    /// The current file's path.
    path: PathBuf,
    /// The container's directory.
    container: PathBuf,
    /// Files to read, oldest first, with their start offsets.
    files: Vec<(File, u64)>,
    view: LogFilter,
    follow: bool,
    inotify: Option<Inotify>,
    /// The start of a line whose end has not been read yet.
    partial_line: Vec<u8>,
    context: String,
}

impl LogReader {
    fn open(inner: &Inner, uid: &str, name: &str, options: &LogOptions) -> Result<Self, RuntimeError> {
        let paths = inner.config.pod(uid);
        status::read_record(&paths, uid)?;

        let mut attempts = status::containers(&paths)?;
        attempts.retain(|attempt| attempt.record.spec.name == name);
        attempts.sort_by_key(|attempt| attempt.record.spec.attempt);
        let newest = attempts.pop();
        let attempt = if options.previous { attempts.pop() } else { newest };
        let attempt = attempt.ok_or_else(|| {
            let which = if options.previous { "previous terminated container" } else { "container" };
            RuntimeError::NotFound(format!("{which} \"{name}\" of pod {uid}"))
        })?;

        let path = attempt.log(&paths);
        let context = format!("log of container \"{name}\" of pod {uid}");

        let mut inotify = None;
        if options.follow {
            // Watch before the first read, so that no write is missed.
            let watcher = Inotify::new().map_err(io_error(&context))?;
            if let Some(directory) = path.parent() {
                fs::create_dir_all(directory).map_err(io_error(&context))?;
                watcher.watch(directory).map_err(io_error(&context))?;
            }
            watcher.watch(&attempt.directory).map_err(io_error(&context))?;
            inotify = Some(watcher);
        }

        Ok(Self {
            files: open_log_files(&path, options.tail_lines).map_err(io_error(&context))?,
            path,
            container: attempt.directory,
            view: LogFilter::new(options, SystemTime::now()),
            follow: options.follow,
            inotify,
            partial_line: Vec::new(),
            context,
        })
    }

    async fn run(mut self, sender: &Sender) -> Result<(), RuntimeError> {
        let context = self.context.clone();
        let mut current = None;
        for (mut file, start) in std::mem::take(&mut self.files) {
            file.seek(SeekFrom::Start(start)).map_err(io_error(&context))?;
            if !self.drain(&mut file, sender).await? {
                return Ok(());
            }
            current = Some(file);
        }

        let Some(inotify) = self.inotify.take().filter(|_| self.follow) else {
            return Ok(());
        };
        let inotify = sys::register(inotify, Interest::READABLE).map_err(io_error(&context))?;

        loop {
            // Check before reading, so that everything written before the exit is read.
            let exited = has_exited(&self.container);
            if !self.catch_up(&mut current, sender).await? || exited {
                return Ok(());
            }

            tokio::select! {
                ready = tokio::time::timeout(POLL_INTERVAL, inotify.readable()) => {
                    if let Ok(Ok(mut ready)) = ready {
                        let _ = ready.try_io(|inner| inner.get_ref().drain());
                    }
                }
                () = sender.closed() => return Ok(()),
            }
        }
    }

    /// Reads new output, following rotations. Returns false if the client has gone or the byte limit is reached.
    async fn catch_up(&mut self, current: &mut Option<File>, sender: &Sender) -> Result<bool, RuntimeError> {
        loop {
            if let Some(file) = current
                && !self.drain(file, sender).await?
            {
                return Ok(false);
            }

            let next = next_file(&self.path, current.as_ref()).map_err(io_error(&self.context))?;
            let Some(next) = next else { return Ok(true) };

            // The log was rotated: finish the old file before reading the new one.
            if let Some(file) = current
                && !self.drain(file, sender).await?
            {
                return Ok(false);
            }

            *current = Some(next);
        }
    }

    async fn drain(&mut self, file: &mut File, sender: &Sender) -> Result<bool, RuntimeError> {
        let mut buffer = vec![0u8; CHUNK_SIZE];
        loop {
            let read = file.read(&mut buffer).map_err(io_error(&self.context))?;
            if read == 0 {
                return Ok(true);
            }

            let mut out = Vec::new();
            for piece in buffer[..read].split_inclusive(|byte| *byte == b'\n') {
                self.partial_line.extend_from_slice(piece);
                if self.partial_line.last() == Some(&b'\n') {
                    self.partial_line.pop();
                    self.view.push(&self.partial_line, &mut out);
                    self.partial_line.clear();
                }
            }

            if !out.is_empty() && sender.send(Ok(out.into())).await.is_err() {
                return Ok(false);
            }
            if self.view.is_done() {
                return Ok(false);
            }
        }
    }
}

/// Opens the files of a log, newest first, each with its inode.
///
/// A rotation moves files to higher numbers, so this order misses none. It may meet a gap, or the same file twice.
fn open_newest_first(path: &Path) -> io::Result<Vec<(File, u64)>> {
    let mut files: Vec<(File, u64)> = Vec::new();

    for n in 0..MAX_ROTATED_FILES {
        let name = if n == 0 { path.to_owned() } else { rotated_path(path, n) };
        let file = match File::open(name) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            Err(error) => return Err(error),
        };

        let inode = file.metadata()?.ino();
        if files.iter().all(|(_, known)| *known != inode) {
            files.push((file, inode));
        }
    }

    Ok(files)
}

/// The file that follows `current`, which a slow reader may have left several rotations behind. `None` if there is none yet.
///
/// # Errors
/// Rotation has deleted `current`, and perhaps the files after it.
fn next_file(path: &Path, current: Option<&File>) -> io::Result<Option<File>> {
    let current = current.map(File::metadata).transpose()?.map(|metadata| metadata.ino());
    if fs::metadata(path).is_ok_and(|newest| Some(newest.ino()) == current) {
        return Ok(None);
    }

    let mut files = open_newest_first(path)?;
    match files.iter().position(|(_, inode)| Some(*inode) == current) {
        Some(position) => files.truncate(position),
        None if current.is_some() && !files.is_empty() => {
            return Err(io::Error::other("the log was rotated faster than it was read, so lines may be missing"));
        }
        None => {}
    }

    Ok(files.pop().map(|(file, _)| file))
}

/// Opens the files of a log, oldest first, each with its start offset.
fn open_log_files(path: &Path, tail: Option<u64>) -> io::Result<Vec<(File, u64)>> {
    let mut files = Vec::new();
    let mut remaining = tail;

    for (mut file, _) in open_newest_first(path)? {
        let mut start = 0;
        if let Some(lines) = remaining {
            let mut content = Vec::new();
            file.read_to_end(&mut content)?;

            let tail = find_tail(&content, lines);
            start = tail.start as u64;
            remaining = Some(lines - tail.lines);
        }

        files.push((file, start));
        if remaining == Some(0) {
            break;
        }
    }

    files.reverse();
    Ok(files)
}

fn has_exited(container: &Path) -> bool {
    let state: Option<ContainerState> = record::read(&container.join(STATE_FILE)).unwrap_or_default();
    match state {
        Some(state) => state.exit.is_some(),
        // The container was removed.
        None => !container.exists(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_reader_gets_every_rotated_file_or_an_error() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("0.log");
        // Number 2 is the gap of a rotation in progress.
        for (name, text) in [(rotated_path(&path, 3), "a"), (rotated_path(&path, 1), "b"), (path.clone(), "c")] {
            fs::write(name, text).unwrap();
        }

        let mut text = String::new();
        let mut current = None;
        while let Some(mut file) = next_file(&path, current.as_ref()).unwrap() {
            file.read_to_string(&mut text).unwrap();
            current = Some(file);
        }
        assert_eq!(text, "abc");

        let oldest = File::open(rotated_path(&path, 3)).unwrap();
        fs::remove_file(rotated_path(&path, 3)).unwrap();
        assert!(next_file(&path, Some(&oldest)).is_err());
    }
}
