//! Velero's backup hooks: commands in a pod's annotations that run before and after the instant of a backup.
//!
//! A pre hook may lock a database, which only the post hook unlocks. The post hook is therefore recorded on disk first, and
//! the next agent runs what this one could not. It may thus run twice, or without its pre hook.

use crate::on_path;
use bytes::Bytes;
use futures::future::join_all;
use k8s_openapi::api::core::v1::Pod;
use raftsman_apimachinery::duration;
use raftsman_runtime::interface::{AttachIo, ExecRequest, Pods, RuntimeError};
use raftsman_util::atomic_file::{self, Durability, PRIVATE_MODE};
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};
use tokio::sync::{OnceCell, mpsc};
use tokio::time::Instant;

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);
/// The backups of other volumes wait for a hook.
const MAX_TIMEOUT: Duration = Duration::from_secs(600);
const MAX_OUTPUT_BYTES: usize = 300;

/// In the work directory: the post hooks that are still to run, by the pod's UID.
const PENDING: &str = "hooks";
/// The wait while an earlier agent's pod is frozen.
const RETRY_DELAY: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Phase {
    Pre,
    Post,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Hook {
    container: String,
    command: Vec<String>,
    timeout: Duration,
    ignores_errors: bool,
}

/// Runs a command in a pod.
#[async_trait::async_trait]
pub(crate) trait Exec: Send + Sync {
    async fn exec(&self, uid: &str, request: ExecRequest, io: AttachIo) -> Result<i32, RuntimeError>;
}

#[async_trait::async_trait]
impl Exec for Arc<dyn Pods> {
    async fn exec(&self, uid: &str, request: ExecRequest, io: AttachIo) -> Result<i32, RuntimeError> {
        Pods::exec(&**self, uid, request, io).await
    }
}

#[derive(Debug, thiserror::Error)]
enum HookError {
    #[error(transparent)]
    Exec(#[from] RuntimeError),
    #[error("it did not end within {0:?}")]
    TimedOut(Duration),
    #[error("it exited with code {code}: {output}")]
    Failed { code: i32, output: String },
}

impl Phase {
    /// Velero also reads the annotations without a phase, as a pre hook.
    fn prefixes(self) -> &'static [&'static str] {
        match self {
            Self::Pre => &["pre.hook.backup.velero.io", "hook.backup.velero.io"],
            Self::Post => &["post.hook.backup.velero.io"],
        }
    }
}

impl Hook {
    /// Like Velero, takes the default for a value that is not valid.
    pub(crate) fn of(pod: &Pod, phase: Phase) -> Option<Self> {
        phase.prefixes().iter().find_map(|prefix| Self::with_prefix(pod, prefix))
    }

    fn with_prefix(pod: &Pod, prefix: &str) -> Option<Self> {
        let annotations = pod.metadata.annotations.as_ref()?;
        let value = |name: &str| annotations.get(&format!("{prefix}/{name}")).filter(|value| !value.is_empty());

        let command = value("command")?;
        let container = value("container").or(pod.spec.as_ref()?.containers.first().map(|first| &first.name))?;
        let timeout = value("timeout").and_then(|text| duration::parse(text)).filter(|timeout| !timeout.is_zero());

        Some(Self {
            container: container.clone(),
            command: serde_json::from_str(command).unwrap_or_else(|_| vec![command.clone()]),
            timeout: timeout.unwrap_or(DEFAULT_TIMEOUT).min(MAX_TIMEOUT),
            ignores_errors: value("on-error").is_some_and(|mode| mode == "Continue"),
        })
    }

    async fn run(&self, pods: &dyn Exec, uid: &str, limit: Duration) -> Result<(), HookError> {
        let container = self.container.clone();
        let request = ExecRequest { container, command: self.command.clone(), tty: false, outlives_agent: false };
        let (stderr, mut chunks) = mpsc::channel::<Bytes>(16);
        let io = AttachIo { stdin: None, stdout: Some(stderr.clone()), stderr: Some(stderr), resize: None };

        let collect = async move {
            let mut output = Vec::new();
            while let Some(chunk) = chunks.recv().await {
                output.extend_from_slice(&chunk);
                output.truncate(MAX_OUTPUT_BYTES);
            }
            String::from_utf8_lossy(&output).trim().to_owned()
        };

        let exec = futures::future::join(pods.exec(uid, request, io), collect);
        let timeout = self.timeout.min(limit);
        let (code, output) = tokio::time::timeout(timeout, exec).await.map_err(|_| HookError::TimedOut(timeout))?;
        match code? {
            0 => Ok(()),
            code => Err(HookError::Failed { code, output }),
        }
    }
}

/// Runs the hooks of a node's backups.
pub(crate) struct HookRunner {
    runtime: Box<dyn Exec>,
    directory: PathBuf,
    /// Set once an earlier agent's post hooks have run.
    recovered: OnceCell<()>,
}

/// The hooks of one backup, between its two phases.
pub(crate) struct StartedHooks<'a> {
    runner: &'a HookRunner,
    pods: Vec<Arc<Pod>>,
    budget: Duration,
    outcome: HookOutcome,
}

