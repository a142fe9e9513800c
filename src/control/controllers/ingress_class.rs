//! Warns about Ingresses whose IngressClass does not exist. Ingress controllers do not: each ignores Ingresses of other
//! classes.

use k8s_openapi::api::networking::v1::{Ingress, IngressClass};
use raftsman_reconciler::{Controller, Now, Plan, TypeMeta, WorkKey, objects};
use raftsman_state::Key;
use raftsman_state::{Change, Resource, View};
use std::sync::LazyLock;

static INGRESSES: LazyLock<Resource> = LazyLock::new(|| Resource::from("networking.k8s.io/ingresses"));
static CLASSES: LazyLock<Resource> = LazyLock::new(|| Resource::from("networking.k8s.io/ingressclasses"));
/// The predecessor of `spec.ingressClassName`.
const CLASS_ANNOTATION: &str = "kubernetes.io/ingress.class";
const IS_DEFAULT_ANNOTATION: &str = "ingressclass.kubernetes.io/is-default-class";

/// Writes only Events.
pub struct IngressClassController;

impl Controller for IngressClassController {
    fn name(&self) -> &'static str {
        "ingress-class-controller"
    }

    fn watches(&self, resource: &Resource) -> bool {
        [&*INGRESSES, &*CLASSES].contains(&resource)
    }

    fn affected_keys(&self, change: &Change, view: &View) -> Vec<WorkKey> {
        let key = change.key();
        match change.deleted {
            false if key.resource == *INGRESSES => vec![key.clone()],
            true if key.resource == *CLASSES => self.all_keys(view),
            _ => Vec::new(),
        }
    }

    fn all_keys(&self, view: &View) -> Vec<WorkKey> {
        objects::keys(view, &INGRESSES)
    }

    fn plan(&self, view: &View, key: &WorkKey, _: &Now) -> Plan {
        let mut plan = Plan::none();
        if let Some((object, ingress)) = objects::get::<Ingress>(view, key)
            && !object.meta.deleting
            && let Some(problem) = problem(view, &ingress)
        {
            let message = format!(
                "{problem}: name one of `kubectl get ingressclass` in spec.ingressClassName, or install the built-in controller \
                 with `raftsman gateway --manifest | kubectl apply -f -`"
            );
            plan.push(objects::warning_event(&object, TypeMeta::INGRESS, "IngressClassNotFound", message));
        }

        plan
    }
}

fn problem(view: &View, ingress: &Ingress) -> Option<String> {
    if let Some(class) = ingress.spec.as_ref().and_then(|spec| spec.ingress_class_name.as_ref()) {
        return missing_class_message(view, class);
    }

    // Some controllers use the annotation or accept Ingresses without a class, and need no IngressClass. They set an
    // address.
    let addresses = ingress.status.as_ref().and_then(|status| status.load_balancer.as_ref()?.ingress.as_ref());
    if addresses.is_some_and(|addresses| !addresses.is_empty()) {
        return None;
    }

    if let Some(class) = ingress.metadata.annotations.as_ref().and_then(|all| all.get(CLASS_ANNOTATION)) {
        return missing_class_message(view, class);
    }

    let mut classes = view.list(&CLASSES, None).filter_map(|class| objects::decode::<IngressClass>(class));
    let has_default = classes.any(|class| {
        class
            .metadata
            .annotations
            .as_ref()
            .and_then(|all| all.get(IS_DEFAULT_ANNOTATION))
            .is_some_and(|value| value == "true")
    });
    (!has_default).then(|| "This Ingress names no class, and no IngressClass is the default".to_owned())
}

fn missing_class_message(view: &View, class: &str) -> Option<String> {
    view.get(&Key::new(&CLASSES, "", class)).is_none().then(|| format!("IngressClass {class:?} does not exist"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftsman_reconciler::testing::Cluster;
    use serde_json::{Value, json};

    fn warning(cluster: &mut Cluster, annotations: Value, spec: Value) -> String {
        let metadata = json!({ "name": "web", "namespace": "x", "annotations": annotations });
        let ingress =
            json!({ "apiVersion": "networking.k8s.io/v1", "kind": "Ingress", "metadata": metadata, "spec": spec });
        let key = cluster.put(ingress).key.clone();
        assert_eq!(IngressClassController.all_keys(&cluster.view()), std::slice::from_ref(&key));
        let plan = IngressClassController.plan(&cluster.view(), &key, &cluster.now());
        if plan.is_empty() { String::new() } else { plan.to_string() }
    }

    #[test]
    fn an_ingress_without_an_existing_class_gets_a_warning() {
        let mut cluster = Cluster::default();
        let none = || json!({});
        assert!(warning(&mut cluster, none(), none()).contains("no IngressClass is the default"));

        let metadata = json!({ "name": "ours", "annotations": { IS_DEFAULT_ANNOTATION: "true" } });
        cluster.put(json!({ "apiVersion": "networking.k8s.io/v1", "kind": "IngressClass", "metadata": metadata }));
        assert_eq!(warning(&mut cluster, none(), none()), "");
        assert_eq!(warning(&mut cluster, none(), json!({ "ingressClassName": "ours" })), "");

        for (annotations, spec) in
            [(none(), json!({ "ingressClassName": "nginx" })), (json!({ CLASS_ANNOTATION: "nginx" }), none())]
        {
            let warning = warning(&mut cluster, annotations, spec);
            assert!(warning.contains("Warning IngressClassNotFound") && warning.contains("nginx"), "{warning}");
        }
    }
}
