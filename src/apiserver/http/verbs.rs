//! Reading verbs.

use super::answer::{self, Answer};
use super::front::{Asked, Front};
use super::negotiate::{Encoding, format, without_protobuf};
use super::render::{self, Form};
use super::table::Include;
use super::watch;
use crate::fairness::Seat;
use crate::read::{self, Filter, ListQuery, wait_for};
use crate::stream::EventSocket;
use crate::usage;
use crate::write::{Api, Target, scale_of, shown, store_error};
use hyper::upgrade::OnUpgrade;
use raftsman_api::kind::{Schema, Subresource};
use raftsman_api::status::{Cause, Status};
use std::sync::Arc;

/// The form that a request asks for.
///
/// # Errors
/// 406.
pub(super) fn form(asked: &Asked) -> Result<Form, Status> {
    let pretty = asked.params.flag("pretty")?.unwrap_or(false);
    let include = Include::parse(asked.params.text("includeObject"));
    Ok(Form { format: format(&asked.headers)?, include, pretty })
}

/// The same for objects of a kind: custom ones have no protobuf.
///
/// # Errors
/// 406.
pub(super) fn form_of(target: &Target, asked: &Asked) -> Result<Form, Status> {
    let mut form = form(asked)?;
    if form.format.encoding == Encoding::Protobuf && matches!(target.kind.schema(), Schema::Custom(_)) {
        form.format = without_protobuf(&asked.headers)?;
    }
    Ok(form)
}

/// One object or a part of it.
///
/// # Errors
/// 404, 406, and what the store refuses.
pub(super) async fn get(front: &Arc<Front>, target: &Target, asked: &Asked) -> Result<Answer, Status> {
    let form = form_of(target, asked)?;
    let store = &front.api.store;
    let view = match asked.params.text("resourceVersion") {
        "" => store.read().await.map_err(|error| store_error(&error))?,
        "0" => store.recent().await.map_err(|error| store_error(&error))?,
        text => {
            let revision = text
                .parse()
                .map_err(|_| Status::bad_request(format!("invalid resource version {text:?}: it must be a number")))?;
            wait_for(&**store, revision).await?
        }
    };
    let info = target.info();
    let found = view.get(&target.key()).ok_or_else(|| Status::not_found(info.group, info.plural, &target.name))?;
    let found = front.api.in_version(target, vec![found.clone()]).await?;
    let object = found.first().ok_or_else(|| Status::internal("the object was lost in its conversion"))?;
    match target.part {
        None
        | Some(Subresource::Status | Subresource::EphemeralContainers | Subresource::Resize | Subresource::Approval) => {
            Ok(render::object(200, &*target.kind, object, form, &Api::moment().now))
        }
        Some(Subresource::Scale) => Ok(answer::text(
            200,
            form.format,
            form.pretty,
            scale_of(&*target.kind, &shown(target, object)?).to_string().into(),
        )),
        Some(_) => {
            Err(Status::new(405, "MethodNotAllowed", "the server does not allow this method on the requested resource"))
        }
    }
}

/// The selection of a list, watch or deletion of a collection.
///
/// # Errors
/// 400.
fn filter(target: &Target, asked: &Asked) -> Result<Filter, Status> {
    let mut fields = asked.params.text("fieldSelector").to_owned();
    if !target.name.is_empty() {
        let name = format!("metadata.name={}", target.name);
        fields = if fields.is_empty() { name } else { format!("{fields},{name}") };
    }
    Filter::parse(&*target.kind, asked.params.text("labelSelector"), &fields)
}

/// A page of a collection.
///
/// # Errors
/// 400, 406, 410, 422, 504, and what the store refuses.
pub(super) async fn list(front: &Arc<Front>, target: &Target, asked: &Asked) -> Result<Answer, Status> {
    let form = form_of(target, asked)?;
    let filter = filter(target, asked)?;
    if asked.params.has("sendInitialEvents") {
        let cause = Cause::forbidden("sendInitialEvents", "sendInitialEvents is forbidden for list");
        return Err(Status::invalid("meta.k8s.io", "ListOptions", "", vec![cause]));
    }
    let limit = asked.params.number("limit")?.unwrap_or(0);
    let query = ListQuery {
        limit: usize::try_from(limit).unwrap_or(0),
        token: asked.params.text("continue").to_owned(),
        resource_version: asked.params.text("resourceVersion").to_owned(),
        matching: asked.params.text("resourceVersionMatch").to_owned(),
        now: Api::moment().now,
    };
    match read::list(&*front.api.store, target, &filter, &query).await {
        Ok(mut listing) => {
            listing.items = front.api.selected(target, &filter, listing.items).await?;
            Ok(render::list(target, listing, form, Api::moment().now).await)
        }
        Err(refused) => Ok(answer::refusal_with(&refused.status, &refused.metadata)),
    }
}

/// What nodes or pods use, all that are selected or one; that one with `past=true` also over the last hour.
///
/// # Errors
/// 400, 404, 406, and what the store refuses.
pub(super) async fn usage(front: &Arc<Front>, of: &Target, asked: &Asked) -> Result<Answer, Status> {
    let form = form(asked)?;
    let past = asked.params.flag("past")? == Some(true);
    let metrics = usage::usage(front, of, &filter(of, asked)?, past).await?;
    Ok(answer::text(200, form.format, form.pretty, metrics.to_string().into()))
}

/// A watch of a collection or of one object. It has its seat until it has begun.
///
/// # Errors
/// 400, 406, 422, 504, and what the store refuses.
pub(super) async fn watch(
    front: &Arc<Front>,
    target: &Target,
    asked: &Asked,
    seat: Option<Seat>,
    upgrade: Option<OnUpgrade>,
) -> Result<Answer, Status> {
    let mut form = form_of(target, asked)?;
    if form.format.encoding == Encoding::Yaml {
        // Events in text are lines of JSON.
        form.format.encoding = Encoding::Json;
    }
    let filter = filter(target, asked)?;
    let mut collection = target.clone();
    collection.name.clear();
    let socket = EventSocket::asked_for(&asked.headers, upgrade)?;
    watch::watch(front, &collection, &asked.params, filter, form, seat, socket).await
}
