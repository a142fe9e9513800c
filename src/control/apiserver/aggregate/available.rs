//! Availability checks for APIServices.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/kube-aggregator/pkg/controllers/status/remote/remote_available_controller.go`.

use super::ApiService;
use crate::stream::NodeClients;
use crate::write::Api;
use raftsman_apimachinery::status::Status;
use raftsman_state::{Object, Resource};
use std::sync::Arc;

/// Fetches the discovery document of each APIService. An error says why the service is unavailable.
pub async fn check_api_services(api: &Api, nodes: &NodeClients) -> Vec<(Arc<Object>, Result<(), Status>)> {
    let view = api.store().view();
    let objects = view.list(&Resource::from(super::RESOURCE), None).cloned();
    let checks = objects.filter_map(|object| {
        let service = ApiService::of(&object)?;
        Some(async move { (object, service.check(api, nodes).await) })
    });
    futures::future::join_all(checks).await
}
