//! Blocking API requests as the administrator or as a tenant's user.

use super::TIMEOUT;
use crate::cluster::Cluster;
use crate::lab::{ApiResult, MasterClients};
use anyhow::{Context, Result, bail, ensure};
use http::Method;
use serde_json::{Value, json};
use std::fmt;
use std::sync::Arc;
use tokio::runtime::Runtime;

/// The index of the cluster's only master.
const MASTER: usize = 0;

/// A user and the namespace that it works in. Each request has its own connection, so the master must keep accepting
/// new ones.
#[derive(Clone)]
pub struct User {
    pub namespace: &'static str,
    /// `None` for the administrator.
    impersonated: Option<&'static str>,
    cluster: Cluster,
    runtime: Arc<Runtime>,
}

pub struct Response {
    pub code: u16,
    pub body: Value,
}

/// The outcome of a request for a watch or a followed log.
pub enum Stream {
    /// The response stays open and unread until this is dropped.
    Open(Box<dyn Send>),
    Refused(Response),
}

impl User {
    pub fn administrator(c: &Cluster, namespace: &'static str) -> Result<Self> {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;

        Ok(Self { namespace, impersonated: None, cluster: c.clone(), runtime: Arc::new(runtime) })
    }

    /// The user who has the namespace's name.
    pub fn tenant(&self, namespace: &'static str) -> Self {
        Self { namespace, impersonated: Some(namespace), ..self.clone() }
    }

    /// The same user in another namespace.
    pub fn within(&self, namespace: &'static str) -> Self {
        Self { namespace, ..self.clone() }
    }

    /// The path of a resource such as `pods` or `deployments.apps`.
    pub fn collection(&self, resource: &str) -> String {
        let namespace = self.namespace;

        match resource.split_once('.') {
            None => format!("/api/v1/namespaces/{namespace}/{resource}"),
            Some((plural, "autoscaling")) => format!("/apis/autoscaling/v2/namespaces/{namespace}/{plural}"),
            Some((plural, group)) => format!("/apis/{group}/v1/namespaces/{namespace}/{plural}"),
        }
    }

    pub fn object_path(&self, resource: &str, name: &str) -> String {
        format!("{}/{name}", self.collection(resource))
    }

    fn connect(&self) -> Result<MasterClients> {
        let clients = self.runtime.block_on(MasterClients::open_as(&self.cluster, self.impersonated))?;

        Ok(clients.with_timeout(TIMEOUT))
    }

    pub fn send(&self, method: Method, path: &str, body: Option<&Value>) -> Result<Response> {
        match self.runtime.block_on(self.connect()?.request(MASTER, method.clone(), path, body)) {
            ApiResult::Response(code, body) => Ok(Response { code, body }),
            other => bail!("{method} {path}: {}", other.describe()),
        }
    }

    pub fn open_stream(&self, path: &str) -> Result<Stream> {
        match self.runtime.block_on(self.connect()?.watch(MASTER, path)) {
            Ok(lines) => Ok(Stream::Open(Box::new(lines))),
            Err((0, reason)) => bail!("GET {path}: {reason}"),
            Err((code, message)) => Ok(Stream::Refused(Response { code, body: message.into() })),
        }
    }

    pub fn read(&self, path: &str) -> Result<Value> {
        self.send(Method::GET, path, None)?.ok().with_context(|| format!("GET {path}"))
    }

    pub fn get(&self, resource: &str, name: &str) -> Result<Value> {
        self.read(&self.object_path(resource, name))
    }

    pub fn post(&self, path: &str, name: &str, mut object: Value) -> Result<Response> {
        object["metadata"]["name"] = json!(name);

        self.send(Method::POST, path, Some(&object))
    }

    pub fn try_create(&self, resource: &str, name: &str, object: Value) -> Result<Response> {
        self.post(&self.collection(resource), name, object)
    }

    pub fn create(&self, resource: &str, name: &str, object: Value) -> Result<Value> {
        self.try_create(resource, name, object)?.ok().with_context(|| format!("create {resource}/{name}"))
    }

    pub fn patch(&self, resource: &str, name: &str, patch: &Value) -> Result<()> {
        let response = self.send(Method::PATCH, &self.object_path(resource, name), Some(patch))?;

        response.ok().with_context(|| format!("patch {resource}/{name}")).map(drop)
    }

    pub fn delete(&self, resource: &str, name: &str) -> Result<()> {
        let response = self.send(Method::DELETE, &self.object_path(resource, name), None)?;

        response.ok().with_context(|| format!("delete {resource}/{name}")).map(drop)
    }

    pub fn wait_for_text(&self, path: &str, text: &str) -> Result<()> {
        let check = || {
            let response = self.send(Method::GET, path, None)?;
            ensure!(response.code == 200 && response.contains(text), "{response}");
            Ok(true)
        };

        self.cluster.wait(&format!("{path} contains {text}"), TIMEOUT, check).map(drop)
    }

    /// Waits until an Event about the object `name` contains `text`.
    pub fn wait_for_event(&self, name: &str, text: &str) -> Result<()> {
        self.wait_for_text(&format!("{}?fieldSelector=involvedObject.name%3D{name}", self.collection("events")), text)
    }

    /// Creates a pod, and waits until it is ready.
    pub fn start_pod(&self, name: &str, pod: Value) -> Result<()> {
        self.create("pods", name, pod)?;

        self.kubectl(&format!("wait --for=condition=Ready pod/{name} --timeout={}s", TIMEOUT.as_secs())).map(drop)
    }

    pub fn kubectl(&self, line: &str) -> Result<String> {
        let user = self.impersonated.map(|user| format!("--as {user}")).unwrap_or_default();

        self.cluster.k(&format!("--namespace {} {user} {line}", self.namespace))
    }
}

impl Response {
    /// The body of a successful response.
    pub fn ok(self) -> Result<Value> {
        ensure!((200..300).contains(&self.code), "{self}");

        Ok(self.body)
    }

    pub fn contains(&self, text: &str) -> bool {
        self.body.to_string().contains(text)
    }

    pub fn expect_refusal(&self, code: u16, text: &str) -> Result<()> {
        ensure!(self.code == code && self.contains(text), "expected {code} with {text:?}, got {self}");

        Ok(())
    }
}

impl fmt::Display for Response {
    /// Truncates the body, which may have megabytes.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {:.2000}", self.code, self.body.to_string())
    }
}

/// The string at a JSON pointer. A missing one is an error.
pub fn text_at<'a>(object: &'a Value, pointer: &str) -> Result<&'a str> {
    object.pointer(pointer).and_then(Value::as_str).with_context(|| format!("the object has no {pointer}"))
}

/// The list at a JSON pointer. A missing one is an error.
pub fn list_at<'a>(object: &'a Value, pointer: &str) -> Result<&'a [Value]> {
    let list = object.pointer(pointer).and_then(Value::as_array);

    list.map(Vec::as_slice).with_context(|| format!("the object has no {pointer}"))
}
