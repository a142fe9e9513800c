//! The `DefaultIngressClass` plugin: sets the class of Ingresses that specify none.
//!
//! Mirrors Kubernetes' `plugin/pkg/admission/network/defaultingressclass/admission.go`.

use super::default_class::DefaultClass;
use super::{AdmissionContext, AdmissionPlugin, Operation, Reads};
use crate::webhook_client::PlanError;
use raftsman_apimachinery::meta;
use raftsman_apimachinery::value::{At, set};

/// Uses the IngressClass marked as default, or the newest if there are several.
pub(super) struct DefaultIngressClass(DefaultClass);

impl Default for DefaultIngressClass {
    fn default() -> Self {
        Self(DefaultClass::new("networking.k8s.io/ingressclasses", &[DEFAULT_CLASS_ANNOTATION]))
    }
}

const DEFAULT_CLASS_ANNOTATION: &str = "ingressclass.kubernetes.io/is-default-class";
/// Specified the class before `spec.ingressClassName` existed.
const LEGACY_CLASS_ANNOTATION: &str = "kubernetes.io/ingress.class";

impl AdmissionPlugin for DefaultIngressClass {
    fn name(&self) -> &'static str {
        "DefaultIngressClass"
    }

    fn reads(&self) -> Reads {
        Reads::Unrelated
    }

    fn mutate(&self, review: &mut AdmissionContext<'_>) -> Result<(), PlanError> {
        let target = review.target;
        let is_ingress = target.info().group == "networking.k8s.io" && target.info().plural == "ingresses";
        let creates_ingress = review.operation == Operation::Create && is_ingress && target.subresource.is_none();
        if !creates_ingress
            || review.object.has("spec.ingressClassName")
            || meta::annotation(review.object, LEGACY_CLASS_ANNOTATION).is_some()
        {
            return Ok(());
        }

        if let Some(class) = self.0.name(review.context.view) {
            set(review.object, "spec.ingressClassName", class);
        }
        Ok(())
    }
}
