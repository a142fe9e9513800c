//! Pod Events, with the kubelet's reasons and messages so that users and tools recognize them.

use super::ResizeReason;
use std::borrow::Cow;
use std::time::Duration;

/// Type, reason and text of an Event.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EventMessage {
    /// `Warning` if true, otherwise `Normal`.
    pub warning: bool,
    pub reason: Cow<'static, str>,
    pub text: String,
}

fn normal(reason: &'static str, text: String) -> EventMessage {
    EventMessage { warning: false, reason: reason.into(), text }
}

fn warning(reason: impl Into<Cow<'static, str>>, text: String) -> EventMessage {
    EventMessage { warning: true, reason: reason.into(), text }
}

impl EventMessage {
    pub fn pulling(image: &str) -> Self {
        normal("Pulling", format!("Pulling image \"{image}\""))
    }

    /// Some of the pod's `imagePullSecrets` do not exist.
    pub fn no_pull_secrets(names: &[String]) -> Self {
        let names = names.join(", ");
        let text = format!(
            "Unable to retrieve some image pull secrets ({names}); attempting to pull the image may not succeed."
        );
        warning("FailedToRetrieveImagePullSecret", text)
    }

    pub fn pulled(image: &str, elapsed: Duration) -> Self {
        let elapsed = Duration::from_millis(u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX));
        normal(
            "Pulled",
            format!("Successfully pulled image \"{image}\" in {elapsed:?} ({elapsed:?} including waiting)"),
        )
    }

    pub fn already_present(image: &str) -> Self {
        normal(
            "Pulled",
            format!("Container image \"{image}\" already present on machine and can be accessed by the pod"),
        )
    }

    pub fn pull_failed(image: &str, error: &str) -> Self {
        warning("Failed", format!("Failed to pull image \"{image}\": {error}"))
    }

    /// A container failed to start.
    pub fn failed(error: &str) -> Self {
        warning("Failed", format!("Error: {error}"))
    }

    /// The image is missing and the pull policy is `Never`.
    pub fn never_pull(image: &str) -> Self {
        warning("ErrImageNeverPull", format!("Container image \"{image}\" is not present with pull policy of Never"))
    }

    pub fn invalid_image_name(image: &str, error: &str) -> Self {
        warning("InspectFailed", format!("Failed to apply default image tag \"{image}\": {error}"))
    }

    pub fn pull_back_off(image: &str) -> Self {
        normal("BackOff", format!("Back-off pulling image \"{image}\""))
    }

    /// The leader granted the fenced pod, but the grant could not be passed to its supervisor.
    pub fn grant_failed(error: &str) -> Self {
        warning("FailedAdmission", format!("The pod stays frozen: {error}"))
    }

    pub fn created(container: &str) -> Self {
        normal("Created", format!("Created container: {container}"))
    }

    pub fn started(container: &str) -> Self {
        normal("Started", format!("Started container {container}"))
    }

    pub fn killing(message: String) -> Self {
        normal("Killing", message)
    }

    /// A container restart is delayed by CrashLoopBackOff.
    pub fn back_off(container: &str, pod: &str) -> Self {
        warning("BackOff", format!("Back-off restarting failed container {container} in pod {pod}"))
    }

    pub fn unhealthy(probe: &str, output: &str) -> Self {
        warning("Unhealthy", format!("{probe} probe failed: {output}"))
    }

    /// A probe was redirected to another host, which counts as success.
    pub fn probe_warning(probe: &str, output: &str) -> Self {
        warning("ProbeWarning", format!("{probe} probe warning: {output}"))
    }

    /// An internal failure of the agent affected the pod.
    pub fn internal_error(activity: &str, error: &str) -> Self {
        warning("InternalError", format!("The node agent failed while {activity} and will retry: {error}"))
    }

    pub fn failed_mount(error: &str) -> Self {
        warning("FailedMount", error.to_owned())
    }

    pub fn sandbox_failed(error: &str) -> Self {
        warning("FailedCreatePodSandBox", format!("Failed to create pod sandbox: {error}"))
    }

    pub fn network_not_ready() -> Self {
        warning("NetworkNotReady", "network is not ready: see the node's Ready condition".to_owned())
    }

    /// A `hostPort` could not be mapped.
    pub fn host_port_not_served(problem: String) -> Self {
        warning("HostPortNotServed", problem)
    }

    /// The node terminates the pod.
    pub fn terminated(reason: &'static str, message: String) -> Self {
        warning(reason, message)
    }

    pub fn volume_fenced(volume: &str) -> Self {
        normal("VolumeFenced", format!("Volume {volume:?} is fenced: if this node is lost, it moves with the pod"))
    }

    pub fn volume_not_fenced(volume: &str, reason: &str) -> Self {
        let text = format!("Volume {volume:?} would stay attached to a lost node for six minutes, because {reason}");
        warning("VolumeNotFenced", text)
    }

    /// A disk limit cannot be enforced.
    pub fn not_measured(subject: &str, max: usize) -> Self {
        let text = format!("The limit of {subject} is not enforced: it has more than {max} files");
        warning("VolumeNotMeasured", text)
    }

    /// Node admission rejected the pod.
    pub fn rejected(reason: String, message: String) -> Self {
        warning(reason, message)
    }

    pub fn deadline_exceeded() -> Self {
        normal("DeadlineExceeded", "Pod was active on the node longer than the specified deadline".to_owned())
    }

    pub fn invalid_env_names(names: &[String], source: &str) -> Self {
        let names = names.join(", ");
        let text = format!(
            "Keys [{names}] from the EnvFrom {source} were skipped since they are considered invalid environment variable names."
        );
        warning("InvalidEnvironmentVariableNames", text)
    }

    pub fn hook_failed(hook: &'static str, error: &str) -> Self {
        let reason = if hook == "PreStopHook" { "FailedPreStopHook" } else { "FailedPostStartHook" };
        warning(reason, format!("{hook} failed: {error}"))
    }

    pub fn hook_fell_back(host: &str) -> Self {
        let text = format!("request to HTTPS lifecycle hook {host} got HTTP response, retry with HTTP succeeded");
        warning("LifecycleHTTPFallback", text)
    }

    pub fn dns_entries_omitted(text: String) -> Self {
        warning("DNSConfigForming", text)
    }

    /// A resize is infeasible or deferred.
    pub fn resize_pending(reason: ResizeReason, requested: &str) -> Self {
        let kind = match reason {
            ResizeReason::Infeasible => "ResizeInfeasible",
            ResizeReason::Deferred => "ResizeDeferred",
        };
        warning(kind, format!("Pod resize {}: {requested}", reason.as_str()))
    }

    pub fn resize_started(allocated: &str) -> Self {
        normal("ResizeStarted", format!("Pod resize started: {allocated}"))
    }

    pub fn resize_completed(allocated: &str) -> Self {
        normal("ResizeCompleted", format!("Pod resize completed: {allocated}"))
    }

    pub fn resize_error(error: &str) -> Self {
        warning("ResizeError", format!("Pod resize error: {error}"))
    }

    pub fn failed_kill(error: &str) -> Self {
        warning("FailedKillPod", format!("error killing pod: {error}"))
    }
}
