//! `autoscaling/v2 HorizontalPodAutoscaler`.
//!
//! Mirrors these files of Kubernetes:
//! - strategy: `pkg/registry/autoscaling/horizontalpodautoscaler/strategy.go`
//! - defaults: `pkg/apis/autoscaling/v2/defaults.go`
//! - validation: `pkg/apis/autoscaling/validation/validation.go`

mod annotations;
mod printer;
mod v1;
mod validate;

pub use v1::HorizontalPodAutoscalerV1;

use crate::kind::{Column, Kind, KindInfo, Subresource};
use crate::kinds::columns::{self, AGE, NAME, text};
use k8s_openapi::api::autoscaling::v2 as autoscaling;
use raftsman_apimachinery::status::Cause;
use raftsman_apimachinery::value::{At, set, set_default};
use serde_json::{Value, json};

pub struct HorizontalPodAutoscaler;

impl Kind for HorizontalPodAutoscaler {
    type Object = autoscaling::HorizontalPodAutoscaler;

    const INFO: KindInfo = KindInfo {
        group: "autoscaling",
        version: "v2",
        kind: "HorizontalPodAutoscaler",
        plural: "horizontalpodautoscalers",
        singular: "horizontalpodautoscaler",
        short_names: &["hpa"],
        categories: &["all"],
        namespaced: true,
        subresources: &[Subresource::Status],
        counts_generations: false,
    };

    const COLUMNS: &'static [Column] = &[
        NAME,
        text(
            "Reference",
            "scaleTargetRef points to the target resource to scale, and is used to the pods for which metrics should be collected, as well as to actually change the replica count.",
        ),
        text(
            "Targets",
            "metrics contains the specifications for which to use to calculate the desired replica count (the maximum replica count across all metrics will be used).",
        ),
        text(
            "MinPods",
            "minReplicas is the lower limit for the number of replicas to which the autoscaler can scale down.  It defaults to 1 pod.",
        ),
        text(
            "MaxPods",
            "maxReplicas is the upper limit for the number of replicas to which the autoscaler can scale up. It cannot be less that minReplicas.",
        ),
        text(
            "Replicas",
            "currentReplicas is current number of replicas of pods managed by this autoscaler, as last seen by the autoscaler.",
        ),
        AGE,
    ];

    fn default(object: &mut Value) {
        annotations::remove_all(object);
        set_default(object, "spec.minReplicas", 1);

        if object.list("spec.metrics").is_empty() {
            let target = json!({ "type": "Utilization", "averageUtilization": 80 });
            let cpu = json!({ "type": "Resource", "resource": { "name": "cpu", "target": target } });
            set(object, "spec.metrics", json!([cpu]));
        }

        if object.has("spec.behavior") {
            let pods = json!({ "type": "Pods", "value": 4, "periodSeconds": 15 });
            let percent = json!({ "type": "Percent", "value": 100, "periodSeconds": 15 });

            set_default(object, "spec.behavior.scaleUp.stabilizationWindowSeconds", 0);
            set_default(object, "spec.behavior.scaleUp.policies", json!([pods, percent]));
            set_default(object, "spec.behavior.scaleDown.policies", json!([percent]));
            for direction in ["scaleUp", "scaleDown"] {
                set_default(object, &format!("spec.behavior.{direction}.selectPolicy"), "Max");
            }
        }
    }

    fn prepare_create(object: &mut Value) {
        set(object, "status", json!({ "desiredReplicas": 0 }));
    }

    fn validate(object: &autoscaling::HorizontalPodAutoscaler) -> Vec<Cause> {
        validate::spec(&object.spec)
    }

    fn validate_update(
        new: &autoscaling::HorizontalPodAutoscaler,
        _: &autoscaling::HorizontalPodAutoscaler,
        subresource: Option<Subresource>,
    ) -> Vec<Cause> {
        match &new.status {
            Some(status) if subresource == Some(Subresource::Status) => validate::status(status),
            _ => Vec::new(),
        }
    }

    fn cells(object: &Value, now: &str) -> Vec<Value> {
        let reference =
            format!("{}/{}", object.text("spec.scaleTargetRef.kind"), object.text("spec.scaleTargetRef.name"));
        let min = object.int("spec.minReplicas").map_or_else(|| "<unset>".to_owned(), |min| min.to_string());
        vec![
            columns::name(object),
            reference.into(),
            printer::format_targets(object.list("spec.metrics"), object.list("status.currentMetrics")).into(),
            min.into(),
            object.int("spec.maxReplicas").unwrap_or(0).into(),
            object.int("status.currentReplicas").unwrap_or(0).into(),
            columns::age(object, now),
        ]
    }
}
