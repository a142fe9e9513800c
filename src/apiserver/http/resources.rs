//! Requests for objects: which verb, on what, allowed or not, and how many at once.

use super::answer::{self, Answer};
use super::front::{Asked, Front};
use super::intake::{self, Bounds};
use super::negotiate::Shape;
use super::path::{Empty, ResourcePath};
use super::{Params, components, negotiate, table, verbs, writes};
use crate::auth::{Attributes, Judge, UserInfo, review};
use crate::fairness::{About, Question, Seat, Work};
use crate::reach::Named;
use crate::stream::{Proxied, proxy};
use crate::write::{Target, WriteOptions, store_error};
use crate::{stream, usage};
use bytes::Bytes;
use http::{Method, Request};
use hyper::body::Body as HttpBody;
use raftsman_api::kind::Subresource;
use raftsman_api::selector::selected_name;
use raftsman_api::status::Status;
use raftsman_api::{reviews, time};
use raftsman_state::{Resource, View};
use std::error::Error;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Instant, SystemTime};
use tokio::time::timeout;

/// What is done.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verb {
    Get,
    List,
    Watch,
    Create,
    Update,
    Patch,
    Delete,
    DeleteCollection,
    Connect,
}

impl Verb {
    fn word(self) -> &'static str {
        match self {
            Self::Get => "get",
            Self::List => "list",
            Self::Watch => "watch",
            Self::Create | Self::Connect => "create",
            Self::Update => "update",
            Self::Patch => "patch",
            Self::Delete => "delete",
            Self::DeleteCollection => "deletecollection",
        }
    }
}

fn not_allowed() -> Status {
    Status::new(405, "MethodNotAllowed", "the server does not allow this method on the requested resource")
}

fn verb(method: &Method, path: &ResourcePath, params: &Params) -> Result<Verb, Status> {
    let named = !path.name.is_empty();
    if matches!(path.part.as_str(), "exec" | "attach" | "portforward") {
        return if matches!(*method, Method::GET | Method::POST) { Ok(Verb::Connect) } else { Err(not_allowed()) };
    }
    if path.part == "proxy" {
        // What is asked of the pod is asked of its proxy.
        return Ok(match *method {
            Method::GET | Method::HEAD | Method::OPTIONS => Verb::Get,
            Method::PUT => Verb::Update,
            Method::PATCH => Verb::Patch,
            Method::DELETE => Verb::Delete,
            _ => Verb::Create,
        });
    }
    let watches = path.watch || params.flag("watch")? == Some(true) && path.part.is_empty();
    let verb = match *method {
        Method::GET | Method::HEAD if watches => Verb::Watch,
        Method::GET | Method::HEAD if named => Verb::Get,
        Method::GET | Method::HEAD => Verb::List,
        Method::POST if !named || !path.part.is_empty() => Verb::Create,
        Method::PUT if named => Verb::Update,
        Method::PATCH if named => Verb::Patch,
        Method::DELETE if named && path.part.is_empty() => Verb::Delete,
        Method::DELETE if !named => Verb::DeleteCollection,
        _ => return Err(not_allowed()),
    };
    match (path.empty, verb) {
        // Who deletes one object and has lost its name does not mean all of them.
        (Empty::Name, Verb::DeleteCollection) => Err(Status {
            message: format!(
                "the name of the object to delete is empty; to delete all {} leave out the slash at the end of the path",
                path.plural
            ),
            ..not_allowed()
        }),
        (Empty::Namespace, verb) if !matches!(verb, Verb::List | Verb::Watch) => {
            Err(Status::bad_request("Namespace parameter required."))
        }
        _ => Ok(verb),
    }
}

