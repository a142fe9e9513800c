//! The `authorizer` variable of CEL expressions: checks the requester's permissions.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apiserver/pkg/cel/library/authz.go`.

use super::AdmissionContext;
use crate::auth::{Access, Attributes, UserInfo};
use raftsman_cel::{Authorizer, Check, Decision};
use raftsman_resources::kind::Subresource;
use raftsman_state::View;

/// Authorizes against the view that the write is planned on.
pub(super) struct CelAuthorizer<'a> {
    access: &'a Access,
    view: &'a View,
    user: &'a UserInfo,
}

impl<'a> CelAuthorizer<'a> {
    pub fn new(review: &AdmissionContext<'a>) -> Self {
        Self { access: review.access, view: review.context.view, user: review.user }
    }

    /// The initial check for `authorizer.requestResource`.
    pub fn request_resource(review: &AdmissionContext<'_>) -> Check {
        let target = review.target;
        let info = review.target.info();
        Check {
            group: info.group.to_owned(),
            resource: info.plural.to_owned(),
            subresource: target.subresource.map_or("", Subresource::path).to_owned(),
            namespace: target.namespace.clone(),
            name: target.name.clone(),
            ..Check::default()
        }
    }
}

impl Authorizer for CelAuthorizer<'_> {
    fn authorize(&self, check: &Check) -> Decision {
        let subresource = if check.subresource.is_empty() { String::new() } else { format!("/{}", check.subresource) };
        let attributes = Attributes {
            verb: check.verb.clone(),
            group: check.group.clone(),
            resource: if check.path.is_some() { String::new() } else { format!("{}{subresource}", check.resource) },
            namespace: check.namespace.clone(),
            name: check.name.clone(),
            path: check.path.clone().unwrap_or_default(),
        };

        let account =
            check.service_account.as_ref().map(|(namespace, name)| UserInfo::service_account(namespace, name));
        match self.access.authorize(self.view, account.as_ref().unwrap_or(self.user), &attributes) {
            Ok(()) => Decision { allowed: true, ..Decision::default() },
            Err(status) => Decision { reason: status.message, ..Decision::default() },
        }
    }
}
