//! The attributes of a request that audit policies and events refer to (upstream's `RequestInfo`).
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apiserver/pkg/endpoints/request/requestinfo.go`.

use crate::auth::{Attributes, UserInfo, canonical_path};
use crate::http::{Params, Path, parse, searched_resource};
use http::header::USER_AGENT;
use http::request::Parts;
use http::{HeaderMap, Method};
use raftsman_apimachinery::selector::selected_name;
use raftsman_logs::search::api::SEARCH_PATH;
use serde::Serialize;
use std::net::{IpAddr, SocketAddr};

/// Longer `User-Agent` values are truncated.
const MAX_USER_AGENT_LEN: usize = 1024;

/// The object that a request is about (`audit.k8s.io/v1 ObjectReference`).
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct ObjectRef {
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(super) resource: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(super) namespace: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(super) name: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(super) uid: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(super) api_group: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(super) api_version: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(super) resource_version: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(super) subresource: String,
}

#[derive(Debug, Clone, Default)]
pub(super) struct RequestInfo {
    /// `get`, `list`, `deletecollection`, …; for non-resource requests, the lowercase HTTP method.
    pub(super) verb: String,
    pub(super) path: String,
    /// `None` if authentication failed.
    pub(super) user: Option<UserInfo>,
    /// `None` for non-resource requests.
    pub(super) object: Option<ObjectRef>,
}

impl RequestInfo {
    /// Derives the attributes from a request head, as upstream does.
    pub(super) fn from_head(head: &Parts, user: Option<UserInfo>) -> Self {
        let path = head.uri.path();
        // Rules match the path that is routed, however the client spells it.
        let mut info =
            Self { verb: head.method.as_str().to_lowercase(), path: canonical_path(path), user, object: None };

        let resource = match parse(path) {
            Path::Resource(resource) => resource,
            Path::Operation(path) => {
                if let Some(right) = searched_resource(&path, head.uri.query().unwrap_or("")) {
                    info.describe_as(right);
                }
                return info;
            }
            _ => return info,
        };

        let params = Params::parse(head.uri.query().unwrap_or(""));
        let is_watch = resource.watch || params.flag("watch").is_ok_and(|watch| watch == Some(true));
        let named = !resource.name.is_empty();
        let verb = match head.method {
            Method::POST => "create",
            Method::PUT => "update",
            Method::PATCH => "patch",
            Method::DELETE if named => "delete",
            Method::DELETE => "deletecollection",
            Method::GET | Method::HEAD if is_watch && resource.subresource.is_empty() => "watch",
            Method::GET | Method::HEAD if named => "get",
            Method::GET | Method::HEAD => "list",
            _ => "",
        };
        verb.clone_into(&mut info.verb);

        // A Namespace counts as being in its own namespace.
        let namespace = if resource.group.is_empty() && resource.plural == "namespaces" {
            resource.name.clone()
        } else {
            resource.namespace
        };

        // Authorization treats a list that selects one name as a request for that object, so rules with `resourceNames`
        // must too.
        let selects = !named && matches!(verb, "list" | "watch");
        let selected = selects.then(|| selected_name(params.text("fieldSelector"))).flatten();
        info.object = Some(ObjectRef {
            resource: resource.plural,
            namespace,
            name: selected.unwrap_or(resource.name),
            api_group: resource.group,
            api_version: resource.version,
            subresource: resource.subresource,
            ..ObjectRef::default()
        });
        info
    }

    /// A log search counts as a request for the live source, so that it does not evade the rules for that.
    fn describe_as(&mut self, right: Attributes) {
        let Attributes { verb, resource, namespace, name, .. } = right;
        let (resource, subresource) = resource.split_once('/').unwrap_or((&resource, ""));
        let [resource, subresource, api_version] = [resource, subresource, "v1"].map(str::to_owned);
        self.object = Some(ObjectRef { resource, subresource, api_version, namespace, name, ..ObjectRef::default() });
        self.verb = verb;
    }

    /// Whether the response is an open-ended stream.
    pub(super) fn is_long_running(&self) -> bool {
        let subresource = self.object.as_ref().map_or("", |object| object.subresource.as_str());
        self.verb == "watch"
            || self.path == SEARCH_PATH
            || matches!(subresource, "attach" | "exec" | "proxy" | "log" | "portforward")
    }
}

pub(super) fn user_agent(headers: &HeaderMap) -> String {
    let agent = headers.get(USER_AGENT).and_then(|agent| agent.to_str().ok()).unwrap_or_default();
    match agent.get(..MAX_USER_AGENT_LEN) {
        Some(start) if agent.len() > MAX_USER_AGENT_LEN => format!("{start}...TRUNCATED"),
        _ => agent.to_owned(),
    }
}

/// The source addresses of a request. The client can forge all but the last.
pub(super) fn source_ips(headers: &HeaderMap, peer: Option<SocketAddr>) -> Vec<IpAddr> {
    let text = |name: &str| headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let mut all: Vec<IpAddr> = text("x-forwarded-for").split(',').filter_map(|ip| ip.trim().parse().ok()).collect();
    all.extend(text("x-real-ip").trim().parse::<IpAddr>().ok().filter(|ip| !all.contains(ip)));
    let peer = peer.map(|peer| peer.ip().to_canonical());
    all.extend(peer.filter(|ip| all.last() != Some(ip)));
    all
}

#[cfg(test)]
mod tests {
    use super::*;
    use http::Request;

    fn request_info(method: &str, uri: &str) -> RequestInfo {
        RequestInfo::from_head(&Request::builder().method(method).uri(uri).body(()).unwrap().into_parts().0, None)
    }

    #[test]
    fn request_info_matches_upstream() {
        for (method, uri, verb, object) in [
            ("GET", "/api/v1/pods", "list", "pods//"),
            ("GET", "/api/v1/pods?watch=true", "watch", "pods//"),
            ("GET", "/api/v1/watch/namespaces/a/pods", "watch", "pods/a/"),
            ("HEAD", "/api/v1/namespaces/a/pods/p", "get", "pods/a/p"),
            ("POST", "/api/v1/namespaces/a/pods/p/exec?command=x", "create", "pods/a/p"),
            ("PUT", "/apis/apps/v1/namespaces/a/deployments/d/scale", "update", "deployments/a/d"),
            ("DELETE", "/api/v1/namespaces/a/pods", "deletecollection", "pods/a/"),
            ("GET", "/api/v1/namespaces/a", "get", "namespaces/a/a"),
            ("GET", "/raftsman/v1/%6cogs?namespace=a&pod=p", "get", "pods/a/p"),
            ("GET", "/raftsman/v1/logs/histogram?source=events", "list", "events//"),
        ] {
            let info = request_info(method, uri);
            let reference = info.object.unwrap();
            assert_eq!(
                (info.verb.as_str(), format!("{}/{}/{}", reference.resource, reference.namespace, reference.name)),
                (verb, object.to_owned())
            );
        }

        let path = request_info("GET", "/version?x");
        assert_eq!((path.verb.as_str(), path.path.as_str(), path.object), ("get", "/version", None));

        assert!(
            request_info("GET", "/api/v1/pods?watch=1").is_long_running()
                && request_info("GET", "/api/v1/namespaces/a/pods/p/log").is_long_running()
        );
        assert!(!request_info("GET", "/api/v1/namespaces/a/pods/p").is_long_running());
    }

    #[test]
    fn another_spelling_of_a_request_does_not_evade_rules() {
        for uri in ["/raftsman/v1/%62ackup", "/raftsman/v1/backup/"] {
            assert_eq!(request_info("GET", uri).path, "/raftsman/v1/backup");
        }
        assert_eq!(request_info("GET", "/").path, "/");
        assert_eq!(
            request_info("GET", "/api/v1/secrets?fieldSelector=metadata.name%3Dkey").object.unwrap().name,
            "key"
        );
    }

    #[test]
    fn last_source_ip_is_the_peer_address() {
        let mut headers = HeaderMap::new();
        let peer = Some("[::ffff:10.0.0.9]:5".parse().unwrap());
        let ips = |headers: &HeaderMap| source_ips(headers, peer).iter().map(ToString::to_string).collect::<Vec<_>>();
        assert_eq!(ips(&headers), ["10.0.0.9"]);
        headers.insert("x-forwarded-for", "1.1.1.1, nonsense, 10.0.0.9".parse().unwrap());
        headers.insert("x-real-ip", "1.1.1.1".parse().unwrap());
        assert_eq!(ips(&headers), ["1.1.1.1", "10.0.0.9"]);
        headers.insert("x-real-ip", "2.2.2.2".parse().unwrap());
        assert_eq!(ips(&headers), ["1.1.1.1", "10.0.0.9", "2.2.2.2", "10.0.0.9"]);
    }
}