#[derive(Debug, Default)]
pub(crate) struct HookOutcome {
    /// The first that is not to be ignored.
    pub(crate) failure: Option<String>,
    pub(crate) time: Duration,
}

fn uid(pod: &Pod) -> &str {
    pod.metadata.uid.as_deref().unwrap_or_default()
}

impl HookRunner {
    pub(crate) fn new(runtime: Box<dyn Exec>, work_dir: &Path) -> Self {
        Self { runtime, directory: work_dir.join(PENDING), recovered: OnceCell::new() }
    }

    /// Runs the post hooks that an earlier agent has left, once.
    pub(crate) async fn recover(&self) {
        let run_pending = || async {
            match on_path(&self.directory, read_pending).await {
                Ok(pending) => {
                    join_all(pending.iter().map(|(uid, hook)| self.run_late(uid, hook))).await;
                }
                Err(error) => tracing::warn!(%error, "failed to read the post hooks of interrupted backups"),
            }
        };
        self.recovered.get_or_init(run_pending).await;
    }

    async fn run_late(&self, uid: &str, hook: &Hook) {
        let deadline = Instant::now() + MAX_TIMEOUT;
        let result = loop {
            match hook.run(&*self.runtime, uid, MAX_TIMEOUT).await {
                Err(HookError::Exec(error)) if error.is_transient() && Instant::now() < deadline => {
                    tokio::time::sleep(RETRY_DELAY).await;
                }
                result => break result,
            }
        };

        match result {
            Ok(()) => tracing::info!(pod = uid, "ran the post hook of an interrupted backup"),
            Err(error) => tracing::warn!(pod = uid, %error, "the post hook of an interrupted backup failed"),
        }
        self.forget(uid).await;
    }

    /// Runs the pre hooks of these pods, within `budget`. The caller must then finish the result, whatever happens.
    pub(crate) async fn start(&self, mut pods: Vec<Arc<Pod>>, budget: Duration) -> StartedHooks<'_> {
        pods.retain(|pod| Hook::of(pod, Phase::Pre).is_some() || Hook::of(pod, Phase::Post).is_some());

        let mut outcome = HookOutcome::default();
        if let Err(reason) = self.prepare(&pods, budget).await {
            outcome.failure = Some(format!("the hooks were skipped: {reason}"));
            join_all(pods.iter().map(|pod| self.forget(uid(pod)))).await;
            pods.clear();
        }

        let mut started = StartedHooks { runner: self, pods, budget, outcome };
        started.run(Phase::Pre, budget).await;
        started
    }

    async fn prepare(&self, pods: &[Arc<Pod>], budget: Duration) -> Result<(), String> {
        if pods.is_empty() {
            return Ok(());
        }

        // A late post hook would undo this backup's pre hook.
        self.recover().await;
        if budget.is_zero() {
            return Err("other hooks of this tenant have used up its time in this backup".to_owned());
        }

        for pod in pods {
            let Some(hook) = Hook::of(pod, Phase::Post) else { continue };
            let record = self.directory.join(uid(pod));
            let recorded = on_path(&record, move |path| {
                fs::create_dir_all(path.parent().unwrap_or(path))?;
                atomic_file::write(path, &serde_json::to_vec(&hook)?, PRIVATE_MODE, Durability::Durable)
            });
            recorded.await.map_err(|error| error.to_string())?;
        }
        Ok(())
    }

    async fn forget(&self, uid: &str) {
        // A record that stays only makes the next agent run the hook again.
        let _ = tokio::fs::remove_file(self.directory.join(uid)).await;
    }
}

impl StartedHooks<'_> {
    /// Runs the post hooks, also after a failure. They get some time even if the pre hooks have used up the budget.
    pub(crate) async fn finish(mut self) -> HookOutcome {
        let limit = self.budget.saturating_sub(self.outcome.time).max(DEFAULT_TIMEOUT);
        self.run(Phase::Post, limit).await;

        join_all(self.pods.iter().map(|pod| self.runner.forget(uid(pod)))).await;
        self.outcome
    }

    /// All pods' hooks run at once, so that the time does not grow with their number.
    async fn run(&mut self, phase: Phase, limit: Duration) {
        let start = Instant::now();
        let runs = self.pods.iter().map(|pod| run_hook(&*self.runner.runtime, pod, phase, limit));
        let failure = join_all(runs).await.into_iter().flatten().next();

        self.outcome.failure = self.outcome.failure.take().or(failure);
        self.outcome.time += start.elapsed();
    }
}

