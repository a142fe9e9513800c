//! Velero's backup hooks: commands in a pod's annotations that run before and after the instant of a backup.

use bytes::Bytes;
use k8s_openapi::api::core::v1::Pod;
use raftsman_apimachinery::duration;
use raftsman_runtime::interface::{AttachIo, ExecRequest, Pods, RuntimeError};
use std::time::Duration;
use tokio::sync::mpsc;

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);
/// The backups of other volumes wait for a hook.
const MAX_TIMEOUT: Duration = Duration::from_secs(600);
const MAX_OUTPUT_BYTES: usize = 300;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Phase {
    Pre,
    Post,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Hook {
    container: String,
    command: Vec<String>,
    timeout: Duration,
    ignores_errors: bool,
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

    async fn run(&self, pods: &dyn Pods, uid: &str) -> Result<(), HookError> {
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
        let (code, output) =
            tokio::time::timeout(self.timeout, exec).await.map_err(|_| HookError::TimedOut(self.timeout))?;
        match code? {
            0 => Ok(()),
            code => Err(HookError::Failed { code, output }),
        }
    }
}

/// Runs the hooks of all these pods, also after a failure. Returns the first failure that is not to be ignored.
pub(crate) async fn run_all(runtime: &dyn Pods, pods: &[std::sync::Arc<Pod>], phase: Phase) -> Option<String> {
    let mut failure = None;
    for pod in pods {
        let Some(hook) = Hook::of(pod, phase) else { continue };
        let name = pod.metadata.name.as_deref().unwrap_or_default();
        let Err(error) = hook.run(runtime, pod.metadata.uid.as_deref().unwrap_or_default()).await else { continue };

        if hook.ignores_errors {
            tracing::info!(pod = name, ?phase, %error, "ignoring a failed backup hook");
        } else {
            let phase = if phase == Phase::Pre { "pre" } else { "post" };
            failure.get_or_insert(format!("the {phase} hook of pod {name} failed: {error}"));
        }
    }

    failure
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
