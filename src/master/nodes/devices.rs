//! Handles a node's report of its DRA drivers.

use crate::reports::{ReportError, Reports, target, to_response};
use raftsman_api::devices::SLICES;
use raftsman_apiserver::write::{DeleteOptions, Preconditions};
use raftsman_proto::v1::{Answer, DeviceDriversReport};
use raftsman_state::{Object, Resource};
use std::sync::Arc;

impl Reports {
    /// Deletes the node's ResourceSlices of all other drivers, whose devices could not be prepared for a pod.
    pub async fn device_drivers(&self, report: DeviceDriversReport) -> Answer {
        let result = self.remove_slices(&report.drivers).await;
        to_response(report.sequence, result)
    }

    async fn remove_slices(&self, kept: &[String]) -> Result<(), ReportError> {
        let is_stale = |slice: &&Arc<Object>| {
            slice.meta.field("spec.nodeName") == Some(&self.node)
                && !kept.iter().any(|driver| slice.meta.field("spec.driver") == Some(driver))
        };
        let stale: Vec<Arc<Object>> =
            self.api.store().view().list(&Resource::from(SLICES), None).filter(is_stale).cloned().collect();

        for slice in stale {
            let target = target("resource.k8s.io", "resourceslices", "", slice.key.name())?;
            let preconditions = Preconditions { uid: Some(slice.meta.uid.to_string()), resource_version: None };
            let options = DeleteOptions { preconditions, ..DeleteOptions::default() };
            match self.api.delete(&self.caller, &target, &options).await {
                Err(status) if !matches!(status.code, 404 | 409) => return Err(status.into()),
                _ => {}
            }
        }

        Ok(())
    }
}