/// Answers a request for objects.
pub(super) async fn handle<B>(
    front: &Arc<Front>,
    path: ResourcePath,
    params: Params,
    user: UserInfo,
    request: Request<B>,
) -> Answer
where
    B: HttpBody<Data = Bytes> + Send + 'static,
    B::Error: Into<Box<dyn Error + Send + Sync>>,
{
    let begun = Instant::now();
    let verb = match verb(request.method(), &path, &params) {
        Ok(verb) => verb,
        Err(status) => return answer::refusal(&status),
    };
    let view = front.api.store.view();
    let kinds = front.api.kinds(&view);
    let known = kinds.all().iter().map(|kind| kind.info().plural).find(|plural| *plural == path.plural);
    let served = kinds.by_resource(&path.group, &path.version, &path.plural);
    let deprecation = served.and_then(|kind| kind.deprecation()).map(str::to_owned);
    // These last for as long as their clients want, and are for few.
    let streams = verb == Verb::Connect || matches!(path.part.as_str(), "log" | "proxy");
    let long = streams || verb == Verb::Watch;
    let patience = match if long { Ok(None) } else { params.timeout() } {
        Ok(patience) => patience,
        Err(status) => return answer::refusal(&status),
    };
    let _counted = (!long).then(|| front.metrics.answering());
    let asked = (!streams).then(|| {
        let (group, plural, part) = (&path.group, &path.plural, &path.part);
        let about = About::Objects { group, plural, part, namespace: namespace(&path) };
        let question = Question { user: &user, verb: verb.word(), about };
        let class = front.fairness.class(&view, &question);
        let standing = class.ask(&question, || work(front, &view, verb, &path, &params));
        (class, standing)
    });
    // What is held while the state is written must be copied.
    drop(view);
    let answer = match asked {
        None => dispatch(front, verb, path, params, user, request, None).await.unwrap_or_else(refused),
        Some((class, standing)) => {
            let answering = pin!(async {
                let seat = standing.seat().await?;
                dispatch(front, verb, path, params, user, request, Some(seat)).await
            });
            let answer = match patience {
                Some(patience) => timeout(patience, answering).await.unwrap_or_else(|_| Err(too_late())),
                None => answering.await,
            };
            class.mark(answer.unwrap_or_else(refused))
        }
    };
    front.metrics.answered(
        verb.word(),
        known.unwrap_or("other"),
        answer.status().as_u16(),
        (!long).then(|| begun.elapsed()),
    );
    answer::with_warnings(answer, Vec::from_iter(deprecation))
}

fn too_late() -> Status {
    Status::new(504, "Timeout", "Timeout: request did not complete within the allotted timeout")
}

fn refused(status: Status) -> Answer {
    answer::refusal(&status)
}

/// Of which namespace a request is: who may read all of one may read the namespace itself.
fn namespace(path: &ResourcePath) -> &str {
    let itself = path.group.is_empty() && path.plural == "namespaces";
    if itself { &path.name } else { &path.namespace }
}

/// How much work a request is.
fn work(front: &Front, view: &View, verb: Verb, path: &ResourcePath, params: &Params) -> Work {
    let resource = || Resource::new(&path.group, &path.plural);
    match verb {
        Verb::List | Verb::Watch => {
            let one = !path.name.is_empty()
                || params.text("fieldSelector").split(',').any(|field| field.starts_with("metadata.name="));
            let begins_with_all = verb == Verb::List
                || matches!(params.text("resourceVersion"), "" | "0")
                || params.has("sendInitialEvents") && params.text("sendInitialEvents") != "false";
            if one || !begins_with_all {
                return Work::ONE;
            }
            Work::list(view.table(&resource()), params.number("limit").ok().flatten())
        }
        Verb::Create | Verb::Update | Verb::Patch | Verb::Delete if path.part != "token" => {
            Work::write(front.feeds.watches(&resource()))
        }
        _ => Work::ONE,
    }
}

