//! Resolves a pod or Service reference to a port of a pod or an external endpoint.

use crate::stream::{NodeAddress, node_address};
use raftsman_apimachinery::status::Status;
use raftsman_apimachinery::value::At;
use raftsman_proto::v1::PodRef;
use raftsman_state::{Key, Resource, View};
use rand::seq::IndexedRandom as _;
use serde_json::Value;
use std::net::{IpAddr, SocketAddr};

/// A pod or Service, as proxy paths and webhooks refer to it.
pub(crate) struct TargetRef<'a> {
    /// `pods` or `services`.
    pub plural: &'a str,
    pub namespace: &'a str,
    /// `[SCHEME:]NAME[:PORT]`.
    pub name: &'a str,
}

impl<'a> TargetRef<'a> {
    fn parse(&self) -> Result<SchemeNamePort<'a>, Status> {
        let singular = if self.plural == "pods" { "pod" } else { "service" };

        SchemeNamePort::parse(self.name)
            .ok_or_else(|| Status::bad_request(format!("invalid {singular} request {:?}", self.name)))
    }

    /// The name without scheme and port.
    ///
    /// # Errors
    /// 400 if it is malformed.
    pub(crate) fn object_name(&self) -> Result<&'a str, Status> {
        Ok(self.parse()?.name)
    }
}

/// How a target is reached.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Route {
    /// A port of a pod, through the agent on its node.
    Pod { pod: PodRef, port: u16, node: NodeAddress },
    /// Directly: a server outside the cluster that is an endpoint of a Service.
    External(SocketAddr),
}

/// A resolved port of a pod or endpoint.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct DialTarget {
    pub route: Route,
    /// The address and port, for the `Host` header.
    pub host: String,
    /// Whether the target expects TLS.
    pub https: bool,
    /// A port that listens only on the pod's loopback address must not be reached. Only `pods/portforward` clears it.
    pub pod_ip_only: bool,
}

/// `[SCHEME:]NAME[:PORT]`.
#[derive(Debug, PartialEq)]
struct SchemeNamePort<'a> {
    https: bool,
    name: &'a str,
    port: &'a str,
}

impl<'a> SchemeNamePort<'a> {
    fn parse(text: &'a str) -> Option<Self> {
        let parts: Vec<&str> = text.split(':').collect();
        let (scheme, name, port) = match parts.as_slice() {
            [name] => ("", *name, ""),
            [name, port] => ("", *name, *port),
            [scheme, name, port] => (*scheme, *name, *port),
            _ => return None,
        };
        (matches!(scheme, "" | "http" | "https") && !name.is_empty()).then_some(Self {
            https: scheme == "https",
            name,
            port,
        })
    }
}

impl DialTarget {
    /// Resolves a reference.
    ///
    /// # Errors
    ///
    /// 400 for an invalid name or port, 404 for a missing object, 503 for a Service without endpoints.
    pub(crate) fn resolve(view: &View, node_port: u16, reference: &TargetRef<'_>) -> Result<Self, Status> {
        Self::resolve_filtered(view, node_port, reference, |_| true)
    }

    /// Like [`DialTarget::resolve`], for users' proxy requests: only pods in the Service's own namespace qualify. Any
    /// other address would let an author of EndpointSlices connect to anything that a master can reach.
    ///
    /// # Errors
    ///
    /// As [`DialTarget::resolve`].
    pub(crate) fn resolve_pod(view: &View, node_port: u16, reference: &TargetRef<'_>) -> Result<Self, Status> {
        Self::resolve_filtered(view, node_port, reference, |endpoint| matches!(endpoint, Endpoint::Pod(_)))
    }

