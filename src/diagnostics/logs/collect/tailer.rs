//! Tracks the log files below `pods/NAMESPACE_NAME_UID/CONTAINER/`, and moves their new lines to the store. Blocks.

use super::containers::{ContainerInstance, Describe};
use super::files::{self, Progress};
use crate::host::HostLogs;
use crate::model::{ContainerSource, LogReader, Source, StreamId, StreamInfo};
use raftsman_sys::WatchDescriptor;
use raftsman_sys::{Inotify, InotifyEvent};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The most bytes read from one log before the tailer moves to the next.
const BUFFER_BYTES: usize = 256 << 10;

/// The caller's next action after a pass.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Next {
    Continue,
    /// Something failed, and no event will report when it works again.
    RetryLater,
    WaitForEvent,
}

struct Log {
    instance: ContainerInstance,
    /// `None` while the pod is unknown. It may be a kubelet's, which uses the same directory.
    source: Option<ContainerSource>,
    /// `None` before the first line.
    id: Option<StreamId>,
}

pub(super) struct Tailer {
    logs: HostLogs,
    root: PathBuf,
    describe: Describe,
    inotify: Option<Arc<Inotify>>,
    watches: HashMap<WatchDescriptor, PathBuf>,
    files: BTreeMap<PathBuf, Log>,
    /// Files that may have unread lines.
    pending: BTreeSet<PathBuf>,
    /// Open streams of an earlier process whose files were not found yet.
    unclaimed: HashMap<ContainerInstance, (StreamId, ContainerSource)>,
    needs_scan: bool,
    /// Of the current pass.
    error: Option<String>,
    was_failing: bool,
    buffer: Vec<u8>,
}

impl Tailer {
    pub fn new(logs: HostLogs, root: PathBuf, describe: Describe, inotify: Option<Arc<Inotify>>) -> Self {
        let mut unclaimed = HashMap::new();
        for stream in logs.store.streams().into_iter().filter(|stream| stream.is_origin && !stream.is_closed) {
            if let Source::Container(source) = &stream.info.source {
                let ContainerSource { pod_uid, container, restart_count, .. } = (**source).clone();
                let instance = ContainerInstance { pod_uid, container, restart_count };
                unclaimed.insert(instance, (stream.info.id.clone(), (**source).clone()));
            }
        }

        Self {
            logs,
            root,
            describe,
            inotify,
            watches: HashMap::new(),
            files: BTreeMap::new(),
            pending: BTreeSet::new(),
            unclaimed,
            needs_scan: true,
            error: None,
            was_failing: false,
            buffer: vec![0; BUFFER_BYTES],
        }
    }

    /// Gives one turn to each log that has changed.
    pub fn pass(&mut self) -> Next {
        self.discover();

        let mut has_more = false;
        for path in std::mem::take(&mut self.pending) {
            has_more |= self.take_turn(&path);
        }

        let error = self.error.take();
        if let Some(error) = error.as_ref().filter(|_| !self.was_failing) {
            tracing::warn!(error, "failed to collect container logs; retrying");
        }
        self.was_failing = error.is_some();

        if has_more {
            Next::Continue
        } else if self.was_failing || self.needs_scan {
            Next::RetryLater
        } else {
            Next::WaitForEvent
        }
    }

    /// Returns a pod's logs. Those that could not be described get their source from `describe`.
    pub fn logs_of(&mut self, pod_uid: &str, describe: &Describe) -> Vec<PathBuf> {
        self.discover();
        let mut paths = Vec::new();
        for (path, log) in self.files.iter_mut().filter(|(_, log)| log.instance.pod_uid == pod_uid) {
            log.source = log.source.take().or_else(|| describe(&log.instance));
            paths.push(path.clone());
        }
        paths
    }

    /// Describes again the containers whose pod or namespace UID was unknown.
    pub fn complete_sources(&mut self) {
        let is_complete = |source: &ContainerSource| source.namespace.uid.is_some();
        for (path, log) in self.files.iter_mut().filter(|(_, log)| !log.source.as_ref().is_some_and(is_complete)) {
            let Some(described) = (self.describe)(&log.instance) else { continue };
            let source = log.source.get_or_insert_with(|| described.clone());
            source.namespace = described.namespace;
            if let Some(id) = log.id.as_ref().filter(|_| is_complete(source)) {
                let _ = self.logs.store.set_source(id, &Source::Container(Box::new(source.clone())));
            }
            self.pending.insert(path.clone());
        }
    }

    fn discover(&mut self) {
        let events = self.inotify.as_ref().map(|inotify| inotify.events()).unwrap_or_default();
        let mut pods = BTreeSet::new();
        for event in events {
            match event {
                InotifyEvent::Overflow => self.needs_scan = true,
                InotifyEvent::Unwatched(watch) => {
                    self.needs_scan |= self.watches.remove(&watch).as_ref() == Some(&self.root)
                }
                InotifyEvent::Entry(watch, name) => {
                    let Some(path) = self.watches.get(&watch).map(|directory| directory.join(name)) else { continue };
                    if self.files.contains_key(&path) {
                        self.pending.insert(path);
                    } else {
                        let pod = path.ancestors().find(|ancestor| ancestor.parent() == Some(self.root.as_path()));
                        pods.extend(pod.map(Path::to_owned));
                    }
                }
            }
        }

        if std::mem::take(&mut self.needs_scan) {
            self.scan_root();
        } else {
            pods.iter().for_each(|pod| self.scan_pod(pod));
        }
    }

