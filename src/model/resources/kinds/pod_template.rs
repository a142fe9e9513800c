//! `v1 PodTemplate`.
//!
//! Mirrors these files of Kubernetes:
//! - strategy: `pkg/registry/core/podtemplate/strategy.go`
//! - defaults: `pkg/apis/core/v1/defaults.go`
//! - validation: `pkg/apis/core/validation/validation.go`

use crate::kind::{Column, Kind, KindInfo, Subresource};
use crate::kinds::columns::{self, ContainerCells, NAME, text};
use crate::kinds::pod;
use k8s_openapi::api::core::v1 as core;
use raftsman_apimachinery::status::Cause;
use raftsman_apimachinery::value::{At, at_mut, set_default};
use serde_json::{Value, json};

pub struct PodTemplate;

impl Kind for PodTemplate {
    type Object = core::PodTemplate;

    const INFO: KindInfo = KindInfo {
        group: "",
        version: "v1",
        kind: "PodTemplate",
        plural: "podtemplates",
        singular: "podtemplate",
        short_names: &[],
        categories: &[],
        namespaced: true,
        subresources: &[],
        counts_generations: true,
    };
    const RETURNS_DELETED: bool = true;

    const COLUMNS: &'static [Column] = &[
        NAME,
        text("Containers", "Names of each container in the template."),
        text("Images", "Images referenced by each container in the template."),
        text("Pod Labels", "The labels for the pod template."),
    ];

    fn default(object: &mut Value) {
        if object.has("template") {
            set_default(object, "template.metadata", json!({}));
        }
        if let Some(spec) = at_mut(object, "template.spec") {
            pod::default_spec(spec);
        }
    }

    fn increments_generation(object: &Value, old: &Value) -> bool {
        object.at("template") != old.at("template")
    }

    fn validate(object: &core::PodTemplate) -> Vec<Cause> {
        pod::validate_template(&object.template.clone().unwrap_or_default(), "template")
    }

    fn warnings(object: &Value) -> Vec<String> {
        let mut warnings = pod::annotation_warnings(object.at("template"), "template.metadata");
        warnings.extend(pod::spec_warnings(object.at("template.spec"), "template.spec"));
        warnings
    }

    fn update_warnings(object: &Value, old: &Value, _subresource: Option<Subresource>) -> Vec<String> {
        if Self::increments_generation(object, old) { Self::warnings(object) } else { Vec::new() }
    }

    fn cells(object: &Value, _now: &str) -> Vec<Value> {
        let ContainerCells { names, images } = columns::containers(object.at("template.spec"));
        vec![columns::name(object), names, images, columns::pairs(object.at("template.metadata.labels"))]
    }
}
