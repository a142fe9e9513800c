//! Keeps the output pipes of running containers open in the agent.
//!
//! A pipe loses its content when its last descriptor closes. If the supervisor is killed and the container exits before
//! a new supervisor starts, these descriptors preserve the final output.

use crate::images::blocking;
use crate::pods::local::Inner;
use crate::pods::status;
use crate::supervisor::open_pipes;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::fs::File;
use std::sync::Arc;

/// Pipes by pod uid and container ID. They are never read.
#[derive(Default)]
pub(crate) struct Pipes(Mutex<HashMap<String, HashMap<String, Vec<File>>>>);

impl Pipes {
    /// Closes a pod's pipes. A [`sync`] outlives its aborted task and reopens those of containers that are recorded as
    /// running, so a pod's removal calls this again after it has deleted the records.
    pub(crate) fn release(&self, uid: &str) {
        self.0.lock().remove(uid);
    }
}

/// Opens the pipes of the pod's running containers and closes all others.
pub(crate) async fn sync(inner: &Arc<Inner>, uid: &str) {
    let worker = inner.clone();
    let uid = uid.to_owned();

    // If the state cannot be read, the open pipes stay open until the next call.
    let _ = blocking(move || {
        // Lock before reading the state, so that the newest state is applied last.
        let mut pipes = worker.pipes.0.lock();
        let mut running = status::containers(&worker.config.pod(&uid))?;
        running.retain(status::StoredContainer::is_running);
        if running.is_empty() {
            pipes.remove(&uid);
            return Ok(());
        }

        let open = pipes.entry(uid).or_default();
        open.retain(|id, _| running.iter().any(|container| container.record.id == *id));
        for container in running.iter().filter(|container| !container.record.spec.tty) {
            open.entry(container.record.id.clone())
                .or_insert_with(|| open_pipes(&container.directory).into_iter().map(|(_, file)| file).collect());
        }

        Ok(())
    })
    .await;
}
