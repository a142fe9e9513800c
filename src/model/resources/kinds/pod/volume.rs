//! Validation of a pod's volumes.
//!
//! Mirrors Kubernetes' `pkg/apis/core/validation/validation.go`.

use super::container::PULL_POLICIES;
use super::projection;
use crate::kinds::check::{self, maybe_one_of, text};
use crate::kinds::claim;
use crate::kinds::resource_list::parse_quantity;
use crate::kinds::volume::{SourceOwner, validate_no_backsteps, validate_source};
use k8s_openapi::api::core::v1::{EphemeralVolumeSource, KeyToPath, PodSpec, Volume};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use raftsman_apimachinery::cause::invalid_each;
use raftsman_apimachinery::format;
use raftsman_apimachinery::status::Cause;
use serde_json::json;
use std::collections::{HashMap, HashSet};

const MAX_ISCSI_PORTAL_LEN: usize = 64;

/// The volumes that containers may refer to.
pub struct Volumes<'a> {
    by_name: HashMap<&'a str, &'a Volume>,
    valid_names: HashSet<&'a str>,
}

impl<'a> Volumes<'a> {
    pub fn get(&self, name: &str) -> Option<&'a Volume> {
        self.by_name.get(name).copied()
    }

    /// Validates the volume name of a mount or device. As upstream, an invalid volume counts as missing.
    pub fn validate_reference(&self, name: &str, path: &str) -> Option<Cause> {
        if name.is_empty() {
            Some(Cause::required(path, ""))
        } else {
            (!self.valid_names.contains(name)).then(|| Cause::not_found(path, name))
        }
    }
}

/// Validates the list of volumes at `path`. `pod` is `None` in a template.
pub fn validate<'a>(spec: &'a PodSpec, pod: Option<&ObjectMeta>, path: &str) -> (Volumes<'a>, Vec<Cause>) {
    let list = spec.volumes.as_deref().unwrap_or_default();
    let by_name = list.iter().map(|volume| (volume.name.as_str(), volume)).collect();
    let mut volumes = Volumes { by_name, valid_names: HashSet::new() };

    let mut causes = Vec::new();
    for (index, volume) in list.iter().enumerate() {
        let at = format!("{path}[{index}]");
        let name = volume.name.as_str();

        let mut volume_causes = check::label(&format!("{at}.name"), name);
        if volumes.valid_names.contains(name) {
            volume_causes.push(Cause::duplicate(format!("{at}.name"), name));
        }
        volume_causes.extend(validate_volume(volume, pod, &at));

        if volume_causes.is_empty() {
            volumes.valid_names.insert(name);
        }
        causes.extend(volume_causes);
    }

    if let Some(pod) = pod {
        causes.extend(references_to_own_claims(list, text(&pod.name), path));
    }
    (volumes, causes)
}

/// Finds the volumes that name the claim of one of the pod's ephemeral volumes.
fn references_to_own_claims(volumes: &[Volume], pod_name: &str, path: &str) -> Vec<Cause> {
    let ephemeral = volumes.iter().filter(|volume| volume.ephemeral.is_some());
    let ephemeral_names: HashSet<&str> = ephemeral.map(|volume| volume.name.as_str()).collect();

    let mut causes = Vec::new();
    for (index, volume) in volumes.iter().enumerate() {
        let Some(source) = &volume.persistent_volume_claim else { continue };

        let volume_name = source.claim_name.strip_prefix(pod_name).and_then(|rest| rest.strip_prefix('-'));
        if volume_name.is_some_and(|name| ephemeral_names.contains(name)) {
            let at = format!("{path}[{index}].persistentVolumeClaim.claimName");
            let detail = "must not reference a PVC that gets created for an ephemeral volume";
            causes.push(Cause::invalid(at, source.claim_name.as_str(), detail));
        }
    }
    causes
}

fn validate_volume(volume: &Volume, pod: Option<&ObjectMeta>, path: &str) -> Vec<Cause> {
    let fields = json!(volume);
    let mut causes = validate_source(&fields, path, SourceOwner::Pod);

    if let Some(iscsi) = volume.iscsi.as_ref().filter(|iscsi| iscsi.initiator_name.is_some())
        && volume.name.len() + 1 + iscsi.target_portal.len() > MAX_ISCSI_PORTAL_LEN
    {
        let detail = "Total length of <volume name>:<iscsi.targetPortal> must be under 64 characters if iscsi.initiatorName is specified.";
        causes.push(Cause::invalid(format!("{path}.name"), volume.name.as_str(), detail));
    }

    // Only the first source is validated. The others have just been forbidden.
    let sources = fields.as_object().into_iter().flat_map(serde_json::Map::keys);
    let first_source = sources.filter(|key| *key != "name").find(|source| !is_forbidden(source, &causes, path));
    if let Some(source) = first_source {
        causes.extend(validate_pod_source(volume, source, pod, path));
    }
    causes
}