    fn resolve_filtered(
        view: &View,
        node_port: u16,
        target: &TargetRef<'_>,
        usable: EndpointFilter,
    ) -> Result<Self, Status> {
        let name = target.parse()?;
        let object = get_object(view, target.plural, target.namespace, name.name)?;

        let (pod, port) = match target.plural {
            "pods" => (object, None),
            _ => match pick_endpoint(view, target.namespace, &object, name.port, usable)? {
                (Endpoint::Pod(pod), port) => (get_object(view, "pods", target.namespace, &pod)?, Some(port)),
                (Endpoint::External(ip), port) => {
                    let address = SocketAddr::new(ip, port);
                    let route = Route::External(address);
                    let host = address.to_string();
                    return Ok(Self { route, host, https: name.https, pod_ip_only: true });
                }
            },
        };
        let port = match port {
            Some(port) => port,
            None => pod_port(&pod, &name)?,
        };

        let node = pod.text("spec.nodeName");
        let ip = pod.text("status.podIP");
        if node.is_empty() || ip.is_empty() {
            let name = pod.text("metadata.name");
            return Err(Status::unavailable(format!("pod {name} has no address yet")));
        }

        let uid = pod.text("metadata.uid").to_owned();
        let reference =
            PodRef { namespace: target.namespace.to_owned(), name: pod.text("metadata.name").to_owned(), uid };
        let host = ip.parse().map_or_else(|_| format!("{ip}:{port}"), |ip| SocketAddr::new(ip, port).to_string());
        let route = Route::Pod { pod: reference, port, node: node_address(view, node, node_port)? };
        Ok(Self { route, host, https: name.https, pod_ip_only: true })
    }

    /// Describes the target for error messages.
    pub(crate) fn describe(&self) -> String {
        match &self.route {
            Route::Pod { pod, .. } => format!("pod {}/{} at {}", pod.namespace, pod.name, self.host),
            Route::External(address) => address.to_string(),
        }
    }
}

fn get_object(view: &View, plural: &str, namespace: &str, name: &str) -> Result<Value, Status> {
    let object = view.get(&Key::new(&Resource::from(plural), namespace, name));
    let object = object.ok_or_else(|| Status::not_found("", plural, name))?;
    serde_json::from_slice(&object.json()).map_err(|error| Status::internal(error.to_string()))
}

/// Returns the requested port, else the first container port, else the scheme's default.
fn pod_port(pod: &Value, name: &SchemeNamePort<'_>) -> Result<u16, Status> {
    let number = |port: i64| u16::try_from(port).ok().filter(|port| *port != 0);
    if !name.port.is_empty() {
        let port = name.port.parse().ok().and_then(number);
        return port.ok_or_else(|| Status::bad_request(format!("{:?} is not a valid pod port number", name.port)));
    }
    let declared = pod.list("spec.containers").iter().flat_map(|container| container.list("ports"));
    let first = declared.filter_map(|port| port.int("containerPort").and_then(number)).next();
    Ok(first.unwrap_or(if name.https { 443 } else { 80 }))
}

type EndpointFilter = fn(&Endpoint) -> bool;

/// A backend of a Service.
#[derive(Debug, Clone, PartialEq)]
enum Endpoint {
    /// A pod, by its name.
    Pod(String),
    /// An address that is not a pod.
    External(IpAddr),
}

impl Endpoint {
    /// Returns `None` for addresses that a master must not be directed to: loopback, unspecified, link-local, broadcast
    /// and multicast.
    fn from_json(endpoint: &Value) -> Option<Self> {
        if endpoint.text("targetRef.kind") == "Pod" {
            return Some(Self::Pod(endpoint.text("targetRef.name").to_owned()));
        }
        let ip: IpAddr = endpoint.list("addresses").first()?.as_str()?.parse().ok()?;
        let ip = ip.to_canonical();
        let is_local = match ip {
            IpAddr::V4(ip) => ip.is_link_local() || ip.is_broadcast(),
            IpAddr::V6(ip) => ip.is_unicast_link_local(),
        };
        (!is_local && !ip.is_loopback() && !ip.is_unspecified() && !ip.is_multicast()).then_some(Self::External(ip))
    }
}

