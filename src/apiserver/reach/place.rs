//! Which port of which pod a name means.

use crate::stream::node_address;
use raftsman_api::status::Status;
use raftsman_api::value::At;
use raftsman_proto::v1::PodRef;
use raftsman_state::{Key, Resource, View};
use rand::seq::IndexedRandom as _;
use serde_json::Value;
use std::net::{IpAddr, SocketAddr};

/// A pod or a service, as paths and webhooks name it.
pub(crate) struct Named<'a> {
    /// `pods` or `services`.
    pub plural: &'a str,
    /// The namespace.
    pub namespace: &'a str,
    /// `[SCHEME:]NAME[:PORT]`.
    pub name: &'a str,
}

impl<'a> Named<'a> {
    fn parse(&self) -> Result<Name<'a>, Status> {
        Name::parse(self.name)
            .ok_or_else(|| Status::bad_request(format!("invalid {} request {:?}", singular(self.plural), self.name)))
    }

    /// The name without scheme and port.
    ///
    /// # Errors
    /// 400 if it is malformed.
    pub(crate) fn object_name(&self) -> Result<&'a str, Status> {
        Ok(self.parse()?.name)
    }
}

/// Where a connection ends.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum End {
    /// At a port of a pod, to which the own service of its node leads.
    Pod { pod: PodRef, port: u16, node: SocketAddr },
    /// At a server outside the cluster that somebody has made an endpoint of a Service.
    Outside(SocketAddr),
}

/// A port of a pod or of an endpoint.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Place {
    /// Where that is.
    pub end: End,
    /// Its address and port, for the header `Host`.
    pub host: String,
    /// It speaks TLS.
    pub https: bool,
    /// A port that listens only on the pod's loopback address must not be reached. Only `pods/portforward` clears it.
    pub pod_ip_only: bool,
}

/// `[SCHEME:]NAME[:PORT]`.
#[derive(Debug, PartialEq)]
struct Name<'a> {
    https: bool,
    name: &'a str,
    port: &'a str,
}

impl<'a> Name<'a> {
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

impl Place {
    /// Finds it.
    ///
    /// # Errors
    /// 400 for the name or the port, 404 for the object, 503 for a service without endpoints.
    pub(crate) fn find(view: &View, node_port: u16, what: &Named<'_>) -> Result<Self, Status> {
        Self::find_among(view, node_port, what, |_| true)
    }

    /// As [`Place::find`], for users' proxy requests: only pods of the Service's own namespace count. Any other address
    /// would let whoever writes EndpointSlices connect from a master to anything that it can reach.
    ///
    /// # Errors
    /// As [`Place::find`].
    pub(crate) fn find_pod(view: &View, node_port: u16, what: &Named<'_>) -> Result<Self, Status> {
        Self::find_among(view, node_port, what, |endpoint| matches!(endpoint, Endpoint::Pod(_)))
    }

