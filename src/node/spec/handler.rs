//! `runtimeClassName`: a pod runs only on a node that has the handler of its class.

use super::SpecError;
use crate::world::World;
use k8s_openapi::api::core::v1::Pod;
use raftsman_api::config::KubeletConfig;

/// Whether this node has the runtime that the pod asks for.
///
/// # Errors
/// The class is not there, or names a handler that the node does not have.
pub fn check_handler(pod: &Pod, world: &World, config: &KubeletConfig) -> Result<(), SpecError> {
    let name = pod.spec.as_ref().and_then(|spec| spec.runtime_class_name.as_deref());
    let Some(name) = name.filter(|name| !name.is_empty()) else { return Ok(()) };
    let class = world.runtime_class(name).ok_or_else(|| SpecError(format!("RuntimeClass {name:?} not found")))?;
    let handlers = config.handlers();
    if handlers.contains(class.handler.as_str()) {
        return Ok(());
    }
    Err(SpecError(format!(
        "no runtime for {:?} is configured: RuntimeClass {name:?} names this handler, and the node has {}",
        class.handler,
        handlers.into_iter().collect::<Vec<_>>().join(", ")
    )))
}
