//! Annotates the pods of manifests, so that their new volumes get the file systems that volume faults need.

use super::inventory::{elements, has_disk};
use super::progress::say;
use raftsman_api::faults::DISK_ANNOTATION;
use raftsman_api::tenant;
use raftsman_cli::apply::apply_text;
use raftsman_cli::manifest;
use raftsman_cli::resources::{Catalog, escape};
use raftsman_client::connect::Cluster;
use serde_json::Value;

const DISK_SIZE: &str = "1Gi";

/// Returns the manifests to apply. An existing workload keeps the annotation or its absence: a change would replace its
/// pods, and still leave their claims as they are.
pub async fn annotate(api: &Cluster, file: &str, manifests: &str, needs_disks: bool) -> anyhow::Result<String> {
    let catalog = Catalog::fetch(api).await?;
    let mut annotated = String::new();
    let mut is_changed = false;

    for document in manifest::parse(file, manifests) {
        let document = document?;
        let mut object = document.value.clone();
        if needs_disks && object["kind"] == "Namespace" {
            // Admission may make it a tenant.
            apply_text(api, file, &object.to_string()).await?;
        }

        if let Some(annotations) = annotations_to_extend(&mut object)
            && let Ok(resource) = catalog.find_by_kind(&document.api_version, &document.kind)
        {
            let namespace = document.namespace.as_deref().unwrap_or(api.namespace());
            let size = match api.read(&resource.object_path(namespace, &document.name)).await {
                Ok(existing) => disk_size(&existing).ok_or("it exists already; delete it and its claims first"),
                Err(error) if error.code() != Some(404) => return Err(error.into()),
                Err(_) => {
                    let is_allowed = needs_disks && !may_be_tenant(api, namespace).await?;
                    is_allowed.then(|| Value::from(DISK_SIZE)).ok_or("its namespace is a tenant, or cannot be read")
                }
            };

            match size {
                Ok(size) => {
                    annotations[DISK_ANNOTATION] = size;
                    annotated.push_str(&format!("---\n{object}\n"));
                    is_changed = true;
                    continue;
                }
                Err(reason) if needs_disks => {
                    say(&format!("{} {} gets no fault disks: {reason}", document.kind, document.name))
                }
                Err(_) => {}
            }
        }
        annotated.push_str(&format!("---\n{}\n", document.value));
    }

    Ok(if is_changed { annotated } else { manifests.to_owned() })
}

async fn may_be_tenant(api: &Cluster, namespace: &str) -> anyhow::Result<bool> {
    match api.read(&format!("/api/v1/namespaces/{}", escape(namespace))).await {
        Ok(object) => Ok(tenant::is_tenant(object["metadata"]["labels"][tenant::LABEL].as_str())),
        Err(error) if error.code() == Some(403) => Ok(true),
        Err(error) => Err(error.into()),
    }
}

fn pod_pointer(object: &Value) -> &'static str {
    if object["kind"] == "Pod" { "" } else { "/spec/template" }
}

fn disk_size(object: &Value) -> Option<Value> {
    object.pointer(pod_pointer(object))?["metadata"]["annotations"].get(DISK_ANNOTATION).cloned()
}

/// The annotations of a pod or pod template that has volumes and does not ask for fault disks itself.
fn annotations_to_extend(object: &mut Value) -> Option<&mut Value> {
    let has_claims = !elements(&object["spec"]["volumeClaimTemplates"]).is_empty();
    let pointer = pod_pointer(object);
    if disk_size(object).is_some() {
        return None;
    }

    let pod = object.pointer_mut(pointer).filter(|pod| has_claims || has_disk(pod))?;
    let annotations = pod.get_mut("metadata")?.as_object_mut()?.entry("annotations").or_insert(Value::Null);
    (annotations.is_null() || annotations.is_object()).then_some(annotations)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_pods_with_volumes_and_no_size_are_annotated() {
        let mut pod = json!({ "kind": "Pod", "metadata": {}, "spec": {} });
        assert!(annotations_to_extend(&mut pod).is_none());

        pod["spec"]["volumes"] = json!([{ "emptyDir": {} }]);
        annotations_to_extend(&mut pod).unwrap()[DISK_ANNOTATION] = json!("2Gi");

        assert_eq!(disk_size(&pod), Some(json!("2Gi")));
        assert!(annotations_to_extend(&mut pod).is_none());
    }
}
