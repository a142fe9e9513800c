//! Cluster operations that a master serves outside the Kubernetes API.

use http::Method;
use raftsman_apimachinery::status::Status;
use raftsman_apiserver::{Operation, Operations};
use raftsman_logs::search::Coordinator;
use raftsman_master_admin::{MemberOperations, SupportOperations};
use raftsman_master_backups::VolumeBackups;
use raftsman_master_federation::Federation;
use raftsman_master_leader::volume_metrics;
use raftsman_master_problems::ProblemMonitor;
use raftsman_util::metrics::Registry;
use raftsman_util::panic_guard;
use serde_json::{Value, json};
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

#[derive(Default)]
pub struct MasterOperations {
    /// Stops the process. Set only if a service manager will restart it.
    pub stop: Option<CancellationToken>,
    /// Membership operations.
    pub members: Option<MemberOperations>,
    /// The parts of a support bundle.
    pub support: Option<Arc<SupportOperations>>,
    /// `None` if the cluster keeps no logs.
    pub log_search: Option<Arc<Coordinator>>,
    pub federation: Option<Arc<Federation>>,
    pub volume_backups: Option<Arc<VolumeBackups>>,
    pub problems: Option<Arc<ProblemMonitor>>,
}

#[async_trait::async_trait]
impl Operations for MasterOperations {
    fn is_open(&self, path: &[&str]) -> bool {
        Federation::is_open(path) || self.members.as_ref().is_some_and(|members| members.is_open(path))
    }

    fn filters_by_user(&self, path: &[&str]) -> bool {
        path == ["problems"]
    }

    fn moves_service(&self, method: &Method, path: &[&str]) -> bool {
        self.members.as_ref().is_some_and(|members| members.moves_service(method, path))
    }

    fn log_search(&self) -> Option<Arc<Coordinator>> {
        self.log_search.clone()
    }

    fn metrics(&self) -> String {
        let mut registry = Registry::default();
        let panics = panic_guard::counts().into_iter().map(|(part, count)| ([part], count));
        let help = "Panics caught, by controller or leader task.";
        registry.const_counters("raftsman_panics_total", help, ["part"], panics);
        let mut text = [registry.encode(), raftsman_master_leader::metrics::render()].concat();
        text.extend(self.members.iter().map(Operations::metrics));
        text.extend(self.members.iter().map(|members| volume_metrics::render(&members.joins.api.store().view())));
        text.extend(self.federation.iter().map(|federation| federation.metrics()));
        text.extend(self.problems.iter().map(|problems| problems.metrics()));
        text
    }

    async fn execute(&self, operation: Operation) -> Result<Option<(u16, Value)>, Status> {
        match (operation.method.as_str(), operation.segments().as_slice()) {
            ("POST", ["restart"]) => self.restart(&operation).map(Some),
            // POST, although nothing changes: writes below `/raftsman/` need an administrator's rights.
            ("POST", ["support", part @ ..]) => match &self.support {
                Some(support) => Ok(support.part(part).await?.map(|body| (200, body))),
                None => Ok(None),
            },
            ("GET", ["problems"]) => match self.problems.as_ref().zip(operation.user.as_ref()) {
                Some((problems, user)) => Ok(Some((200, json!(problems.list(user).await)))),
                None => Ok(None),
            },
            (_, ["federation", ..]) => match &self.federation {
                Some(federation) => Ok(federation.execute(&operation).await?.map(|body| (200, body))),
                None => Ok(None),
            },
            (_, ["volume-backups" | "volume-restores", ..]) => match &self.volume_backups {
                Some(backups) => Ok(backups.execute(&operation).await?.map(|body| (200, body))),
                None => Ok(None),
            },
            _ => match &self.members {
                Some(members) => members.execute(operation).await,
                None => Ok(None),
            },
        }
    }
}

impl MasterOperations {
    /// Stops the process, after requests in flight have been answered.
    fn restart(&self, operation: &Operation) -> Result<(u16, Value), Status> {
        let Some(stop) = &self.stop else {
            let message = "this master was not started by systemd, so nothing would restart it; in a local cluster, use `raftsman host restart`";
            return Err(Status::new(409, "Conflict", message));
        };
        let user = operation.user.as_ref().map_or("", |user| &user.name);
        tracing::info!(user, "restart requested");
        stop.cancel();
        Ok((202, json!({ "restarting": true })))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn restart() -> Operation {
        Operation {
            method: "POST".parse().unwrap(),
            path: vec!["restart".to_owned()],
            user: None,
            bearer: None,
            body: Default::default(),
        }
    }

    #[test]
    fn panics_are_counted_by_part() {
        panic_guard::catch("a part of the test", "", || assert!(always_false(), "as the test wants it"));
        let text = MasterOperations::default().metrics();
        assert!(text.contains("\nraftsman_panics_total{part=\"a part of the test\"} 1\n"), "{text}");
    }

    fn always_false() -> bool {
        false
    }

    #[tokio::test]
    async fn restarts_only_under_a_service_manager() {
        let error = MasterOperations::default().execute(restart()).await.unwrap_err();
        assert!(error.message.contains("raftsman host restart"), "{}", error.message);

        let stop = CancellationToken::new();
        let operations = MasterOperations { stop: Some(stop.clone()), ..MasterOperations::default() };

        let get = Operation { method: "GET".parse().unwrap(), ..restart() };
        assert_eq!(operations.execute(get).await.unwrap(), None);
        assert!(!stop.is_cancelled());

        assert_eq!(operations.execute(restart()).await.unwrap().unwrap().0, 202);
        assert!(stop.is_cancelled());
    }
}