fn is_forbidden(source: &str, causes: &[Cause], path: &str) -> bool {
    // Upstream misspells one source in this error, and changes the case of another.
    let spelling = if source == "downwardAPI" { "downwarAPI" } else { source };
    let field = format!("{path}.{spelling}");
    causes.iter().any(|cause| cause.reason == "FieldValueForbidden" && cause.field.eq_ignore_ascii_case(&field))
}

/// Validates the sources that PersistentVolumes do not have.
fn validate_pod_source(volume: &Volume, source: &str, pod: Option<&ObjectMeta>, path: &str) -> Vec<Cause> {
    let at = format!("{path}.{source}");
    let mut causes = Vec::new();

    if let ("emptyDir", Some(empty_dir)) = (source, &volume.empty_dir)
        && empty_dir.size_limit.as_ref().is_some_and(|limit| parse_quantity(limit).is_negative())
    {
        causes.push(Cause::forbidden(format!("{at}.sizeLimit"), "SizeLimit field must be a valid resource quantity"));
    }

    if let ("configMap", Some(config_map)) = (source, &volume.config_map) {
        causes.extend(check::required(&format!("{at}.name"), &config_map.name));
        causes.extend(validate_mode(config_map.default_mode, &format!("{at}.defaultMode")));
        causes.extend(validate_items(&config_map.items, &at));
    }

    if let ("secret", Some(secret)) = (source, &volume.secret) {
        causes.extend(check::required(&format!("{at}.secretName"), text(&secret.secret_name)));
        causes.extend(validate_mode(secret.default_mode, &format!("{at}.defaultMode")));
        causes.extend(validate_items(&secret.items, &at));
    }

    if let ("downwardAPI", Some(downward_api)) = (source, &volume.downward_api) {
        causes.extend(validate_mode(downward_api.default_mode, &format!("{at}.defaultMode")));
        causes.extend(projection::validate_downward_api(&downward_api.items, &at));
    }

    if let ("projected", Some(projected)) = (source, &volume.projected) {
        causes.extend(projection::validate(projected, &at));
    }

    if let ("ephemeral", Some(ephemeral)) = (source, &volume.ephemeral) {
        causes.extend(validate_claim_template(ephemeral, &format!("{at}.volumeClaimTemplate")));
        causes.extend(pod.into_iter().flat_map(|pod| validate_claim_name(text(&pod.name), &volume.name, path)));
    }

    if let ("image", Some(image)) = (source, &volume.image) {
        causes.extend(maybe_one_of(&format!("{at}.pullPolicy"), &image.pull_policy, PULL_POLICIES));
        if pod.is_some() {
            causes.extend(check::required(&format!("{at}.reference"), text(&image.reference)));
        }
    }
    causes
}

fn validate_claim_template(ephemeral: &EphemeralVolumeSource, path: &str) -> Vec<Cause> {
    let Some(template) = &ephemeral.volume_claim_template else { return vec![Cause::required(path, "")] };

    let mut causes = claim::validate_spec(Some(&template.spec), &format!("{path}.spec"));
    if let Some(metadata) = &template.metadata {
        causes.extend(claim::validate_template_metadata(metadata, &format!("{path}.metadata")));
    }
    causes
}

/// The claim of an ephemeral volume is named after the pod and the volume.
fn validate_claim_name(pod_name: &str, volume_name: &str, path: &str) -> Vec<Cause> {
    if pod_name.is_empty() || volume_name.is_empty() {
        return Vec::new();
    }

    let claim_name = format!("{pod_name}-{volume_name}");
    let errors = format::dns_subdomain(&claim_name).into_iter().map(|error| format!("PVC name: {error}"));
    invalid_each(&format!("{path}.name"), volume_name, errors.collect())
}

/// Checks that a path is relative and cannot escape the volume.
pub(super) fn validate_local_path(value: &str, path: &str) -> Vec<Cause> {
    if value.starts_with('/') {
        return vec![Cause::invalid(path, value, "must be a relative path")];
    }
    validate_no_backsteps(value, path)
}

/// Validates the required path of a file within its volume.
pub(super) fn validate_file_path(value: &str, path: &str) -> Vec<Cause> {
    if value.is_empty() {
        return vec![Cause::required(path, "")];
    }

    let mut causes = validate_local_path(value, path);
    if causes.is_empty() && value.starts_with("..") {
        causes.push(Cause::invalid(path, value, "must not start with '..'"));
    }
    causes
}

pub(super) fn validate_items(items: &Option<Vec<KeyToPath>>, path: &str) -> Vec<Cause> {
    let mut causes = Vec::new();
    for (index, item) in items.iter().flatten().enumerate() {
        let at = format!("{path}.items[{index}]");
        causes.extend(check::required(&format!("{at}.key"), &item.key));
        causes.extend(validate_file_path(&item.path, &format!("{at}.path")));
        causes.extend(validate_mode(item.mode, &format!("{at}.mode")));
    }
    causes
}

pub(super) fn validate_mode(mode: Option<i32>, path: &str) -> Option<Cause> {
    let mode = mode.filter(|mode| !(0..=0o777).contains(mode))?;
    Some(Cause::invalid(path, mode, "must be a number between 0 and 0777 (octal), both inclusive"))
}
