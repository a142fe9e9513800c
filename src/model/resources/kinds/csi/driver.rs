//! `CSIDriver`: how the cluster must interact with a CSI driver.
//!
//! Mirrors these files of Kubernetes:
//! - strategy: `pkg/registry/storage/csidriver/strategy.go`
//! - defaults: `pkg/apis/storage/v1/defaults.go`
//! - validation: `pkg/apis/storage/validation/validation.go`

use super::info;
use crate::kind::{Column, Kind, KindInfo, Subresource};
use crate::kinds::check::supported;
use crate::kinds::columns::{self, AGE, NAME, boolean, or_none, text};
use k8s_openapi::api::storage::v1 as storage;
use raftsman_apimachinery::cause::immutable;
use raftsman_apimachinery::status::Cause;
use raftsman_apimachinery::value::{At, remove, set, set_default};
use serde_json::{Value, json};
use std::collections::HashSet;

pub struct CsiDriver;

/// Dropped unless it is already stored, as in Kubernetes without the feature gate `VolumeLimitScaling`.
const ALPHA_FIELD: &str = "spec.preventPodSchedulingIfMissing";

const LIFECYCLE_MODES: &[&str] = &["Ephemeral", "Persistent"];
const FS_GROUP_POLICIES: &[&str] = &["File", "None", "ReadWriteOnceWithFSType"];
const MIN_TOKEN_SECONDS: i64 = 600;
const MAX_TOKEN_SECONDS: i64 = 1 << 32;
const MIN_UPDATE_PERIOD_SECONDS: i64 = 10;

impl Kind for CsiDriver {
    type Object = storage::CSIDriver;

    const INFO: KindInfo = KindInfo { counts_generations: true, ..info("CSIDriver", "csidrivers", "csidriver") };

    const RETURNS_DELETED: bool = true;
    const UNCONDITIONAL_UPDATE: bool = false;

