//! Applies NetworkPolicy isolation to a pod from before its interface is created until after it is removed.

use super::LinuxNetwork;
use crate::interface::NetworkError;
use crate::policy::PolicyTables;
use std::net::IpAddr;
use std::sync::Arc;

impl LinuxNetwork {
    /// Registers the pod's addresses with the policy tables.
    pub(super) async fn isolate(&self, uid: &str, ips: &[IpAddr]) -> Result<(), NetworkError> {
        let (uid, ips) = (uid.to_owned(), ips.to_vec());
        self.with_policies(move |tables| tables.attach(&uid, &ips)).await
    }

    /// Like [`Self::isolate`], for a pod that has no interface yet, and so no connections of its own.
    pub(super) async fn isolate_new(&self, uid: &str, ips: &[IpAddr]) -> Result<(), NetworkError> {
        self.isolate(uid, ips).await?;
        let ips = ips.to_vec();
        self.with_policies(move |tables| tables.delete_inherited_flows(&ips)).await
    }

    /// Removes the pod's addresses from the policy tables.
    pub(super) async fn release(&self, uid: &str) -> Result<(), NetworkError> {
        let uid = uid.to_owned();
        self.with_policies(move |tables| tables.detach(&uid)).await
    }

    /// Runs `work` on a blocking thread, because the netfilter socket blocks.
    pub(super) async fn with_policies(
        &self,
        work: impl FnOnce(&mut PolicyTables) -> Result<(), NetworkError> + Send + 'static,
    ) -> Result<(), NetworkError> {
        let mut tables = Arc::clone(&self.policies).lock_owned().await;
        let result = tokio::task::spawn_blocking(move || work(&mut tables)).await;
        result.unwrap_or_else(|error| {
            Err(NetworkError::Kernel { what: "update the network policies".to_owned(), reason: error.to_string() })
        })
    }
}
