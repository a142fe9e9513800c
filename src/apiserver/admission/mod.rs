//! Admission: what the cluster, rather than the kind, has to say of a write. Plugins first change the object, then, once it is whole,
//! judge it; what they count or reserve goes into the write's own transaction. One plugin is one file and one line in [`built_in`].

mod asker;
mod claim_resize;
mod definition;
mod device_admin;
mod escalation;
mod ingress_class;
mod lifecycle;
mod limit_ranger;
mod matching;
mod node_restriction;
mod pod_security;
mod policy;
mod priority;
mod quota;
mod reinvocation;
mod requestor;
mod runtime_class;
mod service_account;
mod signers;
mod tolerations;
mod webhook;

pub use node_restriction::node_may_set_label;

use crate::auth::{Access, UserInfo};
use crate::config::ApiConfig;
use crate::outside::Halt;
use crate::write::{Api, Caller, Effects, Known, Target, Warnings};
use serde_json::Value;

/// What is asked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operation {
    /// Create, also of a binding or an eviction.
    Create,
    /// Update, patch and apply.
    Update,
    /// Delete.
    Delete,
    /// A stream into a pod.
    Connect,
}

impl Operation {
    /// As reviews and rules write it.
    pub fn word(self) -> &'static str {
        match self {
            Self::Create => "CREATE",
            Self::Update => "UPDATE",
            Self::Delete => "DELETE",
            Self::Connect => "CONNECT",
        }
    }
}

/// A write under review.
pub struct Review<'a> {
    /// What it is planned on.
    pub known: &'a Known<'a>,
    /// The cluster's configuration.
    pub config: &'a ApiConfig,
    /// Who asks.
    pub user: &'a UserInfo,
    /// What they may.
    pub access: &'a Access,
    /// What is asked.
    pub operation: Operation,
    /// Of what.
    pub target: &'a Target,
    /// The object; for a part with a body of its own (a binding, an eviction, a stream) that body; when deleting, what goes.
    pub object: &'a mut Value,
    /// The object before, but on create.
    pub old: Option<&'a Value>,
    /// Nothing is stored in the end.
    pub dry_run: bool,
    /// What the writer is told with the answer.
    pub warnings: &'a Warnings,
}

impl Review<'_> {
    /// A new object of a core kind, not a part of one.
    fn creates(&self, plural: &str) -> bool {
        self.operation == Operation::Create && self.target.is_core(plural) && self.target.part.is_none()
    }
}

/// One plugin.
pub trait Admission: Send + Sync {
    /// Upstream's name for it.
    fn name(&self) -> &'static str;

    /// Changes the object before it is complete, or refuses it already.
    ///
    /// # Errors
    /// The refusal, as the client reads it, or a question that must be answered first.
    fn mutate(&self, _review: &mut Review<'_>) -> Result<(), Halt> {
        Ok(())
    }

    /// Judges the object as it will be stored. What is added to the effects holds, and happens, together with the write.
    ///
    /// # Errors
    /// The refusal, as the client reads it, or a question that must be answered first.
    fn validate(&self, _review: &Review<'_>, _effects: &mut Effects) -> Result<(), Halt> {
        Ok(())
    }
}

/// The built-in plugins, in order.
pub fn built_in(access: &Access) -> Vec<Box<dyn Admission>> {
    vec![
        Box::new(lifecycle::NamespaceLifecycle),
        Box::new(definition::DefinitionLifecycle),
        Box::new(node_restriction::NodeRestriction),
        Box::new(limit_ranger::LimitRanger),
        Box::new(service_account::ServiceAccount),
        Box::new(pod_security::PodSecurity),
        Box::new(tolerations::DefaultTolerationSeconds),
        Box::new(priority::Priority::default()),
        Box::new(runtime_class::RuntimeClass),
        Box::new(ingress_class::DefaultIngressClass::default()),
        Box::new(claim_resize::ClaimResize),
        Box::new(device_admin::DeviceAdminAccess),
        Box::new(escalation::Escalation(access.rbac().clone())),
        Box::new(requestor::Requestor),
        Box::new(signers::Signers),
        Box::new(policy::ParamAccess),
        Box::new(policy::Mutating::default()),
        Box::new(policy::Validating::default()),
        // After all others, as they see the object that will be stored.
        Box::new(webhook::Mutating::default()),
        Box::new(reinvocation::Reinvoked(limit_ranger::LimitRanger)),
        Box::new(reinvocation::Reinvoked(service_account::ServiceAccount)),
        Box::new(webhook::Validating::default()),
        // The last: it counts only what nobody else refuses.
        Box::new(quota::ResourceQuota),
    ]
}

/// Who writes, and how: what a review has of the request.
#[derive(Clone, Copy)]
pub(crate) struct Asking<'a> {
    pub caller: &'a Caller,
    pub dry_run: bool,
    pub warnings: &'a Warnings,
}

impl Api {
    fn review<'a>(
        &'a self,
        known: &'a Known<'a>,
        asking: Asking<'a>,
        operation: Operation,
        target: &'a Target,
        object: &'a mut Value,
        old: Option<&'a Value>,
    ) -> Review<'a> {
        let Asking { caller, dry_run, warnings } = asking;
        let (config, access) = (&self.config, &self.access);
        Review { known, config, user: &caller.user, access, operation, target, object, old, dry_run, warnings }
    }

    /// The first phase.
    ///
    /// # Errors
    /// See [`Admission::mutate`].
    pub(crate) fn mutate(
        &self,
        known: &Known<'_>,
        asking: Asking<'_>,
        operation: Operation,
        target: &Target,
        object: &mut Value,
        old: Option<&Value>,
    ) -> Result<(), Halt> {
        if asking.caller.skips_admission {
            return Ok(());
        }
        let mut review = self.review(known, asking, operation, target, object, old);
        self.admission.iter().try_for_each(|plugin| plugin.mutate(&mut review))
    }

    /// The second phase; gives what belongs into the write's transaction.
    ///
    /// # Errors
    /// See [`Admission::validate`].
    pub(crate) fn validate(
        &self,
        known: &Known<'_>,
        asking: Asking<'_>,
        operation: Operation,
        target: &Target,
        object: &mut Value,
        old: Option<&Value>,
    ) -> Result<Effects, Halt> {
        let mut effects = Effects::default();
        if asking.caller.skips_admission {
            return Ok(effects);
        }
        let review = self.review(known, asking, operation, target, object, old);
        self.admission.iter().try_for_each(|plugin| plugin.validate(&review, &mut effects))?;
        Ok(effects)
    }

    /// The second phase for the creation of an object that exists already. Policies refuse it as they would a new one;
    /// quotas do not, as it would use nothing.
    ///
    /// # Errors
    /// See [`Admission::validate`].
    pub(crate) fn validate_existing(
        &self,
        known: &Known<'_>,
        asking: Asking<'_>,
        target: &Target,
        object: &mut Value,
    ) -> Result<(), Halt> {
        let review = self.review(known, asking, Operation::Create, target, object, None);
        let mut plugins = self.admission.iter().filter(|plugin| plugin.name() != quota::ResourceQuota.name());
        plugins.try_for_each(|plugin| plugin.validate(&review, &mut Effects::default()))
    }
}
