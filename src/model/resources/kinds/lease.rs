//! `coordination.k8s.io/v1 Lease`.
//!
//! Mirrors these files of Kubernetes:
//! - strategy: `pkg/registry/coordination/lease/strategy.go`
//! - validation: `pkg/apis/coordination/validation/validation.go`

use crate::kind::{Column, Kind, KindInfo, Subresource};
use crate::kinds::columns::{self, AGE, NAME, text};
use crate::kinds::template::nonnegative;
use k8s_openapi::api::coordination::v1 as coordination;
use raftsman_apimachinery::status::Cause;
use raftsman_apimachinery::value::{At, remove, set_default};
use serde_json::{Value, json};

pub struct Lease;

impl Kind for Lease {
    type Object = coordination::Lease;

    const INFO: KindInfo = KindInfo {
        group: "coordination.k8s.io",
        version: "v1",
        kind: "Lease",
        plural: "leases",
        singular: "lease",
        short_names: &[],
        categories: &[],
        namespaced: true,
        subresources: &[],
        counts_generations: false,
    };

    const CREATES_ON_UPDATE: bool = true;
    const UNCONDITIONAL_UPDATE: bool = false;

    const COLUMNS: &'static [Column] =
        &[NAME, text("Holder", "holderIdentity contains the identity of the holder of a current lease."), AGE];

    fn default(object: &mut Value) {
        set_default(object, "spec", json!({}));
    }

    fn prepare_create(object: &mut Value) {
        drop_disabled_fields(object, &Value::Null);
    }

    fn prepare_update(object: &mut Value, old: &Value, _: Option<Subresource>) {
        drop_disabled_fields(object, old);
    }

    fn validate(object: &coordination::Lease) -> Vec<Cause> {
        let Some(spec) = &object.spec else {
            return Vec::new();
        };
        let mut causes = Vec::new();
        if let Some(seconds) = spec.lease_duration_seconds
            && seconds <= 0
        {
            causes.push(Cause::invalid("spec.leaseDurationSeconds", seconds, "must be greater than 0"));
        }
        causes.extend(nonnegative("spec.leaseTransitions", spec.lease_transitions));
        causes
    }

    fn cells(object: &Value, now: &str) -> Vec<Value> {
        vec![columns::name(object), object.text("spec.holderIdentity").into(), columns::age(object, now)]
    }
}

/// Coordinated leader election is off, as in Kubernetes. A stored Lease keeps the fields that it has.
fn drop_disabled_fields(object: &mut Value, old: &Value) {
    for path in ["spec.strategy", "spec.preferredHolder"] {
        if !old.has(path) {
            remove(object, path);
        }
    }
}
