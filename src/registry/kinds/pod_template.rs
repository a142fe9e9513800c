//! `v1 PodTemplate`.

use crate::kind::{Column, Kind, KindInfo};
use crate::kinds::columns::{self, NAME, text};
use crate::kinds::pod;
use crate::kinds::template::validate_pod_template;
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
        let mut causes = validate_pod_template(&object.template.clone().unwrap_or_default(), None);
        for cause in &mut causes {
            // The shared validator assumes `spec.template`; here the template is at the top level.
            cause.field = cause.field.replacen("spec.", "", 1);
        }
        causes
    }

    fn warnings(object: &Value) -> Vec<String> {
        pod::spec_warnings(object.at("template.spec"), "template.spec")
    }

    fn cells(object: &Value, _now: &str) -> Vec<Value> {
        let (names, images) = columns::containers(object.at("template.spec"));
        vec![columns::name(object), names, images, columns::pairs(object.at("template.metadata.labels"))]
    }
}
