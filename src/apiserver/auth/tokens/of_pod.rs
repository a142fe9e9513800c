//! Tokens that nodes fetch for the volumes of their pods.

use crate::write::{Api, Caller, Target, WriteOptions, store_error};
use raftsman_api::kind::Subresource;
use raftsman_api::status::Status;
use raftsman_api::value::At;
use raftsman_state::{Key, Resource, View};
use serde_json::{Value, json};

/// What a `serviceAccountToken` source of a projected volume asks for.
#[derive(Debug, Clone, Copy)]
pub struct PodToken<'a> {
    /// The node that asks.
    pub node: &'a str,
    /// The pod's namespace.
    pub namespace: &'a str,
    /// The pod's name.
    pub name: &'a str,
    /// The pod's uid.
    pub uid: &'a str,
    /// For whom the token is; empty: for this API.
    pub audience: &'a str,
    /// How long it is good for.
    pub seconds: i64,
}

impl Api {
    /// A token of the pod's service account, which ends with the pod.
    ///
    /// # Errors
    /// 403 if the pod is not the node's or no volume of it asks for such a token; what a `TokenRequest` is refused for; 503
    /// while this master has no key.
    pub async fn pod_token(&self, asked: &PodToken<'_>) -> Result<String, Status> {
        let view = self.store.read().await.map_err(|error| store_error(&error))?;
        let (account, request) = token_request(&view, asked)?;
        drop(view);
        let target = Target::named("", "v1", "serviceaccounts", asked.namespace, &account)
            .ok_or_else(|| Status::internal("serviceaccounts are not served"))?;
        let caller = Caller::system(format!("system:node:{}", asked.node), "kubelet");
        let options = WriteOptions::default();
        let response = self.create_token(&caller, &target.part(Subresource::Token), request, &options).await?;
        Ok(response.text("status.token").to_owned())
    }
}

/// The pod's service account, and the `TokenRequest` to make of it.
pub(super) fn token_request(view: &View, asked: &PodToken<'_>) -> Result<(String, Value), Status> {
    let PodToken { node, namespace, name, uid, audience, seconds } = *asked;
    let found = view.get(&Key::new(&Resource::from("pods"), namespace, name));
    let pod = found.ok_or_else(|| Status::not_found("", "pods", name))?;
    let pod: Value = serde_json::from_slice(&pod.json).map_err(|error| Status::internal(error.to_string()))?;
    let refused = |why: &str| Err(Status::forbidden("", "pods", name, why));
    if pod.text("spec.nodeName") != node {
        return refused(&format!("the pod does not run on node {node}"));
    }
    let sources = pod.list("spec.volumes").iter().flat_map(|volume| volume.list("projected.sources"));
    let mut tokens = sources.map(|source| source.at("serviceAccountToken")).filter(|token| !token.is_null());
    if !tokens.any(|token| token.text("audience") == audience) {
        return refused(&format!("no volume of the pod asks for a token with the audience {audience:?}"));
    }
    let audiences: Vec<&str> = Some(audience).filter(|audience| !audience.is_empty()).into_iter().collect();
    let bound = json!({ "apiVersion": "v1", "kind": "Pod", "name": name, "uid": uid });
    let body = json!({ "spec": {
        "audiences": audiences, "expirationSeconds": seconds, "boundObjectRef": bound,
    } });
    Ok((pod.text("spec.serviceAccountName").to_owned(), body))
}
