//! Validation of downward API and projected volumes.

use super::certificates::{validate_pod_certificate, validate_trust_bundle};
use super::env::{validate_field_ref, validate_resource_ref};
use super::spec::text;
use super::volume::{validate_file_path, validate_items, validate_mode};
use k8s_openapi::api::core::v1::{DownwardAPIVolumeFile, ProjectedVolumeSource, VolumeProjection};
use raftsman_apimachinery::status::Cause;

const FIELDS: &[&str] =
    &["metadata.annotations", "metadata.labels", "metadata.name", "metadata.namespace", "metadata.uid"];

/// Validates the files of the `downwardAPI` source at `path`.
pub fn validate_downward_api(files: &Option<Vec<DownwardAPIVolumeFile>>, path: &str) -> Vec<Cause> {
    let mut causes = Vec::new();
    for (index, file) in files.iter().flatten().enumerate() {
        let at = format!("{path}.items[{index}]");
        causes.extend(validate_file_path(&file.path, &format!("{at}.path")));
        causes.extend(validate_mode(file.mode, &format!("{at}.mode")));
        causes.extend(
            file.field_ref.iter().flat_map(|found| validate_field_ref(found, &format!("{at}.fieldRef"), FIELDS)),
        );
        if let Some(found) = &file.resource_field_ref {
            let inner = format!("{at}.resourceFieldRef");
            if text(&found.container_name).is_empty() {
                causes.push(Cause::required(format!("{inner}.containerName"), ""));
            }
            causes.extend(validate_resource_ref(found, &inner));
        }
        match (&file.field_ref, &file.resource_field_ref) {
            (None, None) => causes.push(Cause::required(at, "one of fieldRef and resourceFieldRef is required")),
            (Some(_), Some(_)) => {
                let detail = "fieldRef and resourceFieldRef can not be specified simultaneously";
                causes.push(Cause::invalid(at, "resource", detail));
            }
            _ => {}
        }
    }
    causes
}

pub fn validate(volume: &ProjectedVolumeSource, path: &str) -> Vec<Cause> {
    let mut causes = validate_mode(volume.default_mode, &format!("{path}.defaultMode"));
    for (index, source) in volume.sources.iter().flatten().enumerate() {
        causes.extend(validate_source(source, &format!("{path}.sources[{index}]")));
    }
    causes
}

fn validate_source(source: &VolumeProjection, path: &str) -> Vec<Cause> {
    let mut causes = Vec::new();
    let config = source.config_map.as_ref().map(|found| ("configMap", &found.name, &found.items));
    let secret = source.secret.as_ref().map(|found| ("secret", &found.name, &found.items));
    for (field, name, files) in config.into_iter().chain(secret) {
        if name.is_empty() {
            causes.push(Cause::required(format!("{path}.{field}.name"), ""));
        }
        causes.extend(validate_items(files, &format!("{path}.{field}")));
    }
    causes.extend(
        source
            .downward_api
            .iter()
            .flat_map(|found| validate_downward_api(&found.items, &format!("{path}.downwardAPI"))),
    );
    if let Some(token) = &source.service_account_token {
        let at = format!("{path}.serviceAccountToken");
        if let Some(seconds) = token.expiration_seconds.filter(|seconds| *seconds < 600) {
            let detail = "may not specify a duration less than 10 minutes";
            causes.push(Cause::invalid(format!("{at}.expirationSeconds"), seconds, detail));
        }
        causes.extend(validate_file_path(&token.path, &format!("{at}.path")));
    }
    let bundles = source.cluster_trust_bundle.iter();
    causes.extend(bundles.flat_map(|found| validate_trust_bundle(found, &format!("{path}.clusterTrustBundle"))));
    causes.extend(
        source
            .pod_certificate
            .iter()
            .flat_map(|found| validate_pod_certificate(found, &format!("{path}.podCertificate"))),
    );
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