async fn dispatch<B>(
    front: &Arc<Front>,
    verb: Verb,
    path: ResourcePath,
    params: Params,
    user: UserInfo,
    request: Request<B>,
    seat: Option<Seat>,
) -> Result<Answer, Status>
where
    B: HttpBody<Data = Bytes> + Send + 'static,
    B::Error: Into<Box<dyn Error + Send + Sync>>,
{
    let named_part = if path.part.is_empty() { path.plural.clone() } else { format!("{}/{}", path.plural, path.part) };
    // Who selects one object by its name reads no other.
    let name = match verb {
        Verb::List | Verb::Watch if path.name.is_empty() => selected_name(params.text("fieldSelector")),
        _ => None,
    };
    let attributes = Attributes {
        verb: verb.word().to_owned(),
        group: path.group.clone(),
        resource: named_part,
        namespace: namespace(&path).to_owned(),
        name: name.unwrap_or_else(|| path.name.clone()),
        path: String::new(),
    };
    front.api.access.authorize_selection(&front.api.store.view(), &user, &attributes, params.text("fieldSelector"))?;
    let (mut parts, body) = request.into_parts();
    let upgrade = parts.extensions.remove::<hyper::upgrade::OnUpgrade>();
    let uri = parts.uri;
    let asked = Asked { method: parts.method, headers: parts.headers, params, user };
    if path.group == usage::GROUP {
        return measured(front, verb, path, &asked).await;
    }
    if path.group.is_empty() && path.plural == components::PLURAL {
        return match verb {
            _ if !path.namespace.is_empty() || !path.part.is_empty() => Err(missing()),
            Verb::Get | Verb::List => components::components(front, &path.name, &asked),
            _ => Err(not_allowed()),
        };
    }
    if let Some(service) = front.aggregated.find(&front.api.store.view(), &path.group, &path.version) {
        return service.pass(front, &asked.user, (&asked.method, &uri, &asked.headers), body, upgrade).await;
    }
    if path.part == "proxy" && path.group.is_empty() && path.version == "v1" && path.plural == "nodes" {
        let named = Named { plural: "nodes", namespace: "", name: &path.name };
        stream::admit_proxy(front, &Proxied { named, rest: &path.rest }, &asked).await?;
        // Of a kubelet's pages, what Prometheus asks for.
        return match (verb, path.rest.as_str()) {
            (Verb::Get, "/metrics") => {
                let text = usage::figures(front, &path.name).await?;
                Ok(answer::bytes(200, "text/plain; version=0.0.4; charset=utf-8", text))
            }
            (Verb::Get, "/pods" | "/pods/") => {
                Ok(answer::bytes(200, "application/json", usage::node_pods(front, &path.name).await?))
            }
            _ => Err(Status {
                message: "of a kubelet's pages, nodes have /metrics and /pods; metrics.k8s.io says what pods use"
                    .to_owned(),
                ..missing()
            }),
        };
    }
    if path.part == "proxy" && path.group.is_empty() && path.version == "v1" && !path.namespace.is_empty() {
        let served = matches!(path.plural.as_str(), "pods" | "services");
        let named = Named { plural: &path.plural, namespace: &path.namespace, name: &path.name };
        let what = Proxied { named, rest: &path.rest };
        return if served { proxy(front, &what, &asked, &uri, body, upgrade).await } else { Err(missing()) };
    }
    if verb == Verb::Create && path.name.is_empty() {
        if let Some(answer) = special(front, &path, &asked, body).await? {
            return Ok(answer);
        }
        // The body was taken only for what was special.
        return Err(missing());
    }
    let target = target(front, &path).await?;
    match verb {
        Verb::Get if target.part == Some(Subresource::Log) => stream::logs(front, &target, &asked, upgrade).await,
        Verb::Connect => stream::connect(front, &target, &asked, upgrade).await,
        Verb::Get => verbs::get(front, &target, &asked).await,
        Verb::List => {
            let mut answer = verbs::list(front, &target, &asked).await?;
            if let Some(sending) = seat.and_then(Seat::for_sending) {
                answer.body_mut().on_piece(move || sending.piece());
            }
            Ok(answer)
        }
        Verb::Watch => verbs::watch(front, &target, &asked, seat, upgrade).await,
        Verb::Create | Verb::Update | Verb::Patch | Verb::Delete | Verb::DeleteCollection => {
            writes::write(front, verb, &target, &asked, &intake::read(body, Bounds::USER).await?).await
        }
    }
}

