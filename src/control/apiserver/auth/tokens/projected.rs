//! Tokens that nodes fetch for the volumes of their pods.

use super::request::pod_spec;
use crate::write::{Caller, Target, store_error};
use raftsman_apimachinery::status::Status;
use raftsman_apimachinery::value::At;
use raftsman_resources::kind::Subresource;
use raftsman_state::store::Store;
use raftsman_state::{Key, Resource, View};
use serde_json::{Value, json};

/// The token request for a `serviceAccountToken` source of a projected volume.
#[derive(Debug, Clone, Copy)]
pub struct PodTokenParams<'a> {
    /// The requesting node.
    pub node: &'a str,
    /// The pod's namespace.
    pub namespace: &'a str,
    pub name: &'a str,
    pub uid: &'a str,
    /// Empty means this API server.
    pub audience: &'a str,
    pub expiration_seconds: i64,
}

/// The `TokenRequest` that a master creates on behalf of a node.
pub(crate) struct ProjectedRequest {
    /// The node.
    pub caller: Caller,
    /// The `token` subresource of the pod's service account.
    pub target: Target,
    pub body: Value,
}

impl ProjectedRequest {
    /// # Errors
    /// 403 if the pod is not on the node or none of its volumes requests such a token; 404; store errors.
    pub(crate) async fn new(store: &dyn Store, params: &PodTokenParams<'_>) -> Result<Self, Status> {
        // A bound pod's node, account and volumes never change, so any view with this pod will do. When the token is
        // issued, a linearizable one shows whether the pod still exists.
        let mut view = store.view();
        let key = Key::new(&Resource::from("pods"), params.namespace, params.name);
        let has_pod = view.get(&key).is_some_and(|pod| *pod.meta.uid == *params.uid);

        let mut request = token_request(&view, params);
        if !has_pod || request.is_err() {
            view = store.read().await.map_err(|error| store_error(&error))?;
            request = token_request(&view, params);
        }
        let (account, body) = request?;

        let account = Target::named("", "v1", "serviceaccounts", params.namespace, &account)
            .ok_or_else(|| Status::internal("serviceaccounts are not served"))?;
        let caller = Caller::system(format!("system:node:{}", params.node), "kubelet");

        Ok(Self { caller, target: account.with_subresource(Subresource::Token), body })
    }
}

/// The pod's service account and the `TokenRequest` to create for it.
pub(super) fn token_request(view: &View, params: &PodTokenParams<'_>) -> Result<(String, Value), Status> {
    let PodTokenParams { node, namespace, name, uid, audience, expiration_seconds } = *params;
    let stored_pod = view.get(&Key::new(&Resource::from("pods"), namespace, name));
    let pod = stored_pod.ok_or_else(|| Status::not_found("", "pods", name))?;
    let spec = pod_spec(pod).map_err(|error| Status::internal(error.to_string()))?;

    let forbidden = |reason: &str| Err(Status::forbidden("", "pods", name, reason));
    if spec.text("nodeName") != node {
        return forbidden(&format!("the pod does not run on node {node}"));
    }

    let sources = spec.list("volumes").iter().flat_map(|volume| volume.list("projected.sources"));
    let mut tokens = sources.map(|source| source.at("serviceAccountToken")).filter(|token| !token.is_null());
    if !tokens.any(|token| token.text("audience") == audience) {
        return forbidden(&format!("no volume of the pod asks for a token with the audience {audience:?}"));
    }

    let audiences: Vec<&str> = Some(audience).filter(|audience| !audience.is_empty()).into_iter().collect();
    // Without a UID, the token could be bound to a later pod of this name on another node.
    let uid = if uid.is_empty() { &*pod.meta.uid } else { uid };
    let bound = json!({ "apiVersion": "v1", "kind": "Pod", "name": name, "uid": uid });
    let body = json!({ "spec": {
        "audiences": audiences, "expirationSeconds": expiration_seconds, "boundObjectRef": bound,
    } });

    Ok((spec.text("serviceAccountName").to_owned(), body))
}
