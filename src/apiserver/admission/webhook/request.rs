//! What webhooks and policies are told of a request (`admission.k8s.io/v1 AdmissionRequest`).

use super::super::asker::Asker;
use super::super::{Operation, Review};
use crate::outside::Halt;
use crate::write::{self, Known, scale_of};
use raftsman_api::cel::{Budget, Check, Expression, Fault, Inputs};
use raftsman_api::kind::{Schema, Strategy, Subresource};
use raftsman_api::value::{At, copy, set};
use raftsman_state::{Key, Resource};
use serde_json::{Value, json};
use std::sync::Arc;

/// An object as another version of its kind.
fn converted(known: &Known<'_>, from: &dyn Strategy, to: &dyn Strategy, object: &Value) -> Result<Value, Halt> {
    if matches!(to.schema(), Schema::Custom(_)) {
        // Not pruned: a field that only the request's version has must survive the way back. The object of a delete is in its
        // stored version, whatever `from` is.
        let version = to.info().api_version();
        let mut object = write::converted(known, to, object.clone(), &version)?;
        set(&mut object, "apiVersion", version);
        return Ok(object);
    }
    if from.info() == to.info() {
        return Ok(object.clone());
    }
    let stored = from.to_stored(object.clone());
    Ok(to.shown(stored.to_string().as_bytes(), 0).unwrap_or(stored))
}

/// The object and the one before, as whoever is asked sees them; null where there is none.
///
/// # Errors
/// The conversion webhook must be called first, or has failed.
pub(in super::super) fn objects(review: &Review<'_>, kind: &dyn Strategy) -> Result<[Value; 2], Halt> {
    let own = &*review.target.kind;
    let shown = |object: &Value| match review.target.part {
        Some(Subresource::Scale) => Ok(scale_of(own, object)),
        // Bodies of their own, which have no other version.
        Some(Subresource::Status | Subresource::EphemeralContainers | Subresource::Resize | Subresource::Finalize)
        | None => converted(review.known, own, kind, object),
        Some(_) => Ok(object.clone()),
    };
    let new = if review.operation == Operation::Delete { Value::Null } else { shown(review.object)? };
    Ok([new, review.old.map(shown).transpose()?.unwrap_or_default()])
}

/// Puts what was made of an object that [`objects`] has shown in its place.
///
/// # Errors
/// As [`objects`]. The inner error: it is no longer an object of its kind.
pub(in super::super) fn take_in(
    review: &mut Review<'_>,
    kind: &dyn Strategy,
    made: Value,
) -> Result<Result<(), String>, Halt> {
    let own = &*review.target.kind;
    match review.target.part {
        Some(Subresource::Scale) => {
            let [wanted, ..] = own.scale_paths();
            set(review.object, wanted, made.at("spec.replicas").clone());
        }
        None
        | Some(Subresource::Status | Subresource::EphemeralContainers | Subresource::Resize | Subresource::Finalize) => {
            let made = if kind.info() == own.info() { made } else { converted(review.known, kind, own, &made)? };
            let mut changed = match own.decode(made) {
                Ok(decoded) => decoded.object,
                Err(causes) => {
                    let causes: Vec<String> =
                        causes.iter().map(|cause| format!("{}: {}", cause.field, cause.message)).collect();
                    return Ok(Err(causes.join(", ")));
                }
            };
            own.default(&mut changed);
            // Who owns what is not for others to say.
            copy(&mut changed, review.object, "metadata.managedFields");
            *review.object = changed;
        }
        Some(_) => *review.object = made,
    }
    Ok(Ok(()))
}