    const COLUMNS: &'static [Column] = &[
        NAME,
        boolean("AttachRequired", "attachRequired indicates this CSI volume driver requires an attach operation."),
        boolean(
            "PodInfoOnMount",
            "podInfoOnMount indicates this CSI volume driver requires additional pod information during mount operations.",
        ),
        boolean(
            "StorageCapacity",
            "storageCapacity indicates that the CSI volume driver wants pod scheduling to consider the storage capacity that the driver deployment will report.",
        ),
        text(
            "TokenRequests",
            "tokenRequests indicates the CSI driver needs pods' service account tokens it is mounting volume for to do necessary authentication.",
        ),
        boolean(
            "RequiresRepublish",
            "requiresRepublish indicates the CSI driver wants `NodePublishVolume` being periodically called to reflect any possible change in the mounted volume.",
        ),
        text("Modes", "volumeLifecycleModes defines what kind of volumes this CSI volume driver supports."),
        AGE,
    ];

    fn default(object: &mut Value) {
        set_default(object, "spec.attachRequired", true);
        for field in ["podInfoOnMount", "storageCapacity", "requiresRepublish", "seLinuxMount"] {
            set_default(object, &format!("spec.{field}"), false);
        }
        set_default(object, "spec.fsGroupPolicy", "ReadWriteOnceWithFSType");
        if object.list("spec.volumeLifecycleModes").is_empty() {
            set(object, "spec.volumeLifecycleModes", json!(["Persistent"]));
        }
    }

    fn prepare_create(object: &mut Value) {
        // As in Kubernetes, the first change of the spec is generation 1.
        remove(object, "metadata.generation");
        remove(object, ALPHA_FIELD);
    }

    fn prepare_update(object: &mut Value, old: &Value, _: Option<Subresource>) {
        if !old.has(ALPHA_FIELD) {
            remove(object, ALPHA_FIELD);
        }
    }

    fn validate(object: &storage::CSIDriver) -> Vec<Cause> {
        let spec = &object.spec;
        let mut causes = supported("spec.fsGroupPolicy", &spec.fs_group_policy, FS_GROUP_POLICIES);
        causes.extend(validate_token_requests(spec.token_requests.as_deref().unwrap_or_default()));

        for mode in
            spec.volume_lifecycle_modes.iter().flatten().filter(|mode| !LIFECYCLE_MODES.contains(&mode.as_str()))
        {
            causes.push(Cause::not_supported("spec.volumeLifecycleModes", mode, LIFECYCLE_MODES));
        }

        if let Some(period) =
            spec.node_allocatable_update_period_seconds.filter(|period| *period < MIN_UPDATE_PERIOD_SECONDS)
        {
            let detail = format!("must be greater than or equal to {MIN_UPDATE_PERIOD_SECONDS} seconds");
            causes.push(Cause::invalid("spec.nodeAllocatableUpdatePeriodSeconds", period, detail));
        }

        if let Some(in_secrets) = spec.service_account_token_in_secrets
            && spec.token_requests.as_ref().is_none_or(Vec::is_empty)
        {
            let detail = "serviceAccountTokenInSecrets is set but no tokenRequests are specified";
            causes.push(Cause::invalid("spec.serviceAccountTokenInSecrets", in_secrets, detail));
        }

        causes
    }

    fn validate_update(new: &storage::CSIDriver, old: &storage::CSIDriver, _: Option<Subresource>) -> Vec<Cause> {
        let new = &new.spec;
        let old = &old.spec;
        // Upstream reports `attachRequired` under this misspelled path.
        let mut causes = immutable("spec.attachedRequired", &new.attach_required, &old.attach_required);
        let path = "spec.volumeLifecycleModes";
        causes.extend(immutable(path, &new.volume_lifecycle_modes, &old.volume_lifecycle_modes));
        causes
    }

    fn warnings(object: &Value) -> Vec<String> {
        let tokens_exposed =
            !object.list("spec.tokenRequests").is_empty() && !object.has("spec.serviceAccountTokenInSecrets");
        let warning = "spec.tokenRequests: tokens are passed in the volume attributes, which may be logged; set spec.serviceAccountTokenInSecrets to true to pass them as secrets, if the driver supports it";
        tokens_exposed.then(|| warning.to_owned()).into_iter().collect()
    }

    fn update_warnings(object: &Value, old: &Value, _: Option<Subresource>) -> Vec<String> {
        if object.at("spec.tokenRequests") == old.at("spec.tokenRequests") {
            return Vec::new();
        }
        Self::warnings(object)
    }

    fn cells(object: &Value, now: &str) -> Vec<Value> {
        let spec = object.at("spec");
        let modes: Vec<&str> = spec.list("volumeLifecycleModes").iter().filter_map(Value::as_str).collect();
        let audiences: Vec<&str> = spec.list("tokenRequests").iter().map(|token| token.text("audience")).collect();

        vec![
            columns::name(object),
            spec.at("attachRequired").as_bool().unwrap_or(true).into(),
            spec.flag("podInfoOnMount").into(),
            spec.flag("storageCapacity").into(),
            if spec.has("tokenRequests") { audiences.join(",").into() } else { "<unset>".into() },
            spec.flag("requiresRepublish").into(),
            or_none(&modes.join(",")),
            columns::age(object, now),
        ]
    }
}

fn validate_token_requests(requests: &[storage::TokenRequest]) -> Vec<Cause> {
    let mut causes = Vec::new();
    let mut audiences = HashSet::new();
    for (index, request) in requests.iter().enumerate() {
        let at = |field: &str| format!("spec.tokenRequests[{index}].{field}");
        if !audiences.insert(&request.audience) {
            causes.push(Cause::duplicate(at("audience"), request.audience.as_str()));
            continue;
        }

        let Some(seconds) = request.expiration_seconds else {
            continue;
        };
        if seconds < MIN_TOKEN_SECONDS {
            let detail = "may not specify a duration less than 10 minutes";
            causes.push(Cause::invalid(at("expirationSeconds"), seconds, detail));
        } else if seconds > MAX_TOKEN_SECONDS {
            let detail = "may not specify a duration larger than 2^32 seconds";
            causes.push(Cause::invalid(at("expirationSeconds"), seconds, detail));
        }
    }

    causes
}
