//! The claims of a pod that looks for a node.

use super::pool::Reach;
use crate::Demand;
use crate::index::NodeFacts;
use k8s_openapi::api::resource::v1::ResourceClaim;
use raftsman_api::devices::{self, Source, USERS_MOST};
use raftsman_controllers::Key;
use raftsman_controllers::objects::{self, DEVICE_CLAIMS, DEVICE_TEMPLATES};
use raftsman_state::{Object, View};
use std::sync::Arc;

/// One claim as it was seen.
#[derive(Debug, Clone)]
pub struct Claim {
    pub object: Arc<Object>,
    pub typed: Arc<ResourceClaim>,
}

impl Claim {
    /// `claim NAMESPACE/NAME`, for messages.
    pub fn called(&self) -> String {
        format!("claim {}/{}", self.object.key.namespace(), self.object.key.name())
    }

    /// The devices that it has, if any, can be used from the node.
    pub fn reaches(&self, node: &NodeFacts) -> bool {
        let allocation = self.typed.status.as_ref().and_then(|status| status.allocation.as_ref());
        allocation
            .and_then(|allocation| allocation.node_selector.as_ref())
            .is_none_or(|nodes| Reach::Selected(nodes).has(node))
    }
}

/// All of them, each once.
#[derive(Debug, Default)]
pub struct Claims {
    /// Those that have their devices.
    pub allocated: Vec<Claim>,
    /// Those that are to get some.
    pub open: Vec<Claim>,
}

impl Claims {
    /// Looks them up.
    ///
    /// # Errors
    /// Why the pod can go nowhere for now.
    pub fn of(view: &View, pod: &Demand) -> Result<Self, String> {
        let (namespace, called) = (pod.key.namespace(), format!("{}/{}", pod.key.namespace(), pod.key.name()));
        let mut claims = Self::default();
        for source in pod.device_claims() {
            let name = source.claim().ok_or_else(|| format!("pod {called:?}: ResourceClaim not created yet"))?;
            let key = Key::new(&DEVICE_CLAIMS, namespace, name);
            let (object, typed) = objects::get::<ResourceClaim>(view, &key)
                .ok_or_else(|| format!("could not find ResourceClaim \"{namespace}/{name}\""))?;
            if object.meta.deleting {
                return Err(format!("resourceclaim {name:?} is being deleted"));
            }
            let is_own = object.meta.owners.iter().any(|owner| owner.controller && owner.uid == pod.meta.uid);
            if matches!(source, Source::Own(_)) && !is_own {
                return Err(format!(
                    "ResourceClaim {namespace}/{name} was not created for Pod {called} (Pod is not owner)"
                ));
            }
            if devices::users(&typed).len() >= USERS_MOST && !devices::is_reserved_for(&typed, &pod.meta.uid) {
                return Err("resourceclaim in use".to_owned());
            }
            let list = if devices::is_allocated(&typed) { &mut claims.allocated } else { &mut claims.open };
            if list.iter().all(|other| other.object.key != key) {
                list.push(Claim { object, typed });
            }
        }
        Ok(claims)
    }
}

/// The pod lacks claims that are about to be made of their templates: that is no failure to tell of.
pub fn is_being_made(view: &View, pod: &Demand) -> bool {
    let mut templates = pod.device_claims().iter().filter_map(|source| match source {
        Source::Template(name) => Some(view.get(&Key::new(&DEVICE_TEMPLATES, pod.key.namespace(), name)).is_some()),
        _ => None,
    });
    templates.next().is_some_and(|there| there && templates.all(|there| there))
}