/// Returns a failure that is not to be ignored.
async fn run_hook(runtime: &dyn Exec, pod: &Pod, phase: Phase, limit: Duration) -> Option<String> {
    let hook = Hook::of(pod, phase)?;
    let name = pod.metadata.name.as_deref().unwrap_or_default();
    let error = hook.run(runtime, uid(pod), limit).await.err()?;

    if hook.ignores_errors {
        tracing::info!(pod = name, ?phase, %error, "ignoring a failed backup hook");
        return None;
    }

    let phase = if phase == Phase::Pre { "pre" } else { "post" };
    Some(format!("the {phase} hook of pod {name} failed: {error}"))
}

fn read_pending(directory: &Path) -> io::Result<Vec<(String, Hook)>> {
    let entries = match fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };

    let mut pending = Vec::new();
    for entry in entries {
        let entry = entry?;
        match serde_json::from_slice(&fs::read(entry.path())?) {
            Ok(hook) => pending.push((entry.file_name().to_string_lossy().into_owned(), hook)),
            // It was being written, so its pre hook has not run.
            Err(_) => fs::remove_file(entry.path())?,
        }
    }
    Ok(pending)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn hook(annotations: Value, phase: Phase) -> Option<Hook> {
        let pod =
            json!({ "metadata": { "annotations": annotations }, "spec": { "containers": [{ "name": "first" }] } });
        Hook::of(&serde_json::from_value(pod).unwrap(), phase)
    }

    /// Records the commands. `hang` never ends.
    #[derive(Clone, Default)]
    struct Commands(Arc<parking_lot::Mutex<Vec<String>>>);

    #[async_trait::async_trait]
    impl Exec for Commands {
        async fn exec(&self, uid: &str, request: ExecRequest, _: AttachIo) -> Result<i32, RuntimeError> {
            self.0.lock().push(format!("{uid} {}", request.command[0]));
            if request.command == ["hang"] { std::future::pending().await } else { Ok(0) }
        }
    }

    fn pods(pre_hook: &str) -> Vec<Arc<Pod>> {
        let annotations =
            json!({ "pre.hook.backup.velero.io/command": pre_hook, "post.hook.backup.velero.io/command": "unlock" });
        let metadata = json!({ "name": "db", "uid": "u", "annotations": annotations });
        let pod = json!({ "metadata": metadata, "spec": { "containers": [{ "name": "first" }] } });
        vec![Arc::new(serde_json::from_value(pod).unwrap())]
    }

    #[tokio::test]
    async fn the_next_agent_runs_only_the_post_hook_that_is_owed() {
        let work_dir = tempfile::tempdir().unwrap();
        let commands = Commands::default();
        let agent = || HookRunner::new(Box::new(commands.clone()), work_dir.path());

        drop(agent().start(pods("lock"), Duration::MAX).await);
        let outcome = agent().start(pods("lock"), Duration::MAX).await.finish().await;
        agent().recover().await;

        assert_eq!(outcome.failure, None);
        assert_eq!(*commands.0.lock(), ["u lock", "u unlock", "u lock", "u unlock"]);
    }

    #[tokio::test]
    async fn the_budget_ends_a_pre_hook_but_not_its_post_hook() {
        let work_dir = tempfile::tempdir().unwrap();
        let commands = Commands::default();
        let runner = HookRunner::new(Box::new(commands.clone()), work_dir.path());

        let cut = runner.start(pods("hang"), Duration::from_millis(1)).await.finish().await;
        let skipped = runner.start(pods("lock"), Duration::ZERO).await.finish().await;

        assert_eq!(cut.failure.unwrap(), "the pre hook of pod db failed: it did not end within 1ms");
        assert!(skipped.failure.unwrap().contains("used up its time"));
        assert_eq!(*commands.0.lock(), ["u hang", "u unlock"]);
    }

    #[test]
    fn annotations_have_the_meaning_and_defaults_of_velero() {
        let annotations = json!({
            "hook.backup.velero.io/command": "/bin/flush all",
            "hook.backup.velero.io/timeout": "soon",
            "post.hook.backup.velero.io/command": r#"["sh", "-c", "unlock"]"#,
            "post.hook.backup.velero.io/container": "db",
            "post.hook.backup.velero.io/on-error": "Continue",
            "post.hook.backup.velero.io/timeout": "5h",
        });

        let command = vec!["/bin/flush all".to_owned()];
        let pre = Hook { container: "first".into(), command, timeout: DEFAULT_TIMEOUT, ignores_errors: false };
        assert_eq!(hook(annotations.clone(), Phase::Pre), Some(pre));

        let command = ["sh", "-c", "unlock"].map(str::to_owned).to_vec();
        let post = Hook { container: "db".into(), command, timeout: MAX_TIMEOUT, ignores_errors: true };
        assert_eq!(hook(annotations, Phase::Post), Some(post));

        assert_eq!(hook(json!({ "pre.hook.backup.velero.io/container": "db" }), Phase::Pre), None);
    }
}
