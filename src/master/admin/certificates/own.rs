//! Renews this master's own certificates with its copy of the CA key.
//!
//! This uses the local view and needs no quorum, because masters whose certificates have expired cannot form one. A master
//! that has missed its own removal gains nothing: the others reject it by its name and issue time, which a renewal keeps.

use super::names::ApiNames;
use super::orders::open_order;
use super::{Certificates, SETTINGS};
use raftsman_apimachinery::status::Status;
use raftsman_apiserver::auth::check_host;
use raftsman_config::{HostConfig, Role};
use raftsman_master_base::tables;
use raftsman_pki::{
    CertificateInfo, HostProfile, MASTERS_GROUP, Pems, PkiError, RENEWAL_ORDERS, Rejection, VerifiedHost,
};
use raftsman_state::View;
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::net::IpAddr;
use std::time::Duration;

/// Timers do not follow the wall clock, which may be set or may have run during a suspend.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);
const RETRY_DELAY: Duration = Duration::from_secs(2);

#[derive(Debug, thiserror::Error)]
pub(super) enum RenewError {
    #[error("host.crt is not a host certificate of raftsman")]
    NotAHostCertificate,
    /// This master cannot load the CA.
    #[error(transparent)]
    NoCa(Status),
    /// This master was removed or replaced.
    #[error(transparent)]
    Rejected(#[from] Rejection),
    #[error(transparent)]
    Pki(#[from] PkiError),
}

impl Certificates {
    /// Loads replaced files and renews the certificates, until it is dropped.
    pub async fn maintain(&self) -> Infallible {
        tokio::select! {
            never = self.directory.follow() => never,
            never = self.renew_when_needed() => never,
        }
    }

    async fn renew_when_needed(&self) -> Infallible {
        let mut credentials = self.directory.credentials().subscribe();
        // The revision of the last order that was carried out, which may not be deleted yet.
        let mut handled = None;

        loop {
            let extended = self.extend_ca(jiff::Timestamp::now().as_second()).await;
            self.problems.record("extend the CA", extended);

            let view = self.store.view();
            let order = open_order(&view, &self.config.name).map(|(_, revision)| revision);
            let renewed = self.renew_own(&view, order.is_some() && order != handled).await;
            let is_renewed = self.problems.record("renew the certificate", renewed);

            let front_proxy = self.renew_front_proxy(order.is_some());
            let mut is_done = self.problems.record("issue the front proxy certificate", front_proxy) && is_renewed;

            if let Some(revision) = order.filter(|_| is_renewed) {
                handled = order;
                is_done &= self.complete_order(&self.config.name, revision).await.is_ok();
            }

            let changed = tables::changed(&*self.store, &[RENEWAL_ORDERS, SETTINGS], &view);
            drop(view);
            let ordered = async {
                changed.await;
                if self.store.revisions().has_changed().is_err() {
                    std::future::pending::<()>().await; // The store has stopped.
                }
            };

            tokio::select! {
                () = ordered => {}
                Ok(()) = credentials.changed() => {}
                () = tokio::time::sleep(if is_done { CHECK_INTERVAL } else { RETRY_DELAY }) => {}
            }
        }
    }

    /// Renews the certificate if that is ordered or due, or if its names are outdated.
    pub(super) async fn renew_own(&self, view: &View, is_ordered: bool) -> Result<(), RenewError> {
        let pems = self.directory.credentials().current();
        let current = CertificateInfo::parse(&pems.certificate)?;
        let is_due = current.is_due(&CertificateInfo::parse(&pems.ca)?, jiff::Timestamp::now().as_second());
        let identity = current.host.ok_or(RenewError::NotAHostCertificate)?;

        // An unreadable record must not let the certificate expire, so the renewal keeps the current names.
        let extra = ApiNames::from_view(view);
        self.problems.record("read the API's extra names", extra.as_ref().map(|_| ()));

        let names = wanted_names(&self.config, &current.names, &extra.unwrap_or_default());
        let profile = HostProfile {
            name: identity.name,
            roles: identity.roles,
            addresses: names.iter().filter_map(|name| name.parse().ok()).collect(),
            kubernetes_service_ip: None,
            domain: self.config.network.domain.clone(),
            extra_sans: names,
        };

        if !is_ordered
            && !is_due
            && BTreeSet::from_iter(profile.subject_alt_names()) == BTreeSet::from_iter(current.names)
        {
            return Ok(());
        }

        let ca = self.ca().map_err(RenewError::NoCa)?;
        let host = VerifiedHost::own(&pems)?;
        check_host(view, &host.identity, Role::Master)?;
        self.directory.install(&pems, ca.renew_host(&host, &profile)?).await?;

        tracing::info!(is_ordered, is_due, "renewed this host's certificate");
        Ok(())
    }

    pub(super) fn renew_front_proxy(&self, is_ordered: bool) -> Result<(), RenewError> {
        if !self.config.has_role(Role::Node) {
            return Ok(());
        }

        let name = format!("raftsman:master:{}", self.config.name);
        let pems = self.front_proxy.current();
        let ca_pem = self.directory.credentials().current().ca.clone();
        let current = CertificateInfo::parse(&pems.certificate)?;
        let now = jiff::Timestamp::now().as_second();
        let is_usable = current.common_name == name && pems.ca == ca_pem && current.not_before <= now;

        if is_ordered || !is_usable || current.is_due(&CertificateInfo::parse(&ca_pem)?, now) {
            let issued = self.ca().map_err(RenewError::NoCa)?.issue_client(&name, &[MASTERS_GROUP])?;
            self.front_proxy.replace(Pems { ca: ca_pem, certificate: issued.certificate, key: issued.key });
        }

        Ok(())
    }
}

/// The subject alternative names for this master: the current ones, its configured addresses and the API's extra names.
/// As in every host certificate, the first IP address is the host's own.
pub(super) fn wanted_names(config: &HostConfig, current: &[String], extra: &ApiNames) -> Vec<String> {
    let configured = [Some(config.address), config.second_address, config.vip].into_iter().flatten();
    let configured: Vec<String> = configured.filter(|ip| !ip.is_unspecified()).map(|ip| ip.to_string()).collect();

    let has_moved = !config.address.is_unspecified() && !current.contains(&config.address.to_string());
    let first_address = current.iter().find(|name| name.parse::<IpAddr>().is_ok());
    let previous_address = first_address.filter(|address| has_moved && *address != "127.0.0.1");
    let kept = current.iter().filter(|name| Some(*name) != previous_address && !extra.removed.contains(*name));

    let mut seen = BTreeSet::new();
    configured
        .iter()
        .chain(&config.network.api_name)
        .chain(kept)
        .chain(&extra.added)
        .filter(|name| seen.insert(*name))
        .cloned()
        .collect()
}
