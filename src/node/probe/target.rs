//! Resolves a probe's handler to a target with a numeric port.

use k8s_openapi::api::core::v1::{Container, Probe};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ProbeTarget {
    /// A command in the container, which must exit with 0.
    Exec(Vec<String>),
    /// A connection must be accepted.
    Tcp {
        /// Defaults to the pod's IP.
        host: Option<String>,
        port: u16,
    },
    /// The response status must be 200 to 399.
    Http {
        /// Defaults to the pod's IP.
        host: Option<String>,
        port: u16,
        /// Path and query.
        path: String,
        /// The certificate is not verified.
        https: bool,
        /// Additional request headers.
        headers: Vec<(String, String)>,
    },
    /// `grpc.health.v1.Health/Check` at the pod's IP must return SERVING.
    Grpc {
        port: u16,
        /// Service name; empty for the whole server.
        service: String,
    },
}

fn resolve_port(container: &Container, port: &IntOrString) -> Result<u16, String> {
    match port {
        IntOrString::Int(port) => u16::try_from(*port).map_err(|_| format!("invalid port number: {port}")),
        IntOrString::String(name) => {
            let ports = container.ports.as_deref().unwrap_or_default();
            let named = ports.iter().find(|port| port.name.as_deref() == Some(name));
            let number = named.map(|port| port.container_port.to_string()).unwrap_or_else(|| name.clone());
            number.parse().map_err(|_| format!("couldn't find port: {name} in container {}", container.name))
        }
    }
}

/// Resolves the target of a container's probe.
///
/// # Errors
/// The port is unknown or the probe has no handler. The text is reported as the probe's result.
pub fn resolve_target(container: &Container, probe: &Probe) -> Result<ProbeTarget, String> {
    if let Some(exec) = &probe.exec {
        return Ok(ProbeTarget::Exec(exec.command.clone().unwrap_or_default()));
    }
    let host = |host: &Option<String>| host.clone().filter(|host| !host.is_empty());
    if let Some(tcp) = &probe.tcp_socket {
        return Ok(ProbeTarget::Tcp { host: host(&tcp.host), port: resolve_port(container, &tcp.port)? });
    }
    if let Some(get) = &probe.http_get {
        let path = get.path.clone().unwrap_or_default();
        let headers = get.http_headers.iter().flatten().map(|header| (header.name.clone(), header.value.clone()));
        return Ok(ProbeTarget::Http {
            host: host(&get.host),
            port: resolve_port(container, &get.port)?,
            path: if path.starts_with('/') { path } else { format!("/{path}") },
            https: get.scheme.as_deref() == Some("HTTPS"),
            headers: headers.collect(),
        });
    }
    if let Some(grpc) = &probe.grpc {
        let port = u16::try_from(grpc.port).map_err(|_| format!("invalid port number: {}", grpc.port))?;
        return Ok(ProbeTarget::Grpc { port, service: grpc.service.clone().unwrap_or_default() });
    }
    Err("the probe has no handler: use exec, httpGet, tcpSocket or grpc".to_owned())
}
