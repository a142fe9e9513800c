//! Admission control. Plugins first mutate the object, then validate its final form; whatever they count or reserve is
//! committed in the write's own transaction. Each plugin is one file and one line in [`built_in`].

mod attributes_class;
mod cel_authorizer;
mod chain;
mod claim_resize;
mod claim_status;
mod crd_lifecycle;
mod default_class;
mod derived_service;
mod device_admin;
mod escalation;
mod federation;
mod ingress_class;
mod lifecycle;
mod limit_ranger;
mod matching;
mod mountable_secrets;
mod node_restriction;
mod node_taint;
mod optional;
mod owner_permissions;
mod placement;
mod pod_resize;
mod pod_security;
mod policy;
mod priority;
mod priority_class;
mod quota;
mod reinvocation;
mod requestor;
mod runtime_class;
mod service_account;
mod shortcuts;
mod signers;
mod storage_class;
mod subject_restriction;
mod tenant;
mod tolerations;
mod topology_labels;
mod webhook;

pub(crate) use chain::{AdmissionChain, Requester};
pub use node_restriction::node_may_set_label;
pub(crate) use shortcuts::CreateInputs;
pub use shortcuts::{Reads, reads_spec_field};
pub(crate) use webhook::MutationCheckpoint;

use crate::auth::{Access, UserInfo};
use crate::config::ApiConfig;
use crate::webhook_client::PlanError;
use crate::write::{DeleteOptions, Effects, Target, Warnings, WriteContext};
use serde_json::Value;

/// The operation being admitted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operation {
    /// Create, including bindings and evictions.
    Create,
    /// Update, patch and apply.
    Update,
    Delete,
    /// A streaming connection to a pod.
    Connect,
}

impl Operation {
    /// The name used in `AdmissionReview`s and webhook rules.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Create => "CREATE",
            Self::Update => "UPDATE",
            Self::Delete => "DELETE",
            Self::Connect => "CONNECT",
        }
    }
}

/// A write under admission review (upstream's `admission.Attributes`).
pub struct AdmissionContext<'a> {
    /// The state that the write is planned against.
    pub context: &'a WriteContext<'a>,
    pub config: &'a ApiConfig,
    pub user: &'a UserInfo,
    /// See [`crate::write::Caller::is_client`].
    pub is_client: bool,
    pub access: &'a Access,
    pub operation: Operation,
    pub target: &'a Target,
    /// The new object. For a subresource with its own body (binding, eviction, stream), that body; on delete, the
    /// object being deleted.
    pub object: &'a mut Value,
    /// The previous object; `None` on create.
    pub old: Option<&'a Value>,
    pub dry_run: bool,
    /// Warnings returned to the client with the response.
    pub warnings: &'a Warnings,
    delete_options: Option<&'a DeleteOptions>,
    /// The mutating policies that have run, and may run once more.
    reinvocable_policies: Vec<policy::Reinvocable>,
}

impl AdmissionContext<'_> {
    /// Whether this creates an object of the given core resource, rather than a subresource.
    fn creates(&self, plural: &str) -> bool {
        self.operation == Operation::Create && self.target.is_core(plural) && self.target.subresource.is_none()
    }
}

/// One rule of admission. It does not see every write in full: see [`Reads`].
pub trait AdmissionPlugin: Send + Sync {
    /// The plugin's name, which is upstream's if Kubernetes has the same plugin.
    fn name(&self) -> &'static str;

    /// What the plugin needs of the writes that take a shortcut. By default, only the request and its namespace.
    fn reads(&self) -> Reads {
        Reads::resources(&[])
    }

    /// Mutating phase: changes the object, or rejects it early.
    ///
    /// # Errors
    /// The rejection to send to the client, or a webhook call that must complete first.
    fn mutate(&self, _review: &mut AdmissionContext<'_>) -> Result<(), PlanError> {
        Ok(())
    }

    /// Validating phase: checks the object as it will be stored. Comparisons and operations added to the effects commit
    /// atomically with the write.
    ///
    /// # Errors
    /// The rejection to send to the client, or a webhook call that must complete first.
    fn validate(&self, _review: &AdmissionContext<'_>, _effects: &mut Effects) -> Result<(), PlanError> {
        Ok(())
    }
}

/// The built-in plugins, in order.
pub fn built_in(access: &Access) -> Vec<Box<dyn AdmissionPlugin>> {
    let mutating_policies = policy::Mutating::default();
    let reinvoked_policies = mutating_policies.reinvocation();

    vec![
        Box::new(lifecycle::NamespaceLifecycle),
        Box::new(crd_lifecycle::CrdLifecycle),
        Box::new(node_restriction::NodeRestriction),
        Box::new(tenant::Tenant),
        Box::new(limit_ranger::LimitRanger),
        Box::new(service_account::ServiceAccount),
        Box::new(optional::Optional(node_taint::TaintNodesByCondition)),
        Box::new(pod_security::PodSecurity),
        Box::new(tolerations::DefaultTolerationSeconds),
        Box::new(priority::Priority::default()),
        Box::new(priority_class::PriorityClasses),
        Box::new(runtime_class::RuntimeClass),
        Box::new(topology_labels::PodTopologyLabels),
        Box::new(ingress_class::DefaultIngressClass::default()),
        Box::new(storage_class::DefaultStorageClass::default()),
        Box::new(attributes_class::AttributesClassProtection),
        Box::new(claim_resize::ClaimResize),
        Box::new(claim_status::ClaimStatusPermissions),
        Box::new(pod_resize::PodResize),
        Box::new(optional::Optional(owner_permissions::OwnerPermissions)),
        Box::new(derived_service::DerivedService),
        Box::new(escalation::Escalation(access.rbac().clone())),
        Box::new(federation::Federation),
        Box::new(placement::Placement),
        Box::new(requestor::Requestor),
        Box::new(signers::Signers),
        Box::new(subject_restriction::SubjectRestriction),
        Box::new(policy::ParamAccess),
        Box::new(mutating_policies),
        Box::new(reinvoked_policies),
        Box::new(policy::Validating::default()),
        // Webhooks run after the other plugins, so that they see the object that will be stored.
        Box::new(webhook::Mutating::default()),
        Box::new(reinvocation::Reinvoked(limit_ranger::LimitRanger)),
        Box::new(reinvocation::Reinvoked(service_account::ServiceAccount)),
        Box::new(reinvocation::Reinvoked(tolerations::DefaultTolerationSeconds)),
        Box::new(reinvocation::Reinvoked(priority::Priority::default())),
        Box::new(reinvocation::Reinvoked(runtime_class::RuntimeClass)),
        // After all mutations, because it may validate the object.
        Box::new(device_admin::DeviceAdminAccess),
        Box::new(webhook::Validating::default()),
        // Last, so that quota is charged only for writes that no other plugin rejects.
        Box::new(quota::ResourceQuota),
    ]
}
