//! The requests of the volume commands, as values.

use http::Method;
use raftsman_apimachinery::meta;
use raftsman_apimachinery::value::At;
use raftsman_client::connect::{ClientError, Cluster};
use serde_json::{Value, json};

pub(super) const JSON: &str = "application/json";
const MERGE_PATCH: &str = "application/merge-patch+json";

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    Claim,
    Pod,
    Volume,
    Node,
    Class,
    Policy,
    PolicyBinding,
}

impl Kind {
    pub fn group(self) -> &'static str {
        match self {
            Self::Claim | Self::Pod | Self::Volume | Self::Node => "",
            Self::Class => "storage.k8s.io",
            Self::Policy | Self::PolicyBinding => "admissionregistration.k8s.io",
        }
    }

    pub fn resource(self) -> &'static str {
        match self {
            Self::Claim => "persistentvolumeclaims",
            Self::Pod => "pods",
            Self::Volume => "persistentvolumes",
            Self::Node => "nodes",
            Self::Class => "storageclasses",
            Self::Policy => "validatingadmissionpolicies",
            Self::PolicyBinding => "validatingadmissionpolicybindings",
        }
    }

    pub fn is_namespaced(self) -> bool {
        matches!(self, Self::Claim | Self::Pod)
    }

    /// The path of the collection; with no namespace, that of all namespaces.
    pub fn path(self, namespace: Option<&str>) -> String {
        let prefix = if self.group().is_empty() { "/api".to_owned() } else { format!("/apis/{}", self.group()) };
        match namespace.filter(|_| self.is_namespaced()) {
            Some(namespace) => format!("{prefix}/v1/namespaces/{namespace}/{}", self.resource()),
            None => format!("{prefix}/v1/{}", self.resource()),
        }
    }
}

#[derive(Debug, Clone, PartialEq)]
pub(super) enum Write {
    Create { kind: Kind, object: Value },
    Patch { kind: Kind, name: String, patch: Value },
    Delete { kind: Kind, name: String, uid: String },
}

impl Write {
    /// A merge patch that fails if the object has changed since it was read.
    pub fn patch(kind: Kind, object: &Value, mut patch: Value) -> Self {
        patch["metadata"]["resourceVersion"] = object.text("metadata.resourceVersion").into();
        Self::Patch { kind, name: meta::name(object).to_owned(), patch }
    }

    /// A deletion that spares a later object of the same name.
    pub fn delete(kind: Kind, object: &Value) -> Self {
        Self::Delete { kind, name: meta::name(object).to_owned(), uid: meta::uid(object).to_owned() }
    }

    pub async fn send(&self, cluster: &Cluster) -> Result<Value, ClientError> {
        match self {
            Self::Create { kind, object } => {
                cluster.write(Method::POST, &collection(cluster, *kind), JSON, object).await
            }
            Self::Patch { kind, name, patch } => {
                cluster.write(Method::PATCH, &path(cluster, *kind, name), MERGE_PATCH, patch).await
            }
            Self::Delete { kind, name, uid } => {
                let options = json!({ "preconditions": { "uid": uid } });
                cluster.write(Method::DELETE, &path(cluster, *kind, name), JSON, &options).await
            }
        }
    }
}

pub(super) fn collection(cluster: &Cluster, kind: Kind) -> String {
    kind.path(Some(cluster.namespace()))
}

pub(super) fn path(cluster: &Cluster, kind: Kind, name: &str) -> String {
    format!("{}/{name}", collection(cluster, kind))
}

pub(super) async fn find(cluster: &Cluster, kind: Kind, name: &str) -> Result<Option<Value>, ClientError> {
    if name.is_empty() {
        return Ok(None);
    }

    match cluster.read(&path(cluster, kind, name)).await {
        Err(error) if error.code() == Some(404) => Ok(None),
        result => result.map(Some),
    }
}

pub(super) async fn list(cluster: &Cluster, path: &str) -> Result<Vec<Value>, ClientError> {
    Ok(cluster.read(path).await?.list("items").to_vec())
}

/// Checks an argument that becomes a part of a request's path.
pub(super) fn parse_name(text: &str) -> Result<String, String> {
    let is_allowed =
        |character: char| character.is_ascii_lowercase() || character.is_ascii_digit() || ".-".contains(character);
    let is_name = text.starts_with(|first: char| first.is_ascii_alphanumeric()) && text.chars().all(is_allowed);

    if is_name { Ok(text.to_owned()) } else { Err("expected a name of lower-case letters, digits, - and .".to_owned()) }
}
