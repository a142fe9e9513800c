//! Renews an administrator's client certificate.

use super::{Certificates, client_ca};
use raftsman_apimachinery::status::Status;
use raftsman_apiserver::auth::UserInfo;
use raftsman_pki::RenewalResponse;
use serde::Deserialize;

const ADMINISTRATORS: &str = "system:masters";

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct AdminRequest {
    /// A CSR for the new key, PEM.
    request: String,
}

impl Certificates {
    /// Issues a certificate for the authenticated user's own name.
    ///
    /// # Errors
    /// 403 for a user outside `system:masters`, whose permissions RBAC can withdraw, unlike those of this certificate.
    pub(super) async fn renew_admin(
        &self,
        user: Option<&UserInfo>,
        request: &AdminRequest,
    ) -> Result<RenewalResponse, Status> {
        let Some(user) = user.filter(|user| user.is_in_group(ADMINISTRATORS)) else {
            let message =
                format!("only members of {ADMINISTRATORS} can renew here; others use a CertificateSigningRequest");
            return Err(Status::new(403, "Forbidden", message));
        };

        let ca = client_ca(&self.config.pki.dir, &self.read().await?).map_err(|error| self.lacks_keys(&error))?;
        let signed = ca.sign_client(&request.request, &user.name, &[ADMINISTRATORS]);
        let certificate = signed.map_err(|error| Status::bad_request(error.to_string()))?;

        tracing::info!(user = user.name, "renewed an administrator's certificate");
        Ok(RenewalResponse { certificate })
    }
}
