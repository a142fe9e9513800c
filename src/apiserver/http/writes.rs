//! Writing verbs: bodies and queries into calls of the write path.

use super::answer::{self, Answer, with_warnings};
use super::discovery::deletes_collection;
use super::front::{Asked, Front};
use super::intake;
use super::params::{Params, propagation};
use super::render::{self, Form};
use super::resources::Verb;
use super::verbs::{form, form_of};
use crate::auth::Attributes;
use crate::read::Listing;
use crate::write::{
    Api, Binding, Caller, DeleteOptions, PatchKind, Preconditions, Selection, Target, WriteOptions, check_name,
    scale_of,
};
use raftsman_api::kind::Subresource;
use raftsman_api::status::{Cause, Status};
use raftsman_api::value::At;
use raftsman_state::Object;
use serde_json::{Value, json};
use std::sync::Arc;

/// The content types of server-side apply.
const APPLY: [&str; 2] = ["application/apply-patch+yaml", "application/apply-patch+cbor"];

pub(super) fn options(asked: &Asked) -> Result<WriteOptions, Status> {
    let manager = asked.params.text("fieldManager");
    let kind = match asked.method.as_str() {
        "PATCH" => "PatchOptions",
        "PUT" => "UpdateOptions",
        _ => "CreateOptions",
    };
    check_name(manager, kind)?;
    let invalid = |cause| invalid_options(kind, cause);
    let force = asked.params.flag("force")?.unwrap_or(false);
    if force && kind == "PatchOptions" && !APPLY.contains(&intake::content_type(&asked.headers).as_str()) {
        return Err(invalid(Cause::forbidden("force", "may not be specified for non-apply patch")));
    }
    Ok(WriteOptions {
        dry_run: asked.params.dry_run().map_err(invalid)?,
        validation: asked.params.validation().map_err(invalid)?,
        manager: (!manager.is_empty()).then(|| manager.to_owned()),
        force,
        ..WriteOptions::default()
    })
}

/// 422 for options of a request.
fn invalid_options(kind: &str, cause: Cause) -> Status {
    Status::invalid("meta.k8s.io", kind, "", vec![cause])
}

pub(super) fn caller(asked: &Asked) -> Caller {
    Caller::client(asked.user.clone(), asked.manager())
}

/// Carries out a write.
///
/// # Errors
/// What [`Api`] refuses, and 400, 405, 415 for bodies and queries.
pub(super) async fn write(
    front: &Arc<Front>,
    verb: Verb,
    target: &Target,
    asked: &Asked,
    body: &[u8],
) -> Result<Answer, Status> {
    // Before anything is written: who does not take the answer would not learn of it.
    let form = form_of(target, asked)?;
    match verb {
        Verb::Create => create(front, target, asked, body, form).await,
        Verb::Update | Verb::Patch => change(front, verb, target, asked, body, form).await,
        Verb::Delete => delete(front, target, asked, body, form).await,
        _ => delete_collection(front, target, asked, body, form).await,
    }
}

async fn create(front: &Arc<Front>, target: &Target, asked: &Asked, body: &[u8], form: Form) -> Result<Answer, Status> {
    match target.part {
        None => {}
        Some(Subresource::Binding) => {
            return bind(front, &target.namespace, &target.name, asked, body).await;
        }
        Some(Subresource::Eviction) => return super::eviction::evict(front, target, asked, body, form).await,
        Some(Subresource::Token) => return token(front, target, asked, body, form).await,
        Some(_) => return Err(not_allowed()),
    }
    if target.info().namespaced && target.namespace.is_empty() {
        return Err(not_allowed());
    }
    let mut options = options(asked)?;
    let json = intake::object(&asked.headers, body, &mut options)?;
    let object = front.api.create(&caller(asked), target, json, &options).await?;
    shown(front, 201, target, object, form, &options).await
}

