//! Validation of downward API and projected volumes.
//!
//! Mirrors Kubernetes' `pkg/apis/core/validation/validation.go`.

use super::certificates::{validate_pod_certificate, validate_trust_bundle};
use super::downward_api::{validate_file_field, validate_file_resource};
use super::volume::{validate_file_path, validate_items, validate_mode};
use crate::kinds::check::{self, text};
use k8s_openapi::api::core::v1::{
    DownwardAPIVolumeFile, ProjectedVolumeSource, ServiceAccountTokenProjection, VolumeProjection,
};
use raftsman_apimachinery::status::Cause;
use std::collections::HashSet;

const MIN_TOKEN_SECONDS: i64 = 600;
const MAX_TOKEN_SECONDS: i64 = 1 << 32;

/// Validates the files of the `downwardAPI` source at `path`. Upstream reports their fields on the source itself.
pub fn validate_downward_api(files: &Option<Vec<DownwardAPIVolumeFile>>, path: &str) -> Vec<Cause> {
    let mut causes = Vec::new();
    for file in files.iter().flatten() {
        causes.extend(validate_file_path(&file.path, &format!("{path}.path")));
        causes.extend(validate_mode(file.mode, &format!("{path}.mode")));

        if let Some(field) = &file.field_ref {
            causes.extend(validate_file_field(field, &format!("{path}.fieldRef")));
            if file.resource_field_ref.is_some() {
                let detail = "fieldRef and resourceFieldRef can not be specified simultaneously";
                causes.push(Cause::invalid(path, "resource", detail));
            }
        } else if let Some(resource) = &file.resource_field_ref {
            causes.extend(validate_file_resource(resource, &format!("{path}.resourceFieldRef")));
        } else {
            causes.push(Cause::required(path, "one of fieldRef and resourceFieldRef is required"));
        }
    }
    causes
}

pub fn validate(volume: &ProjectedVolumeSource, path: &str) -> Vec<Cause> {
    let mut causes = Vec::from_iter(validate_mode(volume.default_mode, &format!("{path}.defaultMode")));
    let mut file_paths = HashSet::new();

    for (index, source) in volume.sources.iter().flatten().enumerate() {
        causes.extend(validate_source(source, &format!("{path}.sources[{index}]")));

        // Upstream reports the token's path on the volume.
        if let Some(token) = &source.service_account_token {
            causes.extend(validate_file_path(&token.path, &format!("{path}.path")));
        }

        for file_path in unique_paths(source) {
            if !file_paths.insert(file_path) {
                causes.push(Cause::invalid(path, file_path, "conflicting duplicate paths"));
            }
        }
    }
    causes
}

/// The paths of a source that no other file may have. That of a service account token only gets a warning.
fn unique_paths(source: &VolumeProjection) -> Vec<&str> {
    let config_map_items = source.config_map.iter().flat_map(|config_map| config_map.items.iter().flatten());
    let secret_items = source.secret.iter().flat_map(|secret| secret.items.iter().flatten());
    let mut paths: Vec<&str> = config_map_items.chain(secret_items).map(|item| item.path.as_str()).collect();

    let files = source.downward_api.iter().flat_map(|downward_api| downward_api.items.iter().flatten());
    paths.extend(files.map(|file| file.path.as_str()));

    if let Some(certificate) = &source.pod_certificate {
        let files = [&certificate.credential_bundle_path, &certificate.key_path, &certificate.certificate_chain_path];
        paths.extend(files.map(text));
    }
    paths.retain(|path| !path.is_empty());

    paths.extend(source.cluster_trust_bundle.iter().map(|bundle| bundle.path.as_str()));
    paths
}

fn validate_source(source: &VolumeProjection, path: &str) -> Vec<Cause> {
    let mut causes = Vec::new();
    if let Some(config_map) = &source.config_map {
        causes.extend(check::required(&format!("{path}.configMap.name"), &config_map.name));
        causes.extend(validate_items(&config_map.items, &format!("{path}.configMap")));
    }
    if let Some(secret) = &source.secret {
        causes.extend(check::required(&format!("{path}.secret.name"), &secret.name));
        causes.extend(validate_items(&secret.items, &format!("{path}.secret")));
    }
    if let Some(downward_api) = &source.downward_api {
        causes.extend(validate_downward_api(&downward_api.items, &format!("{path}.downwardAPI")));
    }
    if let Some(token) = &source.service_account_token {
        causes.extend(validate_expiration(token, &format!("{path}.serviceAccountToken.expirationSeconds")));
    }
    if let Some(bundle) = &source.cluster_trust_bundle {
        causes.extend(validate_trust_bundle(bundle, &format!("{path}.clusterTrustBundle")));
    }
    if let Some(certificate) = &source.pod_certificate {
        causes.extend(validate_pod_certificate(certificate, &format!("{path}.podCertificate")));
    }

    let is_set = [
        source.config_map.is_some(),
        source.secret.is_some(),
        source.downward_api.is_some(),
        source.service_account_token.is_some(),
        source.cluster_trust_bundle.is_some(),
        source.pod_certificate.is_some(),
    ];
    if is_set.into_iter().filter(|is_set| *is_set).count() > 1 {
        causes.push(Cause::forbidden(path, "may not specify more than 1 volume type per source"));
    }
    causes
}

fn validate_expiration(token: &ServiceAccountTokenProjection, path: &str) -> Option<Cause> {
    let seconds = token.expiration_seconds?;
    if seconds < MIN_TOKEN_SECONDS {
        return Some(Cause::invalid(path, seconds, "may not specify a duration less than 10 minutes"));
    }

    let detail = "may not specify a duration larger than 2^32 seconds";
    (seconds > MAX_TOKEN_SECONDS).then(|| Cause::invalid(path, seconds, detail))
}
