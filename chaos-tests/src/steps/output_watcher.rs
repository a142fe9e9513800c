//! Records a command's output lines with timestamps, so that a watch can start before the events it has to see.

use crate::cluster::Cluster;
use anyhow::{Context, Result};
use parking_lot::Mutex;
use std::io::{BufRead, BufReader};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// A running command. Killed when dropped.
pub struct OutputWatcher {
    child: Child,
    seen: Arc<Mutex<Vec<(Instant, String)>>>,
}

impl OutputWatcher {
    pub fn start(mut command: Command) -> Result<Self> {
        let mut child =
            command.stdin(Stdio::null()).stdout(Stdio::piped()).spawn().context("failed to spawn the command")?;
        let stdout = child.stdout.take().context("no output")?;
        let seen = Arc::new(Mutex::new(Vec::new()));
        let log = seen.clone();
        std::thread::spawn(move || {
            for line in BufReader::new(stdout).lines().map_while(Result::ok) {
                log.lock().push((Instant::now(), line));
            }
        });
        Ok(Self { child, seen })
    }

    /// Runs `kubectl get RESOURCE -w` with a JSONPath template. Returns once the watch has printed at least one
    /// existing object.
    pub fn kubectl(c: &Cluster, resource: &str, template: &str) -> Result<Self> {
        let output = format!("-ojsonpath={template}{{\"\\n\"}}");
        let args: Vec<&str> = ["get"].into_iter().chain(resource.split_whitespace()).chain(["-w", &output]).collect();
        let watcher = Self::start(c.kubectl_command(&args))?;
        c.wait("the watch has started", Duration::from_secs(20), || Ok(!watcher.seen.lock().is_empty()))?;
        Ok(watcher)
    }

    /// Waits until the command exits by itself.
    pub fn wait_for_exit(&mut self, c: &Cluster, description: &str, timeout: Duration) -> Result<ExitStatus> {
        c.wait(description, timeout, || Ok(self.child.try_wait()?.is_some()))?;
        Ok(self.child.wait()?)
    }

    /// All lines so far.
    pub fn lines(&self) -> Vec<String> {
        self.seen.lock().iter().map(|(_, line)| line.clone()).collect()
    }

    /// The time of the first matching line at or after `from`.
    pub fn first(&self, from: Instant, matches: impl Fn(&str) -> bool) -> Option<Instant> {
        self.seen.lock().iter().find(|(at, line)| *at >= from && matches(line)).map(|(at, _)| *at)
    }

    /// Waits for a matching line and returns its time. On timeout, the error shows the last lines.
    pub fn wait(
        &self,
        c: &Cluster,
        description: &str,
        timeout: Duration,
        from: Instant,
        matches: impl Fn(&str) -> bool,
    ) -> Result<Instant> {
        c.wait_for(description, timeout, || {
            let last_lines = || format!("seen last: {:?}", self.lines().iter().rev().take(5).collect::<Vec<_>>());

            self.first(from, &matches).with_context(last_lines)
        })
    }
}

impl Drop for OutputWatcher {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