    fn find_among(view: &View, node_port: u16, what: &Named<'_>, usable: EndpointFilter) -> Result<Self, Status> {
        let name = what.parse()?;
        let object = read(view, what.plural, what.namespace, name.name)?;
        let (pod, port) = match what.plural {
            "pods" => (object, None),
            _ => match endpoint(view, what.namespace, &object, name.port, usable)? {
                (Endpoint::Pod(pod), port) => (read(view, "pods", what.namespace, &pod)?, Some(port)),
                (Endpoint::Outside(ip), port) => {
                    let address = SocketAddr::new(ip, port);
                    let (end, host) = (End::Outside(address), address.to_string());
                    return Ok(Self { end, host, https: name.https, pod_ip_only: true });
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
            PodRef { namespace: what.namespace.to_owned(), name: pod.text("metadata.name").to_owned(), uid };
        let host = ip.parse().map_or_else(|_| format!("{ip}:{port}"), |ip| SocketAddr::new(ip, port).to_string());
        let end = End::Pod { pod: reference, port, node: node_address(view, node, node_port)? };
        Ok(Self { end, host, https: name.https, pod_ip_only: true })
    }

    /// For errors.
    pub(crate) fn shown(&self) -> String {
        match &self.end {
            End::Pod { pod, .. } => format!("pod {}/{} at {}", pod.namespace, pod.name, self.host),
            End::Outside(address) => address.to_string(),
        }
    }
}

fn singular(plural: &str) -> &str {
    plural.strip_suffix('s').unwrap_or(plural)
}

fn read(view: &View, plural: &str, namespace: &str, name: &str) -> Result<Value, Status> {
    let object = view.get(&Key::new(&Resource::from(plural), namespace, name));
    let object = object.ok_or_else(|| Status::not_found("", plural, name))?;
    serde_json::from_slice(&object.json).map_err(|error| Status::internal(error.to_string()))
}

/// The port that is named, else the first that a container declares, else the scheme's.
fn pod_port(pod: &Value, name: &Name<'_>) -> Result<u16, Status> {
    let number = |port: i64| u16::try_from(port).ok().filter(|port| *port != 0);
    if !name.port.is_empty() {
        let port = name.port.parse().ok().and_then(number);
        return port.ok_or_else(|| Status::bad_request(format!("{:?} is no port number of a pod", name.port)));
    }
    let declared = pod.list("spec.containers").iter().flat_map(|container| container.list("ports"));
    let first = declared.filter_map(|port| port.int("containerPort").and_then(number)).next();
    Ok(first.unwrap_or(if name.https { 443 } else { 80 }))
}

type EndpointFilter = fn(&Endpoint) -> bool;

/// Who answers for a service.
#[derive(Debug, Clone, PartialEq)]
enum Endpoint {
    /// A pod, by its name.
    Pod(String),
    /// Somebody else.
    Outside(IpAddr),
}

impl Endpoint {
    /// `None` for what a master must not be sent to: itself, and what only its own link knows.
    fn read(endpoint: &Value) -> Option<Self> {
        if endpoint.text("targetRef.kind") == "Pod" {
            return Some(Self::Pod(endpoint.text("targetRef.name").to_owned()));
        }
        let ip: IpAddr = endpoint.list("addresses").first()?.as_str()?.parse().ok()?;
        let ip = ip.to_canonical();
        let own = match ip {
            IpAddr::V4(ip) => ip.is_link_local() || ip.is_broadcast(),
            IpAddr::V6(ip) => ip.is_unicast_link_local(),
        };
        (!own && !ip.is_loopback() && !ip.is_unspecified() && !ip.is_multicast()).then_some(Self::Outside(ip))
    }
}

/// The endpoint and the port behind a service's port, which is named or numbered.
fn endpoint(
    view: &View,
    namespace: &str,
    service: &Value,
    port: &str,
    usable: EndpointFilter,
) -> Result<(Endpoint, u16), Status> {
    let name = service.text("metadata.name");
    let declared = match port.parse::<i64>() {
        Ok(number) => {
            let same = service.list("spec.ports").iter().find(|known| known.int("port") == Some(number));
            same.map(|known| known.text("name"))
                .ok_or_else(|| Status::unavailable(format!("no service port {number} found for service {name:?}")))?
        }
        Err(_) => port,
    };
    let slices = view.list(&Resource::from("discovery.k8s.io/endpointslices"), Some(namespace));
    let mut found = Vec::new();
    for slice in slices.filter_map(|object| serde_json::from_slice::<Value>(&object.json).ok()) {
        let of = slice.get("metadata").and_then(|meta| meta.get("labels")?.get("kubernetes.io/service-name")?.as_str());
        let number = slice.list("ports").iter().find(|known| known.text("name") == declared);
        let number = number.and_then(|known| u16::try_from(known.int("port")?).ok());
        let (Some(number), true) = (number, of == Some(name)) else { continue };
        for endpoint in slice.list("endpoints") {
            let ready = endpoint.get("conditions").and_then(|it| it.get("ready")?.as_bool()).unwrap_or(true);
            found.extend(
                Endpoint::read(endpoint)
                    .filter(|endpoint| ready && usable(endpoint))
                    .map(|endpoint| (endpoint, number)),
            );
        }
    }
    let none = || Status::unavailable(format!("no endpoints available for service {name:?}"));
    found.choose(&mut rand::rng()).cloned().ok_or_else(none)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]
    use super::*;
    use serde_json::json;

    #[test]
    fn names_say_scheme_and_port() {
        let parsed = |text| Name::parse(text).map(|name| (name.https, name.name, name.port));
        assert_eq!(parsed("web"), Some((false, "web", "")));
        assert_eq!(parsed("web:80"), Some((false, "web", "80")));
        assert_eq!(parsed("https:web:"), Some((true, "web", "")));
        assert_eq!(parsed("http:web:admin"), Some((false, "web", "admin")));
        for wrong in ["", ":80", "ftp:web:80", "a:b:c:d"] {
            assert_eq!(parsed(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn endpoints_without_a_pod_are_reached_unless_they_are_the_master_itself() {
        let read = |ip: &str| Endpoint::read(&json!({ "addresses": [ip] }));
        assert_eq!(read("10.1.2.3"), Some(Endpoint::Outside([10, 1, 2, 3].into())));
        for refused in ["127.0.0.1", "169.254.1.1", "0.0.0.0", "::1", "fe80::1", "::ffff:127.0.0.1", "224.0.0.1", "x"] {
            assert_eq!(read(refused), None, "{refused}");
        }
        let pod = json!({ "addresses": ["10.1.2.3"], "targetRef": { "kind": "Pod", "name": "p" } });
        assert_eq!(Endpoint::read(&pod), Some(Endpoint::Pod("p".to_owned())));
    }

    #[test]
    fn a_pods_port_is_the_named_one_or_its_first() {
        let pod = json!({"spec": {"containers": [{}, {"ports": [{"containerPort": 8080}, {"containerPort": 9}]}]}});
        let port = |pod: &Value, name: &str| pod_port(pod, &Name::parse(name).unwrap()).map_err(|status| status.code);
        assert_eq!((port(&pod, "p"), port(&pod, "p:1080")), (Ok(8080), Ok(1080)));
        assert_eq!((port(&json!({}), "p"), port(&json!({}), "https:p:")), (Ok(80), Ok(443)));
        assert_eq!((port(&pod, "p:0"), port(&pod, "p:web"), port(&pod, "p:70000")), (Err(400), Err(400), Err(400)));
    }
}
