//! Claims of pods' own (`volumes[].ephemeral`): made for the pod, and gone with it.

use crate::objects::{self, CLAIMS, PODS};
use crate::{Action, Controller, Key, Now, Plan, WorkKey, pods};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use raftsman_api::volumes::POD_CLAIM;
use raftsman_state::{Change, View};

/// The controller of such claims.
pub struct EphemeralClaims;

fn has_own(pod: &Pod) -> bool {
    pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten()).any(|volume| volume.ephemeral.is_some())
}

impl Controller for EphemeralClaims {
    fn name(&self) -> &'static str {
        "ephemeral-volume-controller"
    }

    fn wants(&self, change: &Change, view: &View) -> Vec<WorkKey> {
        let key = change.key();
        if key.resource == *PODS && !change.deleted {
            let own = objects::decode::<Pod>(&change.object).is_some_and(|pod| has_own(&pod));
            return own.then(|| key.clone()).into_iter().collect();
        }
        if key.resource == *CLAIMS && change.deleted {
            // Its own pod gets a new one, as does a pod whose claim name it occupied.
            return view.by_index(POD_CLAIM, &super::full_name(key)).map(|pod| pod.key.clone()).collect();
        }
        Vec::new()
    }

    fn all(&self, view: &View) -> Vec<WorkKey> {
        let own = view.list(&PODS, None).filter(|pod| objects::decode::<Pod>(pod).is_some_and(|pod| has_own(&pod)));
        own.map(|pod| pod.key.clone()).collect()
    }

    fn plan(&self, view: &View, key: &WorkKey, _now: &Now) -> Plan {
        let mut plan = Plan::none();
        let Some((object, pod)) = objects::get::<Pod>(view, key) else { return plan };
        if object.meta.deleting || pods::is_terminal(&pod) {
            return plan;
        }
        for volume in pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten()) {
            let Some(template) = volume.ephemeral.as_ref().and_then(|own| own.volume_claim_template.as_ref()) else {
                continue;
            };
            let name = format!("{}-{}", key.name(), volume.name);
            let claim = Key::new(&CLAIMS, key.namespace(), &name);
            if let Some(held) = view.get(&claim) {
                let ours = held.meta.owners.iter().any(|owner| owner.controller && owner.uid == object.meta.uid);
                if !ours {
                    let told =
                        format!("PVC {}/{name} was not created for pod {key} (pod is not owner)", key.namespace());
                    plan.push(objects::event(&object, ("v1", "Pod"), false, "FailedBinding", told));
                }
                continue;
            }
            let mut made =
                PersistentVolumeClaim { spec: Some(template.spec.clone()), ..PersistentVolumeClaim::default() };
            if let Some(metadata) = &template.metadata {
                made.metadata.labels.clone_from(&metadata.labels);
                made.metadata.annotations.clone_from(&metadata.annotations);
            }
            made.metadata.name = Some(name);
            made.metadata.namespace = Some(key.namespace().to_owned());
            made.metadata.owner_references =
                Some(vec![objects::controlled_by("v1", "Pod", key.name(), &object.meta.uid)]);
            if let Ok(object) = serde_json::to_value(&made) {
                plan.push(Action::Create { key: claim, object });
            }
        }
        plan
    }
}
