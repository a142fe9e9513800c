//! The `LimitRanger` plugin: applies a namespace's LimitRange defaults to containers and enforces its limits on pods
//! and claims.
//!
//! Mirrors Kubernetes' `plugin/pkg/admission/limitranger/admission.go`.

use super::{AdmissionContext, AdmissionPlugin, Operation, Reads};
use crate::webhook_client::PlanError;
use crate::write::Effects;
use k8s_openapi::api::core::v1::{LimitRange, LimitRangeSpec};
use raftsman_apimachinery::meta;
use raftsman_apimachinery::status::Status;
use raftsman_decode::decoded;
use raftsman_resources::kind::Subresource;
use raftsman_resources::limits;
use raftsman_state::{Resource, View};

const RESOURCE: &str = "limitranges";

pub(super) struct LimitRanger;

impl AdmissionPlugin for LimitRanger {
    fn name(&self) -> &'static str {
        "LimitRanger"
    }

    fn reads(&self) -> Reads {
        Reads::resources(&[RESOURCE])
    }

    fn mutate(&self, review: &mut AdmissionContext<'_>) -> Result<(), PlanError> {
        if review.target.is_core("pods") && applies_to(review) {
            for range in ranges(review.context.view, &review.target.namespace) {
                limits::apply_defaults(&range, review.object);
            }
        }
        Ok(())
    }

    fn validate(&self, review: &AdmissionContext<'_>, _: &mut Effects) -> Result<(), PlanError> {
        if !applies_to(review) {
            return Ok(());
        }
        let target = review.target;
        let validate = if target.is_core("pods") { limits::check_pod } else { limits::check_claim };
        let violation =
            ranges(review.context.view, &target.namespace).find_map(|range| validate(&range, review.object));
        violation
            .map_or(Ok(()), |reason| Err(Status::forbidden("", target.info().plural, &target.name, &reason).into()))
    }
}

/// Whether the write sets resource requests. For an existing pod, only a resize does.
fn applies_to(review: &AdmissionContext<'_>) -> bool {
    let pod = review.target.is_core("pods");
    let claim = review.target.is_core("persistentvolumeclaims");
    let sets_resources = match (review.operation, review.target.subresource.map(Subresource::path)) {
        (Operation::Create, None) => pod || claim,
        (Operation::Update, None) => claim,
        (Operation::Update, Some("resize")) => pod,
        _ => false,
    };
    sets_resources && !review.old.is_some_and(meta::is_deleting)
}

fn ranges(view: &View, namespace: &str) -> impl Iterator<Item = LimitRangeSpec> {
    let all = view.list(&Resource::from(RESOURCE), Some(namespace));
    all.filter_map(|object| object.typed(decoded::<LimitRange>).ok()?.spec.clone())
}