/// The request without its objects.
pub(in super::super) fn attributes(review: &Review<'_>, kind: &dyn Strategy) -> Value {
    let (info, own, target) = (kind.info(), review.target.info(), review.target);
    let part = target.part.map_or("", Subresource::path);
    let identity = |of: &raftsman_api::kind::KindInfo| {
        let [group, version, kind] = match target.part {
            None
            | Some(
                Subresource::Status | Subresource::EphemeralContainers | Subresource::Resize | Subresource::Finalize,
            ) => [of.group, of.version, of.kind],
            Some(Subresource::Scale) => ["autoscaling", "v1", "Scale"],
            Some(_) => {
                let version = review.object.text("apiVersion");
                let (group, version) = version.split_once('/').unwrap_or(("", version));
                [group, version, review.object.text("kind")]
            }
        };
        json!({ "group": group, "version": version, "kind": kind })
    };
    let resource =
        |of: &raftsman_api::kind::KindInfo| json!({ "group": of.group, "version": of.version, "resource": of.plural });
    let options = match review.operation {
        Operation::Create => "CreateOptions",
        Operation::Update => "UpdateOptions",
        Operation::Delete => "DeleteOptions",
        Operation::Connect => "",
    };
    let mut request = json!({
        "uid": review.known.request,
        "kind": identity(info), "resource": resource(info), "requestKind": identity(own), "requestResource": resource(own),
        "name": target.name, "operation": review.operation.word(), "dryRun": review.dry_run,
        "userInfo": review.user.to_json(),
    });
    if !options.is_empty() {
        request["options"] = json!({ "kind": options, "apiVersion": "meta.k8s.io/v1" });
    }
    if !part.is_empty() {
        request["subResource"] = part.into();
        request["requestSubResource"] = part.into();
    }
    let namespace = if target.is_core("namespaces") { &target.name } else { &target.namespace };
    if !namespace.is_empty() {
        request["namespace"] = namespace.as_str().into();
    }
    request
}

/// The namespace of a request, as expressions see it.
fn namespace(review: &Review<'_>) -> Value {
    let key = Key::new(&Resource::from("namespaces"), "", &review.target.namespace);
    let found = review.known.view.get(&key).filter(|_| review.target.info().namespaced);
    found.and_then(|object| serde_json::from_slice(&object.json).ok()).unwrap_or_default()
}

/// What expressions are told of a request.
pub(in super::super) struct Told<'a> {
    pub object: Value,
    old: Value,
    request: Value,
    namespace: Value,
    asker: Asker<'a>,
    about: Check,
}

impl<'a> Told<'a> {
    /// In the version of a rule's kind.
    ///
    /// # Errors
    /// As [`objects`].
    pub fn of(review: &Review<'a>, kind: &dyn Strategy) -> Result<Self, Halt> {
        let [object, old] = objects(review, kind)?;
        let (request, namespace) = (attributes(review, kind), namespace(review));
        Ok(Self { object, old, request, namespace, asker: Asker::new(review), about: Asker::about(review) })
    }

    /// The variables that every rule has.
    pub fn inputs(&self) -> Inputs<'_> {
        Inputs::new()
            .with("object", &self.object)
            .with("oldObject", &self.old)
            .with("request", &self.request)
            .with("namespaceObject", &self.namespace)
            .with_authorizer(&self.asker, self.about.clone())
    }
}

/// All conditions hold. One that is false decides, whatever the others come to.
///
/// # Errors
/// As [`objects`]. The inner error: none is false, and one cannot be evaluated.
pub(in super::super) fn conditions_hold(
    conditions: &[(String, Expression)],
    review: &Review<'_>,
    kind: &Arc<dyn Strategy>,
    params: &Value,
) -> Result<Result<bool, Fault>, Halt> {
    if conditions.is_empty() {
        return Ok(Ok(true));
    }
    let told = Told::of(review, &**kind)?;
    let inputs = told.inputs().with("params", params);
    let (mut budget, mut fault) = (Budget::for_conditions(), None);
    for (_, condition) in conditions {
        match condition.evaluate(&inputs, &mut budget) {
            Ok(Value::Bool(true)) => {}
            Ok(_) => return Ok(Ok(false)),
            Err(error) => drop(fault.get_or_insert(error)),
        }
    }
    Ok(fault.map_or(Ok(true), Err))
}