/// Picks a random ready endpoint, and its port, for a Service port given by name or number.
fn pick_endpoint(
    view: &View,
    namespace: &str,
    service: &Value,
    port: &str,
    usable: EndpointFilter,
) -> Result<(Endpoint, u16), Status> {
    let name = service.text("metadata.name");
    let port_name = match port.parse::<i64>() {
        Ok(number) => {
            let matching = service.list("spec.ports").iter().find(|candidate| candidate.int("port") == Some(number));
            matching
                .map(|candidate| candidate.text("name"))
                .ok_or_else(|| Status::unavailable(format!("no service port {number} found for service {name:?}")))?
        }
        Err(_) => port,
    };

    let slices = view.list(&Resource::from("discovery.k8s.io/endpointslices"), Some(namespace));
    let slices = slices.filter(|slice| slice.meta.label("kubernetes.io/service-name") == Some(name));

    let mut ready_endpoints = Vec::new();
    for slice in slices.filter_map(|object| serde_json::from_slice::<Value>(&object.json()).ok()) {
        let number = slice.list("ports").iter().find(|candidate| candidate.text("name") == port_name);
        let number = number.and_then(|candidate| u16::try_from(candidate.int("port")?).ok());
        let Some(number) = number else { continue };

        for endpoint in slice.list("endpoints") {
            let ready =
                endpoint.get("conditions").and_then(|conditions| conditions.get("ready")?.as_bool()).unwrap_or(true);
            ready_endpoints.extend(
                Endpoint::from_json(endpoint)
                    .filter(|endpoint| ready && usable(endpoint))
                    .map(|endpoint| (endpoint, number)),
            );
        }
    }

    let no_endpoints = || Status::unavailable(format!("no endpoints available for service {name:?}"));
    ready_endpoints.choose(&mut rand::rng()).cloned().ok_or_else(no_endpoints)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn parses_scheme_name_and_port() {
        let parsed = |text| SchemeNamePort::parse(text).map(|name| (name.https, name.name, name.port));
        assert_eq!(parsed("web"), Some((false, "web", "")));
        assert_eq!(parsed("web:80"), Some((false, "web", "80")));
        assert_eq!(parsed("https:web:"), Some((true, "web", "")));
        assert_eq!(parsed("http:web:admin"), Some((false, "web", "admin")));
        for wrong in ["", ":80", "ftp:web:80", "a:b:c:d"] {
            assert_eq!(parsed(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn external_endpoints_exclude_local_addresses() {
        let read = |ip: &str| Endpoint::from_json(&json!({ "addresses": [ip] }));
        assert_eq!(read("10.1.2.3"), Some(Endpoint::External([10, 1, 2, 3].into())));
        for rejected in ["127.0.0.1", "169.254.1.1", "0.0.0.0", "::1", "fe80::1", "::ffff:127.0.0.1", "224.0.0.1", "x"]
        {
            assert_eq!(read(rejected), None, "{rejected}");
        }
        let pod = json!({ "addresses": ["10.1.2.3"], "targetRef": { "kind": "Pod", "name": "p" } });
        assert_eq!(Endpoint::from_json(&pod), Some(Endpoint::Pod("p".to_owned())));
    }

    #[test]
    fn pod_port_defaults_to_the_first_container_port() {
        let pod = json!({"spec": {"containers": [{}, {"ports": [{"containerPort": 8080}, {"containerPort": 9}]}]}});
        let port = |pod: &Value, name: &str| {
            pod_port(pod, &SchemeNamePort::parse(name).unwrap()).map_err(|status| status.code)
        };
        assert_eq!((port(&pod, "p"), port(&pod, "p:1080")), (Ok(8080), Ok(1080)));
        assert_eq!((port(&json!({}), "p"), port(&json!({}), "https:p:")), (Ok(80), Ok(443)));
        assert_eq!((port(&pod, "p:0"), port(&pod, "p:web"), port(&pod, "p:70000")), (Err(400), Err(400), Err(400)));
    }
}
