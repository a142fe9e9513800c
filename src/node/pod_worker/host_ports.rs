//! Publishes a pod's `hostPort` mappings to the node's network.

use super::worker::{DesiredPod, Worker};
use crate::network::{host_ports, unserved_reason};
use crate::plan::EventMessage;
use raftsman_api::pod::is_terminal_phase;
use raftsman_runtime::interface::{ContainerPhase, ContainerStatus, PodStatus as ObservedPod};
use std::sync::atomic::Ordering;

impl Worker {
    /// Maps the pod's host ports while it has an IP and has not finished.
    pub(super) fn reconcile_host_ports(&mut self, desired: &DesiredPod, observed: Option<&ObservedPod>) {
        let computed_phase = self.state.status.as_ref().and_then(|status| status.phase.as_ref());
        let stored_phase = desired.pod.status.as_ref().and_then(|status| status.phase.as_ref());
        let is_terminal = computed_phase.into_iter().chain(stored_phase).any(|phase| is_terminal_phase(phase));
        let running = |run: &ContainerStatus| matches!(run.phase, ContainerPhase::Running { .. });
        let any_running = observed.is_some_and(|observed| observed.containers.iter().any(running));
        self.finished.store(is_terminal && !any_running, Ordering::SeqCst);

        let is_finished = self.state.terminal.is_some() || is_terminal;
        let addresses = observed.filter(|_| !is_finished).map(|observed| observed.addresses.as_slice());
        let ports = addresses.map(|ips| host_ports(&desired.pod, ips)).unwrap_or_default();

        for port in &ports {
            if let Some(problem) = unserved_reason(port) {
                let key = (String::new(), "HostPortNotServed".to_owned(), u32::from(port.port));
                if self.state.emitted_events.insert(key) {
                    self.emit_event(&desired.pod, None, EventMessage::host_port_not_served(problem));
                }
            }
        }

        self.context.host_ports.set(&self.uid, ports);
    }
}