    fn scan_root(&mut self) {
        let root = self.root.clone();
        // A failure shows in the watch.
        let _ = fs::create_dir_all(&root);
        let Some(mut pods) = self.watch_and_list(&root) else {
            self.needs_scan = true;
            return;
        };

        pods.extend(self.files.keys().filter_map(|path| Some(path.parent()?.parent()?.to_owned())));
        pods.iter().for_each(|pod| self.scan_pod(pod));

        if self.error.is_none() {
            for (id, _) in std::mem::take(&mut self.unclaimed).into_values() {
                let _ = self.logs.store.close(&id);
            }
        }

        self.complete_sources();
    }

    /// Tracks the logs in a pod's directory, and closes the streams of those that were removed.
    fn scan_pod(&mut self, pod: &Path) {
        for container in self.watch_and_list(pod).unwrap_or_default() {
            for path in self.watch_and_list(&container).unwrap_or_default() {
                let Some((path, instance)) = identify(&path) else { continue };
                if !self.files.contains_key(&path) {
                    let (id, source) = self.unclaimed.remove(&instance).unzip();
                    let source = source.or_else(|| self.describe_instance(pod, &instance));
                    self.files.insert(path.clone(), Log { instance, source, id });
                }
                self.pending.insert(path);
            }
        }

        let known: Vec<PathBuf> = self.logs_below(pod).map(|(path, _)| path.clone()).collect();
        known.iter().for_each(|path| self.forget_if_removed(path));
    }

    fn logs_below<'a>(&'a self, pod: &'a Path) -> impl Iterator<Item = (&'a PathBuf, &'a Log)> {
        self.files.range(pod.to_owned()..).take_while(move |(path, _)| path.starts_with(pod))
    }

    /// A pod stays in the namespace of its earlier instances. It can outlive that namespace, as after a restore, and the
    /// users of a new one with the same name must not get its lines.
    fn describe_instance(&self, pod: &Path, instance: &ContainerInstance) -> Option<ContainerSource> {
        let mut source = (self.describe)(instance)?;
        let earlier = self.logs_below(pod).find_map(|(_, log)| log.source.as_ref()?.namespace.uid.clone());
        source.namespace.uid = earlier.or(source.namespace.uid);
        Some(source)
    }

    fn forget_if_removed(&mut self, path: &Path) {
        if files::is_removed(path)
            && let Some(id) = self.files.remove(path).and_then(|log| log.id)
        {
            let _ = self.logs.store.close(&id);
        }
    }

    /// `None` if there is no such directory. Watching comes first, so that no new entry is missed.
    fn watch_and_list(&mut self, directory: &Path) -> Option<BTreeSet<PathBuf>> {
        match self.inotify.as_ref().map(|inotify| inotify.watch_entries(directory)) {
            Some(Ok(watch)) => {
                self.watches.insert(watch, directory.to_owned());
            }
            Some(Err(_)) if !directory.is_dir() => return None,
            // Without a watch, as beyond `fs.inotify.max_user_watches`, the directories are polled.
            Some(Err(_)) | None => self.needs_scan = true,
        }

        let listed: io::Result<BTreeSet<PathBuf>> =
            fs::read_dir(directory).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
        match listed {
            Ok(entries) => Some(entries),
            Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => None,
            Err(error) => {
                self.error = Some(format!("{}: {error}", directory.display()));
                self.needs_scan = true;
                Some(BTreeSet::new())
            }
        }
    }

    /// Returns whether more lines can be read at once.
    pub fn take_turn(&mut self, path: &Path) -> bool {
        let result = self.collect(path);
        if matches!(result, Ok(false)) {
            self.forget_if_removed(path);
        } else {
            self.pending.insert(path.to_owned());
        }
        result.unwrap_or_else(|error| {
            self.error = Some(format!("{}: {error}", path.display()));
            false
        })
    }

    fn collect(&mut self, path: &Path) -> io::Result<bool> {
        let Some(log) = self.files.get_mut(path) else { return Ok(false) };
        if log.source.is_none() {
            log.source = (self.describe)(&log.instance);
        }
        let Some(source) = &log.source else { return Ok(false) };

        let store = &self.logs.store;
        let cursor = log.id.as_ref().and_then(|id| store.cursor(id));
        let (batch, has_more) = match files::read_next(path, cursor, &mut self.buffer)? {
            Progress::Read { batch, has_more } => (batch, has_more),
            Progress::Again => return Ok(true),
            Progress::UpToDate => return Ok(false),
        };

        // The first file is part of the key because a static pod keeps its UID when it is created again.
        let ContainerInstance { pod_uid, container, restart_count } = &log.instance;
        let key = || format!("{pod_uid}_{container}_{restart_count}_{:x}", batch.cursor.file);
        let id = log.id.get_or_insert_with(|| StreamId { host: Arc::clone(&self.logs.host), key: key().into() });
        if store.cursor(id) != cursor {
            // The stream exists already: continue from its cursor.
            return Ok(true);
        }

        let info = StreamInfo { id: id.clone(), source: Source::Container(Box::new(source.clone())) };
        store.append_batch(&info, &batch)?;
        if batch.follows_gap {
            store.counters.gaps.inc();
        }

        Ok(has_more)
    }
}

/// For `ATTEMPT.log` or one of its rotated files: the path of the former, and its container.
fn identify(path: &Path) -> Option<(PathBuf, ContainerInstance)> {
    let mut names = path.iter().rev().map(|name| name.to_str());
    let file = names.next()??;
    let container = names.next()??;
    let pod = names.next()??;
    let restart_count: u32 = file.split_once(".log")?.0.parse().ok()?;
    let instance = ContainerInstance {
        pod_uid: pod.rsplit_once('_')?.1.to_owned(),
        container: container.to_owned(),
        restart_count,
    };
    Some((path.with_file_name(format!("{restart_count}.log")), instance))
}
