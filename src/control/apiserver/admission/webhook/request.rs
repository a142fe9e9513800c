//! The request as webhooks and policies see it (`admission.k8s.io/v1 AdmissionRequest`).
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apiserver/pkg/admission/plugin/webhook/request/admissionreview.go`.

use super::super::cel_authorizer::CelAuthorizer;
use super::super::{AdmissionContext, Operation};
use crate::webhook_client::PlanError;
use crate::write::{self, Propagation, WriteContext, scale_of};
use raftsman_apimachinery::value::{At, copy, set};
use raftsman_cel::{Budget, Check, EvalError, Expression, Inputs};
use raftsman_resources::crd::restore_nulls;
use raftsman_resources::kind::{Schema, Strategy, Subresource};
use raftsman_state::{Key, Resource};
use serde_json::{Value, json};
use std::sync::Arc;

/// Converts an object to another version of its kind.
fn convert(
    context: &WriteContext<'_>,
    from: &dyn Strategy,
    to: &dyn Strategy,
    object: &Value,
) -> Result<Value, PlanError> {
    if matches!(to.schema(), Schema::Custom(_)) {
        // Not pruned: a field that only the request's version has must survive the way back. The object of a delete is in its
        // stored version, whatever `from` is.
        let version = to.info().api_version();
        let mut object = write::convert(context, to, object.clone(), &version)?;
        set(&mut object, "apiVersion", version);
        return Ok(object);
    }

    if from.info() == to.info() {
        return Ok(object.clone());
    }
    let stored = from.to_stored(object.clone());
    Ok(to.convert_stored(stored.to_string().as_bytes(), 0).unwrap_or(stored))
}

/// A request's objects as a webhook or policy sees them; null where there is none.
pub(in super::super) struct ReviewObjects {
    pub object: Value,
    pub old: Value,
}

/// Presents the objects under review in the version of `kind`.
///
/// # Errors
/// The conversion webhook must be called first, or has failed.
pub(in super::super) fn objects(
    review: &AdmissionContext<'_>,
    kind: &dyn Strategy,
) -> Result<ReviewObjects, PlanError> {
    let is_delete = review.operation == Operation::Delete;
    let object = if is_delete { Value::Null } else { present(review, kind, review.object)? };
    let old = review.old.map(|old| present(review, kind, old)).transpose()?.unwrap_or_default();

    Ok(ReviewObjects { object, old })
}

/// Presents one of the objects under review in the version of `kind`.
///
/// # Errors
/// As [`objects`].
pub(super) fn present(review: &AdmissionContext<'_>, kind: &dyn Strategy, object: &Value) -> Result<Value, PlanError> {
    let requested = &*review.target.kind;
    match review.target.subresource {
        Some(Subresource::Scale) => Ok(scale_of(requested, object)),
        // Other subresources have their own body, which has no other version.
        Some(Subresource::Status | Subresource::EphemeralContainers | Subresource::Resize | Subresource::Finalize)
        | None => convert(review.context, requested, kind, object),
        Some(_) => Ok(object.clone()),
    }
}

/// Replaces the object under review with a mutated form of what [`objects`] returned.
///
/// # Errors
/// As [`objects`]. The inner error: the result is no longer a valid object of its kind.
pub(in super::super) fn replace_object(
    review: &mut AdmissionContext<'_>,
    kind: &dyn Strategy,
    mutated: Value,
) -> Result<Result<(), String>, PlanError> {
    let requested = &*review.target.kind;
    match review.target.subresource {
        Some(Subresource::Scale) => {
            // Only an absent count means zero.
            let spec = mutated.at("spec");
            if !spec.is_null() && !spec.is_object() {
                return Ok(Err("spec: must be an object".to_owned()));
            }

            let replicas = mutated.at("spec.replicas");
            if !replicas.is_null() && !replicas.is_i64() {
                return Ok(Err("spec.replicas: must be an integer".to_owned()));
            }

            let replicas_path = requested.scale_paths().spec_replicas;
            set(review.object, replicas_path, replicas.as_i64().unwrap_or(0));
        }
        None
        | Some(Subresource::Status | Subresource::EphemeralContainers | Subresource::Resize | Subresource::Finalize) => {
            let mutated = if kind.info() == requested.info() {
                mutated
            } else {
                convert(review.context, kind, requested, &mutated)?
            };
            let unpruned = matches!(requested.schema(), Schema::Custom(_)).then(|| mutated.clone());
            let mut changed = match requested.decode(mutated) {
                Ok(decoded) => decoded.object,
                Err(causes) => {
                    let causes: Vec<String> =
                        causes.iter().map(|cause| format!("{}: {}", cause.field, cause.message)).collect();
                    return Ok(Err(causes.join(", ")));
                }
            };
            if let Some(unpruned) = &unpruned {
                restore_nulls(&mut changed, review.object, unpruned);
            }

            requested.default(&mut changed);
            // Webhooks and policies may not change field ownership.
            copy(&mut changed, review.object, "metadata.managedFields");
            *review.object = changed;
        }
        Some(_) => *review.object = mutated,
    }
    Ok(Ok(()))
}

/// The request without its objects.
pub(in super::super) fn attributes(review: &AdmissionContext<'_>, kind: &dyn Strategy) -> Value {
    let info = kind.info();
    let requested = review.target.info();
    let target = review.target;
    let subresource = target.subresource.map_or("", Subresource::path);

    let kind_of = |kind_info: &raftsman_resources::kind::KindInfo| {
        let [group, version, kind] = match target.subresource {
            None
            | Some(
                Subresource::Status | Subresource::EphemeralContainers | Subresource::Resize | Subresource::Finalize,
            ) => [kind_info.group, kind_info.version, kind_info.kind],
            Some(Subresource::Scale) => ["autoscaling", "v1", "Scale"],
            Some(_) => {
                let version = review.object.text("apiVersion");
                let (group, version) = version.split_once('/').unwrap_or(("", version));
                [group, version, review.object.text("kind")]
            }
        };
        json!({ "group": group, "version": version, "kind": kind })
    };
    let resource = |kind_info: &raftsman_resources::kind::KindInfo| json!({ "group": kind_info.group, "version": kind_info.version, "resource": kind_info.plural });

    let mut request = json!({
        "uid": review.context.request_uid,
        "kind": kind_of(info), "resource": resource(info), "requestKind": kind_of(requested), "requestResource": resource(requested),
        "name": target.name, "operation": review.operation.as_str(), "dryRun": review.dry_run,
        "userInfo": review.user.to_json(),
    });

    if let Some(options) = options(review) {
        request["options"] = options;
    }
    if !subresource.is_empty() {
        request["subResource"] = subresource.into();
        request["requestSubResource"] = subresource.into();
    }
    let namespace = if target.is_core("namespaces") { &target.name } else { &target.namespace };
    if !namespace.is_empty() {
        request["namespace"] = namespace.as_str().into();
    }

    request
}

/// The options of the operation; a connection has none.
fn options(review: &AdmissionContext<'_>) -> Option<Value> {
    let kind = match review.operation {
        Operation::Create => "CreateOptions",
        Operation::Update => "UpdateOptions",
        Operation::Delete => "DeleteOptions",
        Operation::Connect => return None,
    };

    let mut options = json!({ "kind": kind, "apiVersion": "meta.k8s.io/v1" });
    if review.dry_run {
        options["dryRun"] = json!(["All"]);
    }

    let Some(delete) = review.delete_options else { return Some(options) };
    let policy = delete.propagation.map(|policy| match policy {
        Propagation::Background => "Background",
        Propagation::Foreground => "Foreground",
        Propagation::Orphan => "Orphan",
    });

    for (path, value) in [
        ("gracePeriodSeconds", json!(delete.grace)),
        ("propagationPolicy", json!(policy)),
        ("orphanDependents", json!(delete.orphan_dependents)),
        ("preconditions.uid", json!(delete.preconditions.uid)),
        ("preconditions.resourceVersion", json!(delete.preconditions.resource_version)),
    ] {
        if !value.is_null() {
            set(&mut options, path, value);
        }
    }
    Some(options)
}

/// The namespace of a request, as expressions see it.
fn namespace(review: &AdmissionContext<'_>) -> Value {
    let key = Key::new(&Resource::from("namespaces"), "", &review.target.namespace);
    let stored = review.context.view.get(&key).filter(|_| review.target.info().namespaced);
    stored.and_then(|object| serde_json::from_slice(&object.json()).ok()).unwrap_or_default()
}

/// The CEL variables that describe a request.
pub(in super::super) struct CelVariables<'a> {
    pub object: Value,
    old: Value,
    request: Value,
    namespace: Value,
    authorizer: CelAuthorizer<'a>,
    request_resource: Check,
}

impl<'a> CelVariables<'a> {
    /// Builds the variables in the version of the kind that the rule matched.
    ///
    /// # Errors
    /// As [`objects`].
    pub fn new(review: &AdmissionContext<'a>, kind: &dyn Strategy) -> Result<Self, PlanError> {
        let ReviewObjects { object, old } = objects(review, kind)?;
        let request = attributes(review, kind);
        let namespace = namespace(review);
        Ok(Self {
            object,
            old,
            request,
            namespace,
            authorizer: CelAuthorizer::new(review),
            request_resource: CelAuthorizer::request_resource(review),
        })
    }

    /// The variables that every rule has.
    pub fn inputs(&self) -> Inputs<'_> {
        Inputs::new()
            .with("object", &self.object)
            .with("oldObject", &self.old)
            .with("request", &self.request)
            .with("namespaceObject", &self.namespace)
            .with_authorizer(&self.authorizer, self.request_resource.clone())
    }
}

/// Whether all match conditions hold. A false condition decides, even if others fail to evaluate.
///
/// # Errors
/// As [`objects`]. The inner error: no condition is false, and one cannot be evaluated.
pub(in super::super) fn conditions_hold(
    conditions: &[(String, Expression)],
    review: &AdmissionContext<'_>,
    kind: &Arc<dyn Strategy>,
    params: &Value,
) -> Result<Result<bool, EvalError>, PlanError> {
    if conditions.is_empty() {
        return Ok(Ok(true));
    }

    let variables = CelVariables::new(review, &**kind)?;
    let inputs = variables.inputs().with("params", params);
    let mut budget = Budget::for_conditions();

    let mut first_error = None;
    for (_, condition) in conditions {
        match condition.evaluate(&inputs, &mut budget) {
            Ok(Value::Bool(true)) => {}
            Ok(_) => return Ok(Ok(false)),
            Err(error) => {
                first_error.get_or_insert(error);
            }
        }
    }

    Ok(first_error.map_or(Ok(true), Err))
}
