//! Keeps the planning of expensive writes off the runtime's workers, which also serve node streams and renew the virtual IP.

use super::is_tenant;
use crate::blocking::off_workers;
use crate::write::Target;
use raftsman_resources::crd;
use raftsman_state::View;
use tokio::sync::{Semaphore, SemaphorePermit};

/// What a write is to, as far as that decides where it is planned.
#[derive(Clone, Copy)]
pub(crate) enum PlanningScope<'a> {
    /// Empty for a cluster-scoped object.
    Namespace(&'a str),
    /// CRDs often have a megabyte of schemas, and are installed by the dozen.
    Crds,
}

impl<'a> From<&'a Target> for PlanningScope<'a> {
    fn from(target: &'a Target) -> Self {
        if target.info().group == crd::GROUP { Self::Crds } else { Self::Namespace(&target.namespace) }
    }
}

/// One slot per CPU for each, which bounds the threads and the memory of their plans.
pub(crate) struct PlanningSlots {
    tenants: Semaphore,
    crds: Semaphore,
}

/// Empty for any other write, which is planned on its worker.
pub(crate) struct PlanningSlot<'a>(Option<SemaphorePermit<'a>>);

impl Default for PlanningSlots {
    fn default() -> Self {
        let cpus = std::thread::available_parallelism().map_or(1, usize::from);
        Self { tenants: Semaphore::new(cpus), crds: Semaphore::new(cpus) }
    }
}

impl PlanningSlots {
    pub(crate) async fn acquire(&self, view: &View, scope: PlanningScope<'_>) -> PlanningSlot<'_> {
        let slots = match scope {
            PlanningScope::Crds => &self.crds,
            PlanningScope::Namespace(namespace) if is_tenant(view, namespace) => &self.tenants,
            PlanningScope::Namespace(_) => return PlanningSlot(None),
        };

        PlanningSlot(slots.acquire().await.ok())
    }
}

impl PlanningSlot<'_> {
    pub(crate) fn run<T>(self, work: impl FnOnce() -> T) -> T {
        match self.0 {
            Some(_permit) => off_workers(work),
            None => work(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn other_tasks_run_while_a_crd_is_planned() {
        let write = tokio::spawn(async {
            let slots = PlanningSlots::default();
            let crds = Target::named(crd::GROUP, "v1", "customresourcedefinitions", "", "").unwrap();
            let slot = slots.acquire(&View::default(), (&crds).into()).await;

            let (sender, receiver) = std::sync::mpsc::channel();
            slot.run(|| {
                tokio::spawn(async move { sender.send(()) });
                receiver.recv_timeout(Duration::from_secs(30))
            })
        });

        write.await.unwrap().unwrap();
    }
}
