//! Resolves a probe's handler to a target with a numeric port.

use k8s_openapi::api::core::v1::{Container, Probe};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use raftsman_node_objects::pod::{MAX_ARG_BYTES, expand};

/// The characters to percent-encode in each part of a request target.
const QUERY_ESCAPES: &AsciiSet = &CONTROLS.add(b' ').add(b'"').add(b'<').add(b'>');
const PATH_ESCAPES: &AsciiSet = &QUERY_ESCAPES.add(b'\\').add(b'^').add(b'`').add(b'{').add(b'|').add(b'}');
const LITERAL_PATH_ESCAPES: &AsciiSet = &PATH_ESCAPES.add(b'%').add(b'?').add(b'#');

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

/// Encodes `httpGet.path` for the request line. As in the kubelet, it is a URL reference with an optional query, or a
/// literal path if it has a malformed escape.
fn encode_path(text: &str) -> String {
    let reference = text.split_once('#').map_or(text, |(reference, _fragment)| reference);
    let (path, query) = reference.split_at(reference.find('?').unwrap_or(reference.len()));

    let is_escape = |rest: &str| rest.bytes().take(2).filter(u8::is_ascii_hexdigit).count() == 2;
    if !path.split('%').skip(1).all(is_escape) {
        return utf8_percent_encode(text, LITERAL_PATH_ESCAPES).to_string();
    }

    format!("{}{}", utf8_percent_encode(path, PATH_ESCAPES), utf8_percent_encode(query, QUERY_ESCAPES))
}

/// Like [`resolve_target`], but expands `$(NAME)` in a command. As in the kubelet, that is done for probes but not for hooks, and
/// only with the literal values of `env`.
///
/// # Errors
/// As [`resolve_target`], or an expanded argument is too long.
pub fn resolve_probe_target(container: &Container, probe: &Probe) -> Result<ProbeTarget, String> {
    let literal = |name: &str| {
        let variable = container.env.iter().flatten().rfind(|variable| variable.name == name)?;
        Some(variable.value.clone().unwrap_or_default())
    };

    match resolve_target(container, probe)? {
        ProbeTarget::Exec(command) => {
            let words = command.iter().map(|word| expand(word, MAX_ARG_BYTES, literal));
            words
                .collect::<Result<_, _>>()
                .map(ProbeTarget::Exec)
                .map_err(|error| format!("the probe's command: {error}"))
        }
        other => Ok(other),
    }
}

/// Resolves the handler of a container's probe or hook.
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
        let path = encode_path(get.path.as_deref().unwrap_or_default());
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
