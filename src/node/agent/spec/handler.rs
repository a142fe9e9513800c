//! `runtimeClassName`: a pod runs only on a node that has the handler of its class.

use super::error::{MissingReference, SpecError};
use k8s_openapi::api::core::v1::Pod;
use raftsman_config::KubeletConfig;
use raftsman_node_objects::cache::ObjectCache;

/// Checks that this node has the runtime handler of the pod's RuntimeClass.
///
/// # Errors
///
/// The class does not exist, or its handler is not configured on this node.
pub fn check_handler(pod: &Pod, cache: &ObjectCache, config: &KubeletConfig) -> Result<(), SpecError> {
    let name = pod.spec.as_ref().and_then(|spec| spec.runtime_class_name.as_deref());
    let Some(name) = name.filter(|name| !name.is_empty()) else { return Ok(()) };

    let class = cache.runtime_class(name).ok_or_else(|| MissingReference::RuntimeClass { name: name.to_owned() })?;
    let handlers = config.handlers();
    if handlers.contains(class.handler.as_str()) {
        return Ok(());
    }

    Err(SpecError::UnknownHandler {
        class: name.to_owned(),
        handler: class.handler.clone(),
        configured: handlers.into_iter().map(String::from).collect(),
    })
}
