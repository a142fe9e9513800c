//! Container lifecycle hooks: `preStop` and `postStart`.

use crate::probe::{ProbeTarget, resolve_target, run_hook};
use k8s_openapi::api::core::v1::{Container, LifecycleHandler, Pod, Probe};
use raftsman_node_objects::pod::Containers;
use raftsman_node_objects::time::duration_from_secs;
use raftsman_runtime::interface::Pods;
use std::net::IpAddr;
use std::time::Duration;

pub(super) enum Hook {
    /// An exec, HTTP or TCP action, or the error from resolving it.
    Action(Result<ProbeTarget, String>),
    Sleep(Duration),
}

fn from_handler(container: &Container, handler: &LifecycleHandler) -> Hook {
    if let Some(sleep) = &handler.sleep {
        return Hook::Sleep(duration_from_secs(sleep.seconds));
    }
    let probe = Probe {
        exec: handler.exec.clone(),
        http_get: handler.http_get.clone(),
        tcp_socket: handler.tcp_socket.clone(),
        ..Probe::default()
    };
    Hook::Action(resolve_target(container, &probe))
}

/// The hook to run before the container is stopped.
pub(super) fn pre_stop(pod: &Pod, name: &str) -> Option<Hook> {
    let (_, container) = Containers::find(pod, name)?;
    Some(from_handler(container, container.lifecycle.as_ref()?.pre_stop.as_ref()?))
}

/// The hook to run after the container was started.
pub(super) fn post_start(container: &Container) -> Option<Hook> {
    Some(from_handler(container, container.lifecycle.as_ref()?.post_start.as_ref()?))
}

/// Runs the hook for at most `limit`.
pub(super) async fn run(
    pods: &dyn Pods,
    uid: &str,
    name: &str,
    address: Option<IpAddr>,
    hook: &Hook,
    limit: Duration,
) -> Result<(), String> {
    match hook {
        Hook::Sleep(duration) => {
            tokio::time::sleep((*duration).min(limit)).await;
            Ok(())
        }
        Hook::Action(Err(error)) => Err(error.clone()),
        Hook::Action(Ok(target)) => match tokio::time::timeout(limit, run_hook(pods, uid, name, address, target)).await
        {
            Ok(result) => result.map_err(|error| error.to_string()),
            Err(_) => Err(format!("timed out after {limit:?}")),
        },
    }
}
