//! The `DefaultIngressClass` plugin: sets the class of Ingresses that specify none.

use super::{AdmissionContext, AdmissionPlugin, Operation};
use crate::revision_cache::RevisionCache;
use crate::webhook_client::PlanError;
use raftsman_apimachinery::meta;
use raftsman_apimachinery::value::{At, set};
use serde_json::Value;

/// Uses the IngressClass marked as default, or the newest if there are several.
pub(super) struct DefaultIngressClass(RevisionCache<Class>);

impl Default for DefaultIngressClass {
    fn default() -> Self {
        Self(RevisionCache::new("networking.k8s.io/ingressclasses"))
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Class {
    created: String,
    name: String,
}

const DEFAULT_CLASS_ANNOTATION: &str = "ingressclass.kubernetes.io/is-default-class";
/// Specified the class before `spec.ingressClassName` existed.
const LEGACY_CLASS_ANNOTATION: &str = "kubernetes.io/ingress.class";

impl AdmissionPlugin for DefaultIngressClass {
    fn name(&self) -> &'static str {
        "DefaultIngressClass"
    }

    fn mutate(&self, review: &mut AdmissionContext<'_>) -> Result<(), PlanError> {
        let target = review.target;
        let is_ingress = target.info().group == "networking.k8s.io" && target.info().plural == "ingresses";
        let creates_ingress = review.operation == Operation::Create && is_ingress && target.subresource.is_none();
        if !creates_ingress
            || review.object.has("spec.ingressClassName")
            || meta::annotation(review.object, LEGACY_CLASS_ANNOTATION).is_some()
        {
            return Ok(());
        }
        let defaults = self.0.get(review.context.view, |_, class| parse_default_class(class).into_iter().collect());
        if let Some(class) = newest(&defaults) {
            set(review.object, "spec.ingressClassName", class.name.as_str());
        }
        Ok(())
    }
}

fn parse_default_class(class: &Value) -> Option<Class> {
    let text = |path: &str| class.text(path).to_owned();
    let marked = meta::annotation(class, DEFAULT_CLASS_ANNOTATION) == Some("true");
    marked.then(|| Class { created: text("metadata.creationTimestamp"), name: text("metadata.name") })
}

fn newest(classes: &[Class]) -> Option<&Class> {
    classes.iter().min_by(|a, b| b.created.cmp(&a.created).then_with(|| a.name.cmp(&b.name)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn newest_default_wins_then_first_by_name() {
        let class = |name: &str, second: u32, default: &str| {
            let annotations = json!({ DEFAULT_CLASS_ANNOTATION: default });
            let created = format!("2026-01-01T00:00:0{second}Z");
            parse_default_class(
                &json!({ "metadata": { "name": name, "creationTimestamp": created, "annotations": annotations } }),
            )
        };
        let all = [class("a", 1, "true"), class("c", 2, "true"), class("b", 2, "true"), class("d", 3, "false")];
        let all: Vec<Class> = all.into_iter().flatten().collect();
        assert_eq!(newest(&all).map(|class| class.name.as_str()), Some("b"));
        assert_eq!(newest(&[]), None);
    }
}
