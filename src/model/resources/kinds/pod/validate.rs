//! Validation of pods and pod templates: their spec, together with their annotations.
//!
//! Mirrors Kubernetes' `pkg/apis/core/validation/validation.go`.

use super::{annotations, container, spec};
use crate::kinds::check::text;
use crate::meta_validation::{validate_annotations, validate_labels};
use k8s_openapi::api::core::v1::{Pod, PodSpec, PodTemplateSpec};
use raftsman_api::fencing;
use raftsman_apimachinery::status::Cause;
use serde_json::json;

pub fn pod(pod: &Pod) -> Vec<Cause> {
    let Some(spec) = &pod.spec else {
        return vec![Cause::required("spec.containers", "")];
    };

    let mut causes = spec::validate(spec, Some(&pod.metadata), "spec");
    causes.extend(container::validate_image_padding(spec));
    causes.extend(tokens_without_account(spec));

    if let Some(annotations) = &pod.metadata.annotations {
        causes.extend(annotations::validate(annotations, spec, "metadata.annotations"));
        causes.extend(annotations.get(fencing::ANNOTATION).and_then(|mode| validate_fencing_mode(mode)));
    }

    if pod.metadata.resource_version.is_none() && pod.metadata.generation.unwrap_or(1) == 1 {
        causes.extend(validate_new_pod(pod, spec));
    }
    causes
}

fn validate_new_pod(pod: &Pod, spec: &PodSpec) -> Vec<Cause> {
    let mut causes = Vec::new();
    if spec.ephemeral_containers.is_some() {
        causes.push(Cause::forbidden("spec.ephemeralContainers", "cannot be set on create"));
    }
    if spec.node_name.is_some() && spec.scheduling_gates.is_some() {
        causes.push(Cause::forbidden("spec.nodeName", "cannot be set until all schedulingGates have been cleared"));
    }
    if let Some(annotations) = &pod.metadata.annotations {
        causes.extend(annotations::validate_profiles_match(annotations, spec, "spec"));
    }
    causes
}

fn tokens_without_account(spec: &PodSpec) -> Vec<Cause> {
    if !text(&spec.service_account_name).is_empty() {
        return Vec::new();
    }

    let mut causes = Vec::new();
    for (volume_index, volume) in spec.volumes.iter().flatten().enumerate() {
        let sources = volume.projected.iter().flat_map(|projected| projected.sources.iter().flatten());

        for (index, _) in sources.enumerate().filter(|(_, source)| source.service_account_token.is_some()) {
            let at = format!("spec.volumes[{volume_index}].projected.sources[{index}].serviceAccountToken");
            causes.push(Cause::forbidden(at, "must not be specified when serviceAccountName is not set"));
        }
    }
    causes
}

fn validate_fencing_mode(mode: &str) -> Option<Cause> {
    let supported = [fencing::FREEZE, fencing::KUBERNETES];
    let at = format!("metadata.annotations[{}]", fencing::ANNOTATION);
    (!supported.contains(&mode)).then(|| Cause::not_supported(at, mode, &supported))
}

/// Validates the pod template at `path` (upstream `ValidatePodTemplateSpec`), whose errors omit `metadata`.
pub fn template(template: &PodTemplateSpec, path: &str) -> Vec<Cause> {
    let labels = template.metadata.as_ref().and_then(|metadata| metadata.labels.as_ref());
    let annotations = template.metadata.as_ref().and_then(|metadata| metadata.annotations.as_ref());
    let annotations_path = format!("{path}.annotations");
    let spec_path = format!("{path}.spec");

    let mut causes = validate_labels(&json!(labels), &format!("{path}.labels"));
    causes.extend(validate_annotations(&json!(annotations), &annotations_path));

    // An update that omits the spec has an empty one without defaults.
    let empty_spec = PodSpec::default();
    let spec = template.spec.as_ref().unwrap_or(&empty_spec);
    if *spec == empty_spec {
        causes.push(Cause::required(format!("{spec_path}.containers"), ""));
    } else {
        causes.extend(spec::validate(spec, None, &spec_path));
    }

    if spec.ephemeral_containers.is_some() {
        let detail = "ephemeral containers not allowed in pod template";
        causes.push(Cause::forbidden(format!("{spec_path}.ephemeralContainers"), detail));
    }

    if let Some(annotations) = annotations {
        causes.extend(annotations::validate(annotations, spec, &annotations_path));
        causes.extend(annotations::validate_profiles_match(annotations, spec, &spec_path));
    }
    causes
}