/// What nodes and pods use. They have their names and labels in the core group.
async fn measured(front: &Arc<Front>, verb: Verb, path: ResourcePath, asked: &Asked) -> Result<Answer, Status> {
    let served = path.version == usage::VERSION && path.part.is_empty();
    let of = target(front, &ResourcePath { group: String::new(), version: "v1".to_owned(), ..path }).await?;
    match verb {
        _ if !served || !of.is_core("nodes") && !of.is_core("pods") => Err(missing()),
        Verb::Get | Verb::List => verbs::usage(front, &of, asked).await,
        _ => Err(not_allowed()),
    }
}

pub(super) fn missing() -> Status {
    Status::new(404, "NotFound", "the server could not find the requested resource")
}

/// Creations in a collection: objects, reviews that are answered and not stored, and bindings.
async fn special<B>(front: &Arc<Front>, path: &ResourcePath, asked: &Asked, body: B) -> Result<Option<Answer>, Status>
where
    B: HttpBody<Data = Bytes> + Send + 'static,
    B::Error: Into<Box<dyn Error + Send + Sync>>,
{
    if reviews::GROUPS.contains(&path.group.as_str()) && path.version == "v1" {
        let bounds = if path.plural.starts_with("selfsubject") { Bounds::SELF_REVIEW } else { Bounds::USER };
        let body = intake::read(body, bounds).await?;
        let json = intake::object(&asked.headers, &body, &mut WriteOptions::default())?;
        let now = time::from_system(SystemTime::now()).as_second();
        let judge = Judge { access: &front.api.access, view: &front.api.store.view(), now };
        return match review(&judge, &path.group, &path.plural, &path.namespace, &asked.user, &json) {
            Some(answer) => {
                let format = negotiate::without_tables(&asked.headers)?;
                let answer = match format.shape {
                    Shape::Metadata => table::metadata(&answer?, format),
                    _ => answer?,
                };
                Ok(Some(answer::text(201, format, false, answer.to_string().into())))
            }
            None => Ok(None),
        };
    }
    if path.group.is_empty() && path.plural == "bindings" && !path.namespace.is_empty() {
        let body = intake::read(body, Bounds::USER).await?;
        return writes::bind(front, &path.namespace, "", asked, &body).await.map(Some);
    }
    let target = target(front, path).await?;
    let body = intake::read(body, Bounds::USER).await?;
    writes::write(front, Verb::Create, &target, asked, &body).await.map(Some)
}

/// What a path names.
async fn target(front: &Front, path: &ResourcePath) -> Result<Target, Status> {
    let of = |view: &View| front.api.kinds(view).by_resource(&path.group, &path.version, &path.plural).cloned();
    let kind = match of(&front.api.store.view()) {
        Some(kind) => kind,
        // Its definition may be so new that this master has not seen it yet.
        None => of(&front.api.store.read().await.map_err(|error| store_error(&error))?).ok_or_else(missing)?,
    };
    let info = kind.info();
    let within = !path.namespace.is_empty() || path.empty == Empty::Namespace;
    if !info.namespaced && within || !path.rest.is_empty() {
        return Err(missing());
    }
    if info.namespaced && path.namespace.is_empty() && !path.name.is_empty() {
        return Err(missing());
    }
    let part = match path.part.as_str() {
        "" => None,
        part => Some(info.subresources.iter().copied().find(|one| one.path() == part).ok_or_else(missing)?),
    };
    Ok(Target { part, ..Target::new(kind, path.namespace.as_str(), path.name.as_str()) })
}