async fn change(
    front: &Arc<Front>,
    verb: Verb,
    target: &Target,
    asked: &Asked,
    body: &[u8],
    form: Form,
) -> Result<Answer, Status> {
    let finalizes = target.part == Some(Subresource::Finalize) && verb == Verb::Update;
    let writable = matches!(
        target.part,
        None | Some(
            Subresource::Status
                | Subresource::Scale
                | Subresource::EphemeralContainers
                | Subresource::Resize
                | Subresource::Approval
        )
    );
    if !writable && !finalizes {
        return Err(not_allowed());
    }
    let mut options = options(asked)?;
    if target.part.is_none() && (verb != Verb::Update || target.kind.creates_on_update()) {
        let info = target.info();
        let create = Attributes {
            verb: "create".to_owned(),
            group: info.group.to_owned(),
            resource: info.plural.to_owned(),
            namespace: target.namespace.clone(),
            name: target.name.clone(),
            path: String::new(),
        };
        options.may_not_create = front.authorize(&asked.user, &create).err();
    }
    let content_type = intake::content_type(&asked.headers);
    let in_cbor = content_type.ends_with("+cbor");
    let object = if verb == Verb::Update {
        let json = intake::object(&asked.headers, body, &mut options)?;
        let (object, created) = front.api.replace(&caller(asked), target, json, &options).await?;
        return shown(front, if created { 201 } else { 200 }, target, object, form, &options).await;
    } else if APPLY.contains(&content_type.as_str()) {
        let json = if in_cbor { intake::cbor(body)? } else { intake::yaml(body, &mut options)? };
        let (object, created) = front.api.apply(&caller(asked), target, &json, &options).await?;
        return shown(front, if created { 201 } else { 200 }, target, object, form, &options).await;
    } else {
        let kind = PatchKind::from_content_type(&content_type)?;
        let json = if in_cbor { intake::cbor(body)? } else { intake::json(body, &mut options)? };
        front.api.patch(&caller(asked), target, kind, &json, &options).await?
    };
    shown(front, 200, target, object, form, &options).await
}

async fn shown(
    front: &Front,
    code: u16,
    target: &Target,
    object: Arc<Object>,
    form: Form,
    options: &WriteOptions,
) -> Result<Answer, Status> {
    let found = front.api.in_version(target, vec![object]).await?;
    let object = found.first().ok_or_else(|| Status::internal("the object was lost in its conversion"))?;
    let answer = if target.part == Some(Subresource::Scale) {
        let scale = scale_of(&*target.kind, &crate::write::shown(target, object)?);
        answer::text(code, form.format, form.pretty, scale.to_string().into())
    } else {
        render::object(code, &*target.kind, object, form, &Api::moment().now)
    };
    Ok(with_warnings(answer, options.warnings.take()))
}

/// A deletion's options, from the body and the query.
fn delete_options(asked: &Asked, body: &[u8]) -> Result<DeleteOptions, Status> {
    let json = if body.iter().all(u8::is_ascii_whitespace) {
        Value::Null
    } else {
        intake::object(&asked.headers, body, &mut WriteOptions::default())?
    };
    options_of(&asked.params, &json)
}

/// A deletion's options as a `DeleteOptions` and a query say them; the query wins where both speak.
pub(super) fn options_of(params: &Params, json: &Value) -> Result<DeleteOptions, Status> {
    if !json.is_object() && !json.is_null() {
        return Err(Status::bad_request("the body must be DeleteOptions as a JSON object"));
    }
    if !matches!(json.text("kind"), "" | "DeleteOptions") {
        return Err(Status::bad_request(format!("the body must be DeleteOptions, not a {}", json.text("kind"))));
    }
    let at = |field: &str| json.at(field);
    for (field, fits, expected) in [
        ("gracePeriodSeconds", at("gracePeriodSeconds").is_i64(), "an integer"),
        ("preconditions", at("preconditions").is_object(), "an object"),
        ("preconditions.uid", at("preconditions.uid").is_string(), "a string"),
        ("preconditions.resourceVersion", at("preconditions.resourceVersion").is_string(), "a string"),
        ("orphanDependents", at("orphanDependents").is_boolean(), "a boolean"),
        ("propagationPolicy", at("propagationPolicy").is_string(), "a string"),
        ("dryRun", at("dryRun").is_array(), "a list"),
    ] {
        if !fits && !at(field).is_null() {
            return Err(Status::bad_request(format!("DeleteOptions: {field} must be {expected}, not {}", at(field))));
        }
    }
    let grace = params.number("gracePeriodSeconds")?.or(json.int("gracePeriodSeconds"));
    let given = |field: &str| Some(json.text(field)).filter(|text| !text.is_empty()).map(str::to_owned);
    let invalid = |cause| invalid_options("DeleteOptions", cause);
    let asked_for = propagation(params.text("propagationPolicy"), params.flag("orphanDependents")?);
    let policy = match asked_for.map_err(invalid)? {
        Some(policy) => Some(policy),
        None => propagation(json.text("propagationPolicy"), json.at("orphanDependents").as_bool()).map_err(invalid)?,
    };
    // A misspelled dry run must not delete.
    if let Some(other) = json.list("dryRun").iter().find(|value| value.as_str() != Some("All")) {
        return Err(invalid(Cause::unsupported("dryRun", other.clone(), &["All"])));
    }
    let dry = !json.list("dryRun").is_empty();
    Ok(DeleteOptions {
        dry_run: params.dry_run().map_err(invalid)? || dry,
        grace,
        propagation: policy,
        preconditions: Preconditions {
            uid: given("preconditions.uid"),
            resource_version: given("preconditions.resourceVersion"),
        },
    })
}

