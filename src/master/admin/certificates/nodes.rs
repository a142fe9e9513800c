//! Renews nodes' certificates. The contents come from the presented certificate and the cluster's state; the request only
//! proves possession of the key.

use super::ca_files::record;
use super::ca_plan::Host;
use super::orders::open_order;
use super::{Certificates, conflict, records};
use crate::members::address::node_has_address;
use raftsman_apimachinery::status::Status;
use raftsman_apiserver::auth::check_host;
use raftsman_config::Role;
use raftsman_pki::{HostProfile, PkiError, RenewalOrder, RenewalRequest, RenewalResponse, VerifiedHost};
use raftsman_state::View;

impl Certificates {
    /// # Errors
    /// 401 without proof of a host certificate, 409 if the node must not renew, 503 if another master should be tried.
    pub(super) async fn renew_node(&self, request: &RenewalRequest) -> Result<RenewalResponse, Status> {
        let ca = self.ca()?;
        let verified = VerifiedHost::from_request(ca.certificate(), request);
        let is_retired = verified.is_err();
        let host = verified.or_else(|error| self.verify_with_retired_ca(request).ok_or(error));
        let host = host.map_err(|error| Status::new(401, "Unauthorized", error.to_string()))?;
        let name = &host.identity.name;

        let view = self.read().await?;
        check_host(&view, &host.identity, Role::Node).map_err(|rejection| conflict(rejection.to_string()))?;
        if (is_retired || host.identity.roles.contains(&Role::Master)) && self.master_names().contains(name) {
            return Err(conflict(format!("{name} is a master, and renews its certificate itself")));
        }

        let failed = |error: PkiError| Status::unavailable(error.to_string());
        let order = open_order(&view, name);
        let now = jiff::Timestamp::now().as_second();
        // An order that is older than the certificate was meant for an earlier host of this name.
        let own_order =
            order.as_ref().map(|(order, _)| order).filter(|order| host.identity.issued_at <= order.ordered_at);

        if is_retired && !own_order.is_some_and(|order| order.is_named) {
            let message = format!(
                "the certificate of {name} is from a retired CA; to readmit it, run `raftsman pki renew {name}`"
            );
            return Err(conflict(message));
        }

        if order.is_none() {
            if host.certificate.not_after < now {
                let message =
                    format!("the certificate of {name} has expired; to readmit it, run `raftsman pki renew {name}`");
                return Err(conflict(message));
            }
            if !host.certificate.is_due(&ca.bundle().signer().info, now) {
                return Err(conflict(format!("the certificate of {name} is not due for renewal; check the clocks")));
            }
        }

        if let Some(order) = own_order {
            // Another host may have taken an address while the order was open.
            self.check_addresses(&view, name, &order.addresses)?;
        }

        let profile = self.node_profile(&view, &host, own_order, is_retired);
        if is_retired {
            self.check_addresses(&view, name, &profile.addresses)?;
        }

        let certificate = ca.renew_host(&host, &profile).map_err(failed)?;
        if let Some((_, revision)) = order {
            self.complete_order(name, revision).await.map_err(|status| Status::unavailable(status.message))?;
        }

        tracing::info!(node = name, "renewed the node's certificate");
        Ok(RenewalResponse { certificate })
    }

    /// Authenticates a node with a certificate from the last retired CA. That CA's key may have leaked, so this applies
    /// only to a registered node that has never reported a later certificate.
    fn verify_with_retired_ca(&self, request: &RenewalRequest) -> Option<VerifiedHost> {
        let view = self.store.view();
        let host = VerifiedHost::from_request(&record(&view).ok()?.retired, request).ok()?;
        let node = Host::from_node(view.get(&records::key("nodes", &host.identity.name))?);
        let has_newer_certificate = node.trust.is_ok_and(|trust| trust.issuer > host.certificate.issuer_generation);
        (!has_newer_certificate).then_some(host)
    }

    fn node_profile(
        &self,
        view: &View,
        host: &VerifiedHost,
        order: Option<&RenewalOrder>,
        is_retired: bool,
    ) -> HostProfile {
        let mut profile = HostProfile { roles: vec![Role::Node], ..host.profile(&self.config.network.domain) };
        if is_retired || host.identity.roles.contains(&Role::Master) {
            // A removed master loses the names and addresses of the API. Those in a retired CA's certificate may be forged.
            let node = view.get(&records::key("nodes", &profile.name));
            profile.addresses.retain(|address| node.is_some_and(|node| node_has_address(&node.json(), *address)));
            profile.extra_sans.clear();
        }

        let control_plane = [self.config.vip, self.config.network.kubernetes_ip()];
        profile.addresses.retain(|address| !control_plane.contains(&Some(*address)));
        if let Some(order) = order.filter(|order| !order.addresses.is_empty()) {
            profile.addresses.clone_from(&order.addresses);
        }

        profile
    }
}
