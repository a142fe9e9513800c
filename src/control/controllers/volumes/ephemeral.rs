//! Ephemeral volume controller: creates the PersistentVolumeClaim of each generic ephemeral volume, owned by its pod.
//!
//! Mirrors Kubernetes' `pkg/controller/volume/ephemeral/controller.go`.

use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use raftsman_api::volumes::POD_CLAIM_INDEX;
use raftsman_reconciler::objects::{self, CLAIMS, PODS};
use raftsman_reconciler::{Action, Controller, Now, Plan, TypeMeta, WorkKey, pods};
use raftsman_state::Key;
use raftsman_state::{Change, Object, Resource, View};

pub struct EphemeralVolumeController;

/// Decodes only pods that have a claim.
fn has_ephemeral_volume(pod: &Object) -> bool {
    pod.meta.index.iter().any(|(index, _)| **index == *POD_CLAIM_INDEX)
        && objects::decode::<Pod>(pod).is_some_and(|pod| {
            pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten()).any(|volume| volume.ephemeral.is_some())
        })
}

impl Controller for EphemeralVolumeController {
    fn name(&self) -> &'static str {
        "ephemeral-volume-controller"
    }

    fn watches(&self, resource: &Resource) -> bool {
        [&*PODS, &*CLAIMS].contains(&resource)
    }

    fn affected_keys(&self, change: &Change, view: &View) -> Vec<WorkKey> {
        let key = change.key();
        if key.resource == *PODS && !change.deleted {
            return has_ephemeral_volume(&change.object).then(|| key.clone()).into_iter().collect();
        }
        if key.resource == *CLAIMS && change.deleted {
            // Its own pod gets a new one, as does a pod whose claim name it occupied.
            return view.by_index(POD_CLAIM_INDEX, &super::full_name(key)).map(|pod| pod.key.clone()).collect();
        }
        Vec::new()
    }

    fn all_keys(&self, view: &View) -> Vec<WorkKey> {
        view.list(&PODS, None).filter(|pod| has_ephemeral_volume(pod)).map(|pod| pod.key.clone()).collect()
    }

    fn plan(&self, view: &View, key: &WorkKey, _now: &Now) -> Plan {
        let mut plan = Plan::none();
        let Some((object, pod)) = objects::get::<Pod>(view, key) else { return plan };
        if object.meta.deleting || pods::is_terminal(&pod) {
            return plan;
        }

        for volume in pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten()) {
            let Some(template) = volume.ephemeral.as_ref().and_then(|source| source.volume_claim_template.as_ref())
            else {
                continue;
            };

            let name = format!("{}-{}", key.name(), volume.name);
            let claim = Key::new(&CLAIMS, key.namespace(), &name);
            if let Some(existing) = view.get(&claim) {
                let is_owned =
                    existing.meta.owners.iter().any(|owner| owner.controller && owner.uid == object.meta.uid);
                if !is_owned {
                    let message =
                        format!("PVC {}/{name} was not created for pod {key} (pod is not owner)", key.namespace());
                    plan.push(objects::warning_event(&object, TypeMeta::POD, "FailedBinding", message));
                }
                continue;
            }

            let mut new_claim =
                PersistentVolumeClaim { spec: Some(template.spec.clone()), ..PersistentVolumeClaim::default() };
            if let Some(metadata) = &template.metadata {
                new_claim.metadata.labels.clone_from(&metadata.labels);
                new_claim.metadata.annotations.clone_from(&metadata.annotations);
            }
            new_claim.metadata.name = Some(name);
            new_claim.metadata.namespace = Some(key.namespace().to_owned());
            new_claim.metadata.owner_references =
                Some(vec![objects::controller_reference("v1", "Pod", key.name(), &object.meta.uid)]);

            if let Ok(object) = serde_json::to_value(&new_claim) {
                plan.push(Action::Create { key: claim, object });
            }
        }

        plan
    }
}
