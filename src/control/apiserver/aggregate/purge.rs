//! Deletes a terminating namespace's objects on extension API servers.
//!
//! Mirrors Kubernetes' `pkg/controller/namespace/deletion/namespaced_resources_deleter.go`.

use super::{ApiService, RESOURCE};
use crate::auth::{MASTERS, UserInfo};
use crate::stream::NodeClients;
use crate::write::Api;
use bytes::Bytes;
use http::{Method, Request};
use http_body_util::{BodyExt as _, Full, Limited};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use raftsman_apimachinery::status::Status;
use raftsman_apimachinery::value::At;
use raftsman_state::{Key, Resource, View};
use serde_json::Value;
use std::time::Duration;
use tower::BoxError;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
const MAX_RESPONSE_BYTES: usize = 64 << 20;
const MAX_MESSAGE_CHARS: usize = 300;
/// These APIs store nothing, so an adapter that is down need not keep namespaces from being deleted.
const METRICS_GROUPS: [&str; 3] = ["metrics.k8s.io", "custom.metrics.k8s.io", "external.metrics.k8s.io"];

/// Why a request to an extension API server failed.
#[derive(Debug, thiserror::Error)]
enum CallError {
    #[error(transparent)]
    InvalidRequest(#[from] http::Error),
    #[error(transparent)]
    Unreachable(Status),
    #[error(transparent)]
    Body(BoxError),
    #[error("the request timed out")]
    TimedOut,
    #[error("{method} {path} returned {code}: {message}")]
    Unsuccessful { method: Method, path: String, code: u16, message: String },
    #[error("GET {path} returned no list; repair its server or delete the APIService")]
    NoList { path: String },
}

/// Why the objects of one resource are not all gone.
#[derive(Debug, thiserror::Error)]
enum ResourceError {
    #[error(transparent)]
    Call(#[from] CallError),
    #[error("objects remain, such as {example:?}")]
    ObjectsRemain { example: String },
}

/// Why a server may still hold objects in the namespace.
#[derive(Debug, thiserror::Error)]
enum PurgeError {
    #[error("discovery failed ({0}); repair its server or delete the APIService")]
    Discovery(#[source] CallError),
    #[error("discovery failed (no APIResourceList); repair its server or delete the APIService")]
    NoResourceList,
    /// By the name of the resource.
    #[error("{}", describe_failures(.0))]
    Resources(Vec<(String, ResourceError)>),
}

fn describe_failures(failures: &[(String, ResourceError)]) -> String {
    let described: Vec<String> = failures.iter().map(|(resource, error)| format!("{resource}: {error}")).collect();
    described.join(", ")
}

/// Deletes what extension API servers hold in the namespace, provided that it has this uid and is terminating.
///
/// # Errors
/// Objects remain, or a server could not be queried. The message names each such APIService.
pub async fn purge_namespace(api: &Api, nodes: &NodeClients, namespace: &str, uid: &str) -> Result<(), Status> {
    // These deletions are not fenced by the leader's term: a deposed leader must not empty a new namespace of this name.
    let view = api.store().read().await.map_err(|error| crate::write::store_error(&error))?;
    let current = view.get(&Key::new(&Resource::from("namespaces"), "", namespace));
    if !current.is_some_and(|current| current.meta.deleting && *current.meta.uid == *uid) {
        return Err(Status::not_found("", "namespaces", namespace));
    }

    let purges = services(&view, namespace).into_iter().map(|service| async move {
        let root = format!("/apis/{}/{}", service.group, service.version);
        let failure = purge(&Remote { api, nodes, service: &service }, &root, namespace).await.err()?;
        Some(format!("APIService {}: {failure}", service.name))
    });

    let failures: Vec<String> = futures::future::join_all(purges).await.into_iter().flatten().collect();
    if failures.is_empty() { Ok(()) } else { Err(Status::new(424, "FailedDependency", failures.join("; "))) }
}

/// The servers to ask. One that runs in the namespace itself has lost its pods by now and would never respond.
fn services(view: &View, namespace: &str) -> Vec<ApiService> {
    let all = view.list(&Resource::from(RESOURCE), None);
    all.filter_map(|object| ApiService::of(object))
        .filter(|service| service.namespace != namespace && !METRICS_GROUPS.contains(&service.group.as_str()))
        .collect()
}

/// An extension API server.
trait Server {
    /// Sends a request without a body; returns the status code and the response.
    async fn request(&self, method: Method, path: &str) -> Result<(u16, Value), CallError>;
}

struct Remote<'a> {
    api: &'a Api,
    nodes: &'a NodeClients,
    service: &'a ApiService,
}

impl Server for Remote<'_> {
    async fn request(&self, method: Method, path: &str) -> Result<(u16, Value), CallError> {
        let user = UserInfo::new("system:serviceaccount:kube-system:namespace-controller", [MASTERS.to_owned()]);
        let request = Request::builder().method(method).uri(path).body(Full::new(Bytes::new()))?;

        let exchange = async {
            let response = self.service.send((self.api, self.nodes), &user, request).await;
            let (head, body) = response.map_err(CallError::Unreachable)?.into_parts();
            let body = Limited::new(body, MAX_RESPONSE_BYTES).collect().await.map_err(CallError::Body)?;
            Ok((head.status.as_u16(), serde_json::from_slice(&body.to_bytes()).unwrap_or_default()))
        };

        tokio::time::timeout(REQUEST_TIMEOUT, exchange).await.unwrap_or(Err(CallError::TimedOut))
    }
}

/// The response to a successful request; `None` if the server has no such path or does not support the method there.
async fn call(server: &impl Server, method: Method, path: &str) -> Result<Option<Value>, CallError> {
    match server.request(method.clone(), path).await? {
        (200..=299, body) => Ok(Some(body)),
        (404 | 405, _) => Ok(None),
        (code, body) => {
            let message: String = body.text("message").chars().take(MAX_MESSAGE_CHARS).collect();
            Err(CallError::Unsuccessful { method, path: path.to_owned(), code, message })
        }
    }
}

/// Empties the namespace in every deletable resource of the API version at `root`.
async fn purge(server: &impl Server, root: &str, namespace: &str) -> Result<(), PurgeError> {
    let discovery = call(server, Method::GET, root).await.map_err(PurgeError::Discovery)?;
    let discovery = discovery.filter(Value::is_object).ok_or(PurgeError::NoResourceList)?;

    let mut failures = Vec::new();
    for resource in discovery.list("resources") {
        let name = resource.text("name");
        if resource.flag("namespaced") && supports(resource, "delete") && !name.is_empty() && !name.contains('/') {
            let path = format!("{root}/namespaces/{namespace}/{}", segment(name));
            failures.extend(purge_resource(server, resource, &path).await.err().map(|error| (name.to_owned(), error)));
        }
    }

    if failures.is_empty() { Ok(()) } else { Err(PurgeError::Resources(failures)) }
}

async fn purge_resource(server: &impl Server, resource: &Value, path: &str) -> Result<(), ResourceError> {
    let deleted = supports(resource, "deletecollection") && delete(server, path).await?;
    if !supports(resource, "list") {
        return Ok(());
    }

    if !deleted {
        for name in names(server, path).await? {
            delete(server, &format!("{path}/{}", segment(&name))).await?;
        }
    }

    match names(server, path).await?.into_iter().next() {
        Some(example) => Err(ResourceError::ObjectsRemain { example }),
        None => Ok(()),
    }
}

async fn delete(server: &impl Server, path: &str) -> Result<bool, CallError> {
    Ok(call(server, Method::DELETE, &format!("{path}?propagationPolicy=Background")).await?.is_some())
}

/// The names on the first page of a list.
async fn names(server: &impl Server, path: &str) -> Result<Vec<String>, CallError> {
    let Some(list) = call(server, Method::GET, &format!("{path}?limit=500")).await? else { return Ok(Vec::new()) };
    if !list.is_object() {
        return Err(CallError::NoList { path: path.to_owned() });
    }

    Ok(list.list("items").iter().map(|item| item.text("metadata.name").to_owned()).collect())
}

fn supports(resource: &Value, verb: &str) -> bool {
    resource.list("verbs").iter().any(|listed| listed == verb)
}

fn segment(name: &str) -> String {
    utf8_percent_encode(name, NON_ALPHANUMERIC).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::write::{Caller, DeleteOptions, Target, WriteOptions};
    use parking_lot::Mutex;
    use serde_json::json;

    /// Holds objects by path. Those named `held` have a finalizer.
    struct FakeServer(Mutex<Vec<&'static str>>);

    impl Server for FakeServer {
        async fn request(&self, method: Method, path: &str) -> Result<(u16, Value), CallError> {
            let path = path.split('?').next().unwrap();
            let resource = |name: &str, namespaced: bool, verbs: &[&str]| json!({"name": name, "namespaced": namespaced, "verbs": verbs});
            if path == "/v1" {
                let resources = [
                    resource("bulk", true, &["list", "delete", "deletecollection"]),
                    resource("single", true, &["list", "delete"]),
                    resource("readonly", true, &["list"]),
                    resource("global", false, &["list", "delete", "deletecollection"]),
                ];
                return Ok((200, json!({ "resources": resources })));
            }

            let mut objects = self.0.lock();
            match method {
                Method::DELETE if path.ends_with("/single") => return Ok((500, Value::Null)),
                Method::DELETE => objects.retain(|object| !object.starts_with(path) || object.ends_with("/held")),
                _ => {}
            }

            let names = objects.iter().filter_map(|object| object.strip_prefix(path)?.strip_prefix('/'));
            Ok((200, json!({"items": names.map(|name| json!({"metadata": {"name": name}})).collect::<Vec<_>>()})))
        }
    }

    #[tokio::test]
    async fn purges_deletable_objects_and_reports_remaining() {
        let kept = ["/v1/namespaces/y/bulk/a", "/v1/namespaces/x/readonly/a", "/v1/global/a"];
        let deleted = ["/v1/namespaces/x/bulk/a", "/v1/namespaces/x/single/a", "/v1/namespaces/x/single/b"];
        let server = FakeServer(Mutex::new([kept, deleted].concat()));
        purge(&server, "/v1", "x").await.unwrap();
        assert_eq!(*server.0.lock(), kept);
        server.0.lock().push("/v1/namespaces/x/bulk/held");
        assert_eq!(purge(&server, "/v1", "x").await.unwrap_err().to_string(), "bulk: objects remain, such as \"held\"");
    }

    /// Answers every request with this code, and a body that is not JSON.
    struct ServerWithoutJson(u16);

    impl Server for ServerWithoutJson {
        async fn request(&self, _: Method, _: &str) -> Result<(u16, Value), CallError> {
            Ok((self.0, Value::Null))
        }
    }

    #[tokio::test]
    async fn a_response_that_is_no_list_is_not_an_empty_list() {
        let resource = json!({"verbs": ["list", "delete"]});

        let error = purge_resource(&ServerWithoutJson(200), &resource, "/things").await.unwrap_err();
        assert!(error.to_string().starts_with("GET /things returned no list"), "{error}");

        purge_resource(&ServerWithoutJson(404), &resource, "/things").await.unwrap();
    }

    #[tokio::test]
    async fn purges_only_terminating_namespace_and_names_unreachable_server() {
        let store = std::sync::Arc::new(raftsman_state::memory::MemoryStore::default());
        let api = Api::new(store, crate::ApiConfig::default());
        let nodes = NodeClients::plain();
        let caller = Caller::system("system:test", "test");
        let options = WriteOptions::default();

        let namespaces = Target::named("", "v1", "namespaces", "", "").unwrap();
        let namespace = api.create(&caller, &namespaces, json!({"metadata": {"name": "x"}}), &options).await.unwrap();

        let services = Target::named("apiregistration.k8s.io", "v1", "apiservices", "", "").unwrap();
        for (group, home) in [("down.example.com", "y"), ("inside.example.com", "x"), ("metrics.k8s.io", "y")] {
            let spec = json!({
                "group": group, "version": "v1", "groupPriorityMinimum": 100, "versionPriority": 100,
                "service": {"namespace": home, "name": "missing", "port": 443},
            });
            let service = json!({"metadata": {"name": format!("v1.{group}")}, "spec": spec});
            api.create(&caller, &services, service, &options).await.unwrap();
        }

        let uid = &*namespace.meta.uid;
        assert_eq!(purge_namespace(&api, &nodes, "x", uid).await.unwrap_err().code, 404);

        api.delete(&caller, &namespaces.with_name("x"), &DeleteOptions::default()).await.unwrap();
        assert_eq!(purge_namespace(&api, &nodes, "x", "another").await.unwrap_err().code, 404);
        let message = purge_namespace(&api, &nodes, "x", uid).await.unwrap_err().message;
        assert!(message.starts_with("APIService v1.down.example.com: discovery failed"), "{message}");
        assert!(!message.contains("inside") && !message.contains("metrics"), "{message}");
    }
}
