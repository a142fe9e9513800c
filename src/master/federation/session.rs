//! Runs the leader's federation tasks while the cluster is in a federation, and restarts them when its membership changes.

use crate::link::{self, Link};
use crate::member::{confirmed_cluster, is_leaving};
use crate::mirror::{self, Mirror};
use crate::objects::Objects;
use crate::{Federation, liveness};
use futures::FutureExt as _;
use futures::future::{BoxFuture, join_all};
use raftsman_apimachinery::status::Status;
use raftsman_federation::membership::mirror::Collection;
use raftsman_federation::membership::{
    self, CLUSTER_REPORTS, LocalCluster, PEER_REPORTS, membership_key, registration,
};
use raftsman_federation::model::NAMESPACE;
use raftsman_master_base::tables;
use raftsman_master_leader::{ApiExecutor, StoreViews};
use raftsman_reconciler::{Limits, Runner, SystemClock};
use raftsman_state::{Key, View};
use raftsman_util::panic_guard;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

const UPDATE_TASK: &str = "updating the federation's CRDs and roles";
const LEAVE_TASK: &str = "leaving the federation";
const RETRY_DELAY: Duration = Duration::from_secs(5);
const COLLECTIONS: [Collection; 3] = [Collection::Works, Collection::ClusterReports, Collection::PeerReports];

impl Federation {
    /// Runs until it is dropped, or the store stops.
    pub fn lead(self: Arc<Self>, term: u64, clock: Arc<SystemClock>) -> BoxFuture<'static, ()> {
        async move { panic_guard::restart_on_panic("federation", || self.follow_membership(term, &clock)).await }
            .boxed()
    }

    async fn follow_membership(&self, term: u64, clock: &Arc<SystemClock>) {
        let objects = Objects::new(self.objects.api.clone(), Some(term));
        let key = membership_key();
        let store = objects.api.store();
        let revision = |view: &View| view.get(&key).map(|membership| membership.revision);
        let mut revisions = store.revisions();

        loop {
            let (seen, local, leaving) = {
                let view = store.view();
                (revision(&view), confirmed_cluster(&view), is_leaving(&view))
            };

            let session = async {
                match &local {
                    Some(local) => self.run_session(&objects, local, leaving, clock).await,
                    None => std::future::pending().await,
                }
            };
            let changed = async {
                while revision(&store.view()) == seen {
                    revisions.changed().await.ok()?;
                }
                Some(())
            };

            let keeps_running = tokio::select! {
                () = session => false,
                changed = changed => changed.is_some(),
            };

            for task in
                [UPDATE_TASK, LEAVE_TASK, link::TASK, liveness::TASK].into_iter().chain(COLLECTIONS.map(mirror::task))
            {
                self.status.report(task, None);
            }
            if !keeps_running {
                return;
            }
        }
    }

    /// Runs until the store stops.
    async fn run_session(&self, objects: &Objects, local: &LocalCluster, leaving: bool, clock: &Arc<SystemClock>) {
        let (endpoints, _) = watch::channel(None);
        let mirrors =
            COLLECTIONS.map(|collection| Mirror { objects, status: &self.status, cluster: &local.name, collection });

        let mut tasks: Vec<BoxFuture<'_, Infallible>> = Vec::new();
        if leaving {
            tasks.push(self.delete_reports(objects).boxed());
        } else {
            tasks.push(self.update_definitions(objects, local.is_hub).boxed());
            tasks.push(Link::new(self, objects, local, &endpoints).run().boxed());
            for mirror in &mirrors {
                tasks.push(mirror.run(endpoints.subscribe()).boxed());
            }
            if local.is_hub {
                tasks.push(liveness::run(self, objects).boxed());
            }
        }

        let controllers =
            if leaving { membership::import_controllers() } else { membership::controllers(local.is_hub) };
        let views = Arc::new(StoreViews(objects.api.store().clone()));
        let executor = Arc::new(ApiExecutor::new(objects.api.clone(), objects.caller.term));
        let runner = Runner::new(controllers, views, executor, clock.clone(), Limits::default());

        tokio::select! {
            () = runner.run(CancellationToken::new()) => {}
            _ = join_all(tasks) => {}
        }
    }

    /// Brings the CRDs and roles to this binary's version.
    async fn update_definitions(&self, objects: &Objects, is_hub: bool) -> Infallible {
        while let Err(status) = apply_definitions(objects, is_hub).await {
            self.status.report(UPDATE_TASK, Some(status.message));
            tokio::time::sleep(RETRY_DELAY).await;
        }
        self.status.report(UPDATE_TASK, None);
        std::future::pending().await
    }

    async fn delete_reports(&self, objects: &Objects) -> Infallible {
        let store = objects.api.store();
        loop {
            let view = store.view();
            let reports = view.list(&PEER_REPORTS, Some(NAMESPACE)).chain(view.list(&CLUSTER_REPORTS, Some(NAMESPACE)));
            let keys: Vec<Key> = reports.map(|report| report.key.clone()).collect();

            let deletions: Vec<_> = keys.iter().map(|key| objects.remove(key).boxed()).collect();
            let failure = join_all(deletions).await.into_iter().find_map(Result::err);
            self.status.report(LEAVE_TASK, failure.map(|status| status.message));

            // A write of the previous session may still arrive.
            let resources = [PEER_REPORTS.as_str(), CLUSTER_REPORTS.as_str()];
            let _ = tokio::time::timeout(RETRY_DELAY, tables::changed(&**store, &resources, &view)).await;
            tokio::task::yield_now().await;
        }
    }
}

async fn apply_definitions(objects: &Objects, is_hub: bool) -> Result<(), Status> {
    objects.install_crds().await?;
    if is_hub {
        for object in registration::hub_objects() {
            objects.apply(&object).await?;
        }
    }
    Ok(())
}
