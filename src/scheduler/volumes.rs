//! Claims and volumes as placement sees them.

use crate::supply::Supply;
use k8s_openapi::api::core::v1::{NodeSelector, PersistentVolume, PersistentVolumeClaim, Pod};
use k8s_openapi::api::storage::v1::StorageClass;
use raftsman_api::volumes::{LOCAL_PATH, SELECTED_NODE, is_owned_by};
use raftsman_controllers::{Key, objects};
use raftsman_state::{Object, View};
use std::sync::Arc;

/// What a pod's claims ask of its place.
#[derive(Debug, Clone, Default)]
pub struct VolumeDemand {
    /// The volumes that are bound already.
    pub bound: Vec<Arc<PersistentVolume>>,
    /// For each claim that binds when its first consumer has a node: who may serve it. A directory is made on any node.
    pub supplies: Vec<Supply>,
    /// Claims that no other pod may use at the same time.
    pub alone: Vec<Arc<str>>,
    /// Claims to which the chosen node must be told before the pod can go there.
    pub untold: Vec<Arc<Object>>,
    /// The node that its claims have been told.
    pub told: Option<String>,
    /// Claims that have been told, and wait for their volume.
    pub waiting: bool,
    /// Why the pod can go nowhere for now.
    pub refused: Option<String>,
}

impl VolumeDemand {
    /// What the claims of this pod come to.
    pub fn of(view: &View, object: &Object, pod: &Pod) -> Self {
        let mut demand = Self::default();
        let volumes = pod.spec.as_ref().and_then(|spec| spec.volumes.as_deref()).unwrap_or_default();
        for volume in volumes {
            let missing = |name: &str| match &volume.ephemeral {
                Some(_) => {
                    format!("waiting for ephemeral volume controller to create the persistentvolumeclaim {name:?}")
                }
                None => format!("persistentvolumeclaim {name:?} not found"),
            };
            let name = match (&volume.persistent_volume_claim, &volume.ephemeral) {
                (Some(source), _) => source.claim_name.clone(),
                (None, Some(_)) => format!("{}-{}", object.key.name(), volume.name),
                (None, None) => continue,
            };
            let key = Key::new(&objects::CLAIMS, object.key.namespace(), &name);
            let claimed = match objects::get::<PersistentVolumeClaim>(view, &key) {
                Some((_, claim)) if volume.ephemeral.is_some() && !is_owned_by(&claim, pod) => {
                    let (namespace, pod) = (object.key.namespace(), object.key.name());
                    Err(format!("PVC {namespace}/{name} was not created for pod {namespace}/{pod} (pod is not owner)"))
                }
                Some((object, claim)) => demand.claim(view, object, &claim),
                None => Err(missing(&name)),
            };
            if let Err(why) = claimed {
                demand.refused.get_or_insert(why);
            }
        }
        demand
    }

    fn claim(&mut self, view: &View, object: Arc<Object>, claim: &PersistentVolumeClaim) -> Result<(), String> {
        let name = object.key.name();
        if object.meta.deleting {
            return Err(format!("persistentvolumeclaim {name:?} is being deleted"));
        }
        let spec = claim.spec.clone().unwrap_or_default();
        if spec.access_modes.iter().flatten().any(|mode| mode == "ReadWriteOncePod") {
            self.alone.push(name.into());
        }
        let phase = claim.status.as_ref().and_then(|status| status.phase.as_deref()).unwrap_or("");
        let told = claim.metadata.annotations.as_ref().and_then(|all| all.get(SELECTED_NODE));
        let told = told.filter(|node| !node.is_empty());
        if let Some(volume) = spec.volume_name.as_deref().filter(|name| !name.is_empty()) {
            if phase == "Lost" {
                return Err(format!(
                    "persistentvolumeclaim {name:?} bound to non-existent persistentvolume {volume:?}"
                ));
            }
            let key = Key::new(&objects::VOLUMES, "", volume);
            let (_, typed) = objects::get::<PersistentVolume>(view, &key)
                .ok_or_else(|| format!("persistentvolume {volume:?} not found"))?;
            if phase != "Bound" {
                self.waits(told);
            }
            self.bound.push(typed);
            return Ok(());
        }
        let unbound = || "pod has unbound immediate PersistentVolumeClaims".to_owned();
        let class = spec.storage_class_name.as_deref().filter(|class| !class.is_empty()).ok_or_else(unbound)?;
        let class_key = Key::new(&objects::STORAGE_CLASSES, "", class);
        let (_, typed) = objects::get::<StorageClass>(view, &class_key).ok_or_else(unbound)?;
        if typed.volume_binding_mode.as_deref() != Some("WaitForFirstConsumer") {
            return Err(unbound());
        }
        if told.is_some() {
            self.waits(told);
            return Ok(());
        }
        if typed.provisioner != LOCAL_PATH || typed.allowed_topologies.is_some() {
            let free = raftsman_controllers::volumes_that_fit(view, class, claim);
            self.supplies.push(Supply::of(view, class, &typed, claim, free));
        }
        self.untold.push(object);
        Ok(())
    }

    fn waits(&mut self, told: Option<&String>) {
        self.waiting = true;
        self.told = self.told.take().or_else(|| told.cloned());
    }
}

/// The volume can be reached from a node with these terms fulfilled.
pub(crate) fn required(volume: &PersistentVolume) -> Option<&NodeSelector> {
    volume.spec.as_ref()?.node_affinity.as_ref()?.required.as_ref()
}

/// The volume of a CSI driver that a claim has or will have: the driver, and what tells its volumes apart.
pub(crate) fn csi_volume(view: &View, namespace: &str, claim: &str) -> Option<(String, String)> {
    let (_, typed) = objects::get::<PersistentVolumeClaim>(view, &Key::new(&objects::CLAIMS, namespace, claim))?;
    let spec = typed.spec.as_ref()?;
    if let Some(volume) = spec.volume_name.as_deref().filter(|name| !name.is_empty()) {
        let (_, volume) = objects::get::<PersistentVolume>(view, &Key::new(&objects::VOLUMES, "", volume))?;
        let csi = volume.spec.as_ref()?.csi.as_ref()?;
        return Some((csi.driver.clone(), csi.volume_handle.clone()));
    }
    let class = Key::new(&objects::STORAGE_CLASSES, "", spec.storage_class_name.as_deref()?);
    let (_, class) = objects::get::<StorageClass>(view, &class)?;
    Some((class.provisioner.clone(), format!("claim {namespace}/{claim}")))
}
