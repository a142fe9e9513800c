//! `ResourceClaim` and `ResourceClaimTemplate`.
//!
//! Mirrors these files of Kubernetes:
//! - strategy: `pkg/registry/resource/resourceclaim/strategy.go`
//! - strategy: `pkg/registry/resource/resourceclaimtemplate/strategy.go`
//! - defaults: `pkg/apis/resource/v1/defaults.go`
//! - validation: `pkg/apis/resource/validation/validation.go`

use super::{allocation, info, request};
use crate::kind::{Column, Kind, KindInfo, Subresource};
use crate::kinds::check::ALL_BUT_STATUS;
use crate::kinds::claim::validate_template_metadata;
use crate::kinds::columns::{self, AGE, NAME, text};
use k8s_openapi::api::resource::v1 as resource;
use raftsman_apimachinery::cause::immutable;
use raftsman_apimachinery::status::Cause;
use raftsman_apimachinery::value::{At, list_mut, set, set_default};
use serde_json::{Value, json};

pub struct ResourceClaim;

pub struct ResourceClaimTemplate;

impl Kind for ResourceClaim {
    type Object = resource::ResourceClaim;

    const INFO: KindInfo = KindInfo {
        namespaced: true,
        subresources: &[Subresource::Status],
        ..info("ResourceClaim", "resourceclaims", "resourceclaim")
    };
    const RETURNS_DELETED: bool = true;
    const STATUS_PRESERVED_PATHS: &'static [&'static str] = ALL_BUT_STATUS;
    const COLUMNS: &'static [Column] =
        &[NAME, text("State", "A summary of the current state (allocated, pending, reserved, etc.)."), AGE];

    fn default(object: &mut Value) {
        request::default(object, "spec");

        set_default(object, "status", json!({}));
        list_mut(object, "status.allocation.devices.results").iter_mut().for_each(request::default_tolerations);
        allocation::fill_transition_times(object);
    }

    fn prepare_create(object: &mut Value) {
        set(object, "status", json!({}));
    }

    fn prepare_update(object: &mut Value, old: &Value, subresource: Option<Subresource>) {
        if subresource == Some(Subresource::Status) {
            allocation::drop_deallocated_status(object, old);
        }
    }

    fn validate(object: &resource::ResourceClaim) -> Vec<Cause> {
        let mut causes = request::validate(&object.spec, "spec");
        if let Some(status) = &object.status {
            causes.extend(allocation::validate(status, None, &request::RequestNames::from_spec(&object.spec)));
        }
        causes
    }

    /// The spec is immutable, and is not validated again.
    fn validate_updated(new: &Self::Object, old: &Self::Object, _: Option<Subresource>) -> Vec<Cause> {
        let Some(status) = &new.status else { return Vec::new() };
        allocation::validate(status, old.status.as_ref(), &request::RequestNames::from_spec(&old.spec))
    }

    fn validate_update(
        new: &resource::ResourceClaim,
        old: &resource::ResourceClaim,
        subresource: Option<Subresource>,
    ) -> Vec<Cause> {
        let mut causes = immutable("spec", &new.spec, &old.spec);
        if subresource == Some(Subresource::Status) {
            let deleting = new.metadata.deletion_timestamp.is_some();
            causes.extend(allocation::validate_update(&new.status, &old.status, deleting));
        }
        causes
    }

    fn cells(object: &Value, now: &str) -> Vec<Value> {
        let deleted = object.has("metadata.deletionTimestamp");
        let allocated = object.has("status.allocation");
        let reserved = allocated && !object.list("status.reservedFor").is_empty();
        let states = [
            (deleted, "deleted"),
            (!deleted && !allocated, "pending"),
            (allocated, "allocated"),
            (reserved, "reserved"),
        ];
        let states: Vec<&str> = states.into_iter().filter(|(applies, _)| *applies).map(|(_, state)| state).collect();
        vec![columns::name(object), states.join(",").into(), columns::age(object, now)]
    }
}

impl Kind for ResourceClaimTemplate {
    type Object = resource::ResourceClaimTemplate;

    const INFO: KindInfo = KindInfo {
        namespaced: true,
        ..info("ResourceClaimTemplate", "resourceclaimtemplates", "resourceclaimtemplate")
    };
    const RETURNS_DELETED: bool = true;
    const COLUMNS: &'static [Column] = &[NAME, AGE];

    fn default(object: &mut Value) {
        request::default(object, "spec.spec");
    }

    fn validate(object: &resource::ResourceClaimTemplate) -> Vec<Cause> {
        let metadata = object.spec.metadata.clone().unwrap_or_default();

        let mut causes = validate_template_metadata(&metadata, "spec.metadata");
        causes.extend(request::validate(&object.spec.spec, "spec.spec"));
        causes
    }

    fn validate_update(
        new: &resource::ResourceClaimTemplate,
        old: &resource::ResourceClaimTemplate,
        _: Option<Subresource>,
    ) -> Vec<Cause> {
        immutable("spec", &new.spec, &old.spec)
    }

    fn cells(object: &Value, now: &str) -> Vec<Value> {
        vec![columns::name(object), columns::age(object, now)]
    }
}
