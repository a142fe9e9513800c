//! Allocation of unique values: a Service's IPs and node ports, and a Node's pod CIDR. Each value has its own key,
//! which is created if absent in its owner's transaction and deleted with its owner.

mod pod_cidrs;
mod services;

use crate::config::ApiConfig;
use crate::write::{Effects, Target};
use raftsman_apimachinery::status::Status;
use raftsman_resources::kind::RequestTime;
use raftsman_state::{Body, Compare, Key, Meta, Op, View};
use serde_json::Value;
use std::sync::Arc;

/// Allocates or validates the object's unique values, and returns the effects that reserve them. Does nothing for other
/// kinds.
///
/// # Errors
///
/// 422 if a requested value is taken or out of range, or a range is exhausted.
pub(crate) fn allocate(
    view: &View,
    config: &ApiConfig,
    target: &Target,
    old: Option<&Value>,
    object: &mut Value,
    moment: &RequestTime,
) -> Result<Effects, Status> {
    if target.subresource.is_some() {
        return Ok(Effects::default());
    }

    let allocated = if target.is_core("services") {
        services::allocate(view, config, target, old, object, moment)
    } else if target.is_core("nodes") {
        pod_cidrs::allocate(view, target, old, object).map(Effects::from).map_err(|cause| vec![cause])
    } else {
        return Ok(Effects::default());
    };
    let info = target.info();
    let allocated = allocated.map_err(|causes| Status::invalid(info.group, info.kind, &target.name, causes))?;
    let Effects { compares, mut ops } = allocated;

    // Release what the old object held and the new one does not.
    if let Some(old) = old {
        let kept = reserved_keys(view, target, object);
        ops.extend(
            reserved_keys(view, target, old)
                .into_iter()
                .filter(|key| !kept.contains(key))
                .map(|key| Op::Delete { key }),
        );
    }

    Ok(Effects { compares, ops })
}

/// The keys of all of an object's reservations.
fn reserved_keys(view: &View, target: &Target, object: &Value) -> Vec<Key> {
    if target.is_core("services") {
        services::reserved_keys(view, target, object)
    } else if target.is_core("nodes") {
        pod_cidrs::reserved_keys(object)
    } else {
        Vec::new()
    }
}

/// Releases all of an object's reservations.
pub(crate) fn release(view: &View, target: &Target, object: &Value) -> Vec<Op> {
    reserved_keys(view, target, object).into_iter().map(|key| Op::Delete { key }).collect()
}

/// Creates a reservation under a key that the API does not serve.
fn internal_reservation(key: Key, holder: &Value) -> (Compare, Op) {
    let body = Body::plain(holder.to_string());
    (Compare::Absent(key.clone()), Op::Put { key, meta: Arc::new(Meta::default()), body })
}
