//! What network policies ask of pods is in force from before they have an interface until after they had one.

use super::LinuxNetwork;
use crate::border::NetworkError;
use crate::policy::PolicyTables;
use std::net::IpAddr;
use std::sync::Arc;

impl LinuxNetwork {
    /// The pod gets these addresses.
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

    /// The pod has no addresses any more.
    pub(super) async fn release(&self, uid: &str) -> Result<(), NetworkError> {
        let uid = uid.to_owned();
        self.with_policies(move |tables| tables.detach(&uid)).await
    }

    /// Netfilter's socket blocks, so its work leaves the runtime's threads.
    pub(super) async fn with_policies(
        &self,
        work: impl FnOnce(&mut PolicyTables) -> Result<(), NetworkError> + Send + 'static,
    ) -> Result<(), NetworkError> {
        let mut tables = Arc::clone(&self.policies).lock_owned().await;
        let done = tokio::task::spawn_blocking(move || work(&mut tables)).await;
        done.unwrap_or_else(|error| {
            Err(NetworkError::Kernel { what: "change of the network policies".to_owned(), reason: error.to_string() })
        })
    }
}