async fn delete(front: &Arc<Front>, target: &Target, asked: &Asked, body: &[u8], form: Form) -> Result<Answer, Status> {
    let options = delete_options(asked, body)?;
    let warnings = deletion_warnings(target, &options);
    let deleted = front.api.delete(&caller(asked), target, &options).await?;
    if !deleted.gone || target.kind.returns_deleted() {
        let answer = shown(front, 200, target, deleted.object, form, &WriteOptions::default()).await?;
        return Ok(with_warnings(answer, warnings));
    }
    let info = target.info();
    let mut details = json!({ "name": target.name, "kind": info.plural, "uid": &*deleted.object.meta.uid });
    if !info.group.is_empty() {
        details["group"] = info.group.into();
    }
    Ok(with_warnings(success(200, form, Some(details)), warnings))
}

/// Upstream's, of Jobs that leave their pods behind.
fn deletion_warnings(target: &Target, options: &DeleteOptions) -> Vec<String> {
    let warns = target.kind.info().qualified() == "jobs.batch" && options.propagation.is_none();
    let text = "child pods are preserved by default when jobs are deleted; set propagationPolicy=Background to remove them or set propagationPolicy=Orphan to suppress this warning";
    warns.then(|| text.to_owned()).into_iter().collect()
}

pub(super) fn success(code: u16, form: Form, details: Option<Value>) -> Answer {
    let mut status = json!({ "kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Success" });
    match details {
        Some(details) => status["details"] = details,
        None => status["code"] = code.into(),
    }
    answer::text(code, form.format, false, status.to_string().into())
}

async fn delete_collection(
    front: &Arc<Front>,
    target: &Target,
    asked: &Asked,
    body: &[u8],
    form: Form,
) -> Result<Answer, Status> {
    let options = delete_options(asked, body)?;
    let selection = Selection {
        labels: asked.params.text("labelSelector").to_owned(),
        fields: asked.params.text("fieldSelector").to_owned(),
    };
    if target.info().namespaced && target.namespace.is_empty() || !deletes_collection(target.info()) {
        return Err(not_allowed());
    }
    let items = front.api.delete_collection(&caller(asked), target, &selection, &options).await?;
    let items = front.api.in_version(target, items).await?;
    let revision = front.api.store.view().revision();
    let listing = Listing { items, revision, token: None, remaining: None };
    let answer = render::list(target, listing, form, Api::moment().now).await;
    Ok(with_warnings(answer, deletion_warnings(target, &options)))
}

/// Binds a pod; the name may stand in the body only.
///
/// # Errors
/// What [`Api::bind`] refuses, and 400, 422 for the body.
pub(super) async fn bind(
    front: &Arc<Front>,
    namespace: &str,
    name: &str,
    asked: &Asked,
    body: &[u8],
) -> Result<Answer, Status> {
    let form = form(asked)?;
    let mut options = options(asked)?;
    let json = intake::object(&asked.headers, body, &mut options)?;
    let given = json.text("metadata.name");
    let name = if name.is_empty() { given } else { name };
    if name.is_empty() || !given.is_empty() && given != name {
        return Err(Status::bad_request("the name in the binding must be the pod's"));
    }
    front.api.bind(&caller(asked), namespace, name, &Binding::from_json(&json)?, &options).await?;
    Ok(success(201, form, None))
}

/// Gives a service account a token.
async fn token(front: &Arc<Front>, target: &Target, asked: &Asked, body: &[u8], form: Form) -> Result<Answer, Status> {
    let mut options = options(asked)?;
    let json = intake::object(&asked.headers, body, &mut options)?;
    let response = front.api.create_token(&caller(asked), target, json, &options).await?;
    Ok(with_warnings(answer::text(201, form.format, form.pretty, response.to_string().into()), options.warnings.take()))
}

fn not_allowed() -> Status {
    Status::new(405, "MethodNotAllowed", "the server does not allow this method on the requested resource")
}
