//! The instances (attempts) of a container: the runtime's records, plus failed starts that left no record.

use super::PodWorkerState;
use jiff::Timestamp;
use raftsman_node_objects::time::from_system_time;
use raftsman_runtime::interface::{ContainerPhase, ContainerUser, PodStatus as ObservedPod};

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum InstanceState {
    Created,
    Running {
        since: Timestamp,
    },
    Exited {
        /// `None` if it never started.
        started: Option<Timestamp>,
        finished: Timestamp,
        code: i32,
        /// The signal that killed it, if any.
        signal: Option<i32>,
        /// `state.terminated.reason`.
        reason: &'static str,
        /// The termination message.
        message: String,
    },
}

/// One instance of a container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Instance {
    /// Starts at 0.
    pub attempt: u32,
    pub id: Option<String>,
    pub image_id: Option<String>,
    /// The image name from the spec; empty if unknown.
    pub image: String,
    pub user: Option<ContainerUser>,
    pub state: InstanceState,
}

impl Instance {
    pub fn is_running(&self) -> bool {
        matches!(self.state, InstanceState::Running { .. })
    }

    pub fn exit_code(&self) -> Option<i32> {
        match &self.state {
            InstanceState::Exited { code, .. } => Some(*code),
            _ => None,
        }
    }
}

fn instance_state(phase: &ContainerPhase) -> InstanceState {
    match phase {
        ContainerPhase::Created => InstanceState::Created,
        ContainerPhase::Running { started_at } => InstanceState::Running { since: from_system_time(*started_at) },
        ContainerPhase::Exited { started_at, exit } => {
            let reason = match (exit.oom_killed, exit.code, started_at) {
                (true, ..) => "OOMKilled",
                (false, _, None) => "StartError",
                (false, 0, _) => "Completed",
                _ => "Error",
            };
            InstanceState::Exited {
                started: started_at.map(from_system_time),
                finished: from_system_time(exit.finished_at),
                code: exit.code,
                signal: exit.signal,
                reason,
                message: exit.message.clone(),
            }
        }
    }
}

/// All known instances of a container, newest first.
pub fn instances(observed: Option<&ObservedPod>, state: &PodWorkerState, name: &str) -> Vec<Instance> {
    let recorded = observed.iter().flat_map(|pod| &pod.containers).filter(|run| run.name == name);
    let mut all: Vec<Instance> = recorded
        .map(|run| Instance {
            attempt: run.attempt,
            id: Some(run.id.clone()),
            image_id: Some(run.image_id.clone()),
            image: run.image.clone(),
            user: run.user.clone(),
            state: instance_state(&run.phase),
        })
        .collect();

    for failed in state.container(name).iter().flat_map(|container| &container.failed_starts) {
        if all.iter().any(|run| run.attempt == failed.attempt && run.state != InstanceState::Created) {
            continue;
        }

        all.retain(|run| run.attempt != failed.attempt);
        all.push(Instance {
            attempt: failed.attempt,
            id: None,
            image_id: None,
            image: String::new(),
            user: None,
            state: InstanceState::Exited {
                started: None,
                finished: failed.at,
                code: 128,
                signal: None,
                reason: "StartError",
                message: failed.message.clone(),
            },
        });
    }

    all.sort_by_key(|run| std::cmp::Reverse(run.attempt));
    all
}
