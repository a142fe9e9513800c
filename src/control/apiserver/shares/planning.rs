//! Keeps the planning of tenants' writes off the runtime's workers, which also serve node streams and renew the virtual IP.

use super::is_tenant;
use raftsman_state::View;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::{Semaphore, SemaphorePermit};

/// One slot per CPU, which bounds the threads and the memory of tenants' plans.
pub(crate) struct PlanningSlots(Semaphore);

/// Empty for a write outside tenants, which is planned on its worker.
pub(crate) struct PlanningSlot<'a>(Option<SemaphorePermit<'a>>);

impl Default for PlanningSlots {
    fn default() -> Self {
        Self(Semaphore::new(std::thread::available_parallelism().map_or(1, usize::from)))
    }
}

impl PlanningSlots {
    pub(crate) async fn acquire(&self, view: &View, namespace: &str) -> PlanningSlot<'_> {
        if !is_tenant(view, namespace) || Handle::current().runtime_flavor() != RuntimeFlavor::MultiThread {
            return PlanningSlot(None);
        }

        PlanningSlot(self.0.acquire().await.ok())
    }
}

impl PlanningSlot<'_> {
    pub(crate) fn run<T>(self, work: impl FnOnce() -> T) -> T {
        match self.0 {
            Some(_permit) => tokio::task::block_in_place(work),
            None => work(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn other_tasks_run_while_a_tenants_write_is_planned() {
        let write = tokio::spawn(async {
            let slots = PlanningSlots::default();
            let slot = PlanningSlot(slots.0.try_acquire().ok());

            let (sender, receiver) = std::sync::mpsc::channel();
            slot.run(|| {
                tokio::spawn(async move { sender.send(()) });
                receiver.recv_timeout(Duration::from_secs(30))
            })
        });

        write.await.unwrap().unwrap();
    }
}
