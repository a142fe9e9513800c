//! The `scale` subresource of workloads (`autoscaling/v1 Scale`).

use super::create::with_path_identity;
use super::decode::apply_field_validation;
use super::{Target, WriteOptions};
use raftsman_apimachinery::schema::{self, Shape};
use raftsman_apimachinery::selector::Selector;
use raftsman_apimachinery::status::{Cause, Status};
use raftsman_apimachinery::value::{At, copy, remove, set};
use raftsman_resources::kind::Strategy;
use raftsman_resources::registry;
use serde_json::{Value, json};

/// Stands for absent replicas while a patch is applied, so that the patch can replace or remove them.
const ABSENT_REPLICAS: i64 = i64::MIN;

/// The scale of a workload, which omits zero replicas as Go does.
pub(crate) fn scale_of(kind: &dyn Strategy, object: &Value) -> Value {
    let paths = kind.scale_paths();
    let mut scale = json!({
        "kind": "Scale", "apiVersion": "autoscaling/v1", "metadata": {},
        "spec": {}, "status": { "replicas": object.int(paths.status_replicas).unwrap_or(0) },
    });
    set(&mut scale, "spec.replicas", object.int(paths.spec_replicas).filter(|replicas| *replicas != 0));
    for field in ["name", "namespace", "uid", "resourceVersion", "creationTimestamp"] {
        copy(&mut scale, object, &format!("metadata.{field}"));
    }

    let selector = selector_string(object.at(paths.selector));
    if !selector.is_empty() {
        set(&mut scale, "status.selector", selector);
    }

    scale
}

/// Formats a selector as `a=b,c in (d,e)`; empty if there is none. A ReplicationController's is a plain map.
fn selector_string(selector: &Value) -> String {
    // Custom resources store it as a string.
    if selector.is_null() || selector.is_string() {
        return selector.as_str().unwrap_or_default().to_owned();
    }
    Selector::from_json(selector).map(|selector| selector.to_string()).unwrap_or_default()
}

/// The shape of a Scale.
pub(super) fn shape() -> Option<&'static Shape> {
    registry::definitions().by_name("io.k8s.api.autoscaling.v1.Scale")
}

/// Decodes a Scale. Absent replicas mean zero, so a body of the wrong shape must not pass for one without them.
///
/// # Errors
/// 400 for another kind or name, wrong types, and unknown fields in a strict request; 422 for negative replicas.
pub(super) fn decode(target: &Target, scale: Value, options: &WriteOptions) -> Result<Value, Status> {
    if !matches!(scale.text("kind"), "" | "Scale") {
        return Err(Status::bad_request(format!("the body must be a Scale, not a {}", scale.text("kind"))));
    }
    let shape = shape().ok_or_else(|| Status::internal("the type Scale is not known"))?;
    let scale = apply_field_validation(schema::decode(registry::definitions(), shape, scale), options)
        .map_err(|message| Status::bad_request(format!("the body cannot be handled as a Scale: {message}")))?;
    if let Some(count) = scale.int("spec.replicas").filter(|count| *count < 0) {
        let cause = Cause::invalid("spec.replicas", count, "must be greater than or equal to 0");
        return Err(Status::invalid("autoscaling", "Scale", scale.text("metadata.name"), vec![cause]));
    }
    with_path_identity(target, scale)
}

/// The workload with the replicas of a decoded Scale.
pub(super) fn with_replicas(kind: &dyn Strategy, object: &Value, scale: &Value) -> Value {
    let mut scaled = object.clone();
    set(&mut scaled, kind.scale_paths().spec_replicas, scale.int("spec.replicas").unwrap_or(0));
    copy_preconditions(&mut scaled, scale);
    scaled
}

/// The Scale's `resourceVersion` and UID become preconditions on the workload, if set.
fn copy_preconditions(object: &mut Value, scale: &Value) {
    for field in ["metadata.resourceVersion", "metadata.uid"].into_iter().filter(|field| scale.has(field)) {
        copy(object, scale, field);
    }
}

/// The workload after `patch` has changed its Scale.
///
/// # Errors
/// Those of `patch` and [`decode`]; 400 if a custom resource has no replicas and the patch sets none.
pub(super) fn patched(
    target: &Target,
    object: &Value,
    options: &WriteOptions,
    patch: impl FnOnce(&Value) -> Result<Value, Status>,
) -> Result<Value, Status> {
    let path = target.kind.scale_paths().spec_replicas;
    let mut scale = scale_of(&*target.kind, object);
    set(&mut scale, "spec.replicas", object.int(path).unwrap_or(ABSENT_REPLICAS));

    let mut scale = patch(&scale)?;
    if scale.int("spec.replicas") == Some(ABSENT_REPLICAS) {
        return Err(Status::bad_request(format!("the spec replicas field \".{path}\" cannot be empty")));
    }

    // Clients such as Ansible put the workload's kind into the patch.
    remove(&mut scale, "kind");
    Ok(with_replicas(&*target.kind, object, &decode(target, scale, options)?))
}

/// Translates an apply configuration of a Scale into one of its workload.
///
/// # Errors
///
/// Those of [`decode`].
pub(super) fn apply_configuration(target: &Target, config: &Value, options: &WriteOptions) -> Result<Value, Status> {
    let info = target.info();
    let scale = decode(target, config.clone(), options)?;
    let mut translated =
        json!({ "apiVersion": info.api_version(), "kind": info.kind, "metadata": { "name": target.name } });
    // Not from the decoded form, which leaves out zero.
    set(&mut translated, target.kind.scale_paths().spec_replicas, config.at("spec.replicas").clone());
    copy_preconditions(&mut translated, &scale);
    Ok(translated)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zero_replicas_are_omitted() {
        let kind = registry::by_resource("apps", "v1", "deployments").unwrap();

        let scale = scale_of(&**kind, &json!({ "spec": { "replicas": 0 } }));

        assert_eq!((&scale["spec"], &scale["status"]), (&json!({}), &json!({ "replicas": 0 })));
    }

    #[test]
    fn selectors_become_text() {
        assert_eq!(selector_string(&json!({ "app": "x" })), "app=x");
        let structured = json!({ "matchLabels": { "app": "x" }, "matchExpressions": [
            { "key": "tier", "operator": "In", "values": ["b", "a"] }, { "key": "old", "operator": "DoesNotExist" },
        ]});
        assert_eq!(selector_string(&structured), "app=x,tier in (a,b),!old");
        assert_eq!(selector_string(&Value::Null), "");
    }
}
