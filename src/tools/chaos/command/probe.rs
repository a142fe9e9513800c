//! Probes: the ways to ask whether the application works.

use super::agent::{PodProbe, resolve_host};
use super::http_probe::{HttpProbe, parse_url};
use super::inventory::{Inventory, condition};
use super::reference::Reference;
use super::scenario::ProbeSpec;
use super::shell::{ClientPods, Shell};
use anyhow::{Context, bail, ensure};
use http::Uri;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;

const NETWORK_INTERVAL: Duration = Duration::from_millis(200);
/// For probes that start a process or read an object.
const COMMAND_INTERVAL: Duration = Duration::from_secs(1);

/// A validated [`ProbeSpec`].
pub enum ProbeKind {
    Http(Uri),
    Tcp { host: String, port: u16 },
    Command(String),
    Condition { object: Reference, name: String, status: String },
}

impl ProbeKind {
    pub fn parse(spec: &ProbeSpec) -> anyhow::Result<Self> {
        match (&spec.http, &spec.tcp, &spec.command, &spec.condition) {
            (Some(url), None, None, None) => {
                let uri = parse_url(url).map_err(anyhow::Error::msg)?;
                ensure!(spec.from.is_none() || uri.scheme_str() == Some("http"), "for https from a pod, use a command");
                Ok(Self::Http(uri))
            }
            (None, Some(address), None, None) => {
                let (host, port) = address.rsplit_once(':').context("expected HOST:PORT")?;
                ensure!(!host.is_empty(), "expected HOST:PORT");
                let port = port.parse::<u16>().context("expected HOST:PORT")?;
                Ok(Self::Tcp { host: host.trim_matches(['[', ']']).to_owned(), port })
            }
            (None, None, Some(command), None) => {
                ensure!(!command.trim().is_empty(), "the command is empty");
                Ok(Self::Command(command.clone()))
            }
            (None, None, None, Some(expected)) => {
                ensure!(spec.from.is_none(), "a condition is read from the API; remove `from`");
                let (object, name) = expected.split_once('=').context("expected KIND/NAME=CONDITION")?;
                let (name, status) = name.split_once('=').unwrap_or((name, "True"));
                Ok(Self::Condition { object: object.parse()?, name: name.to_owned(), status: status.to_owned() })
            }
            _ => bail!("specify exactly one of http, tcp, command and condition"),
        }
    }
}

enum Method {
    Http(Box<HttpProbe>),
    Tcp { host: String, port: u16 },
    FromPod(Box<ClientPods>, PodProbe),
    Command(Shell, String),
    Condition { inventory: Arc<Inventory>, object: Reference, name: String, status: String },
}

pub struct Probe {
    pub name: String,
    method: Method,
    timeout: Duration,
}

impl Probe {
    pub async fn new(spec: &ProbeSpec, timeout: Duration, inventory: &Arc<Inventory>) -> anyhow::Result<Self> {
        let from_pod = |from: &Reference, probe| Method::FromPod(Box::new(ClientPods::new(inventory, from)), probe);

        let method = match (ProbeKind::parse(spec)?, spec.from.as_ref()) {
            (ProbeKind::Http(uri), None) => Method::Http(Box::new(HttpProbe::new(uri, timeout)?)),
            (ProbeKind::Http(uri), Some(from)) => {
                let address = resolve_host(inventory, uri.host().unwrap_or_default(), from).await?;
                let path = uri.path_and_query().map_or("/".to_owned(), ToString::to_string);
                from_pod(from, PodProbe { address, port: uri.port_u16().unwrap_or(80), http_path: Some(path) })
            }
            (ProbeKind::Tcp { host, port }, None) => Method::Tcp { host, port },
            (ProbeKind::Tcp { host, port }, Some(from)) => {
                let address = resolve_host(inventory, &host, from).await?;
                from_pod(from, PodProbe { address, port, http_path: None })
            }
            (ProbeKind::Command(command), from) => Method::Command(Shell::new(inventory, from), command),
            (ProbeKind::Condition { object, name, status }, _) => {
                inventory.path(&object)?;
                Method::Condition { inventory: Arc::clone(inventory), object, name, status }
            }
        };

        Ok(Self { name: spec.name(), method, timeout })
    }

    pub fn interval(&self) -> Duration {
        match self.method {
            Method::Http(_) | Method::Tcp { .. } | Method::FromPod(..) => NETWORK_INTERVAL,
            Method::Command(..) | Method::Condition { .. } => COMMAND_INTERVAL,
        }
    }

    pub async fn check(&self) -> anyhow::Result<()> {
        match tokio::time::timeout(self.timeout, self.request()).await {
            Ok(result) => result,
            Err(_) => bail!("no response within {} s", self.timeout.as_secs_f64()),
        }
    }

    async fn request(&self) -> anyhow::Result<()> {
        match &self.method {
            Method::Http(probe) => probe.check().await,
            Method::Tcp { host, port } => Ok(TcpStream::connect((host.as_str(), *port)).await.map(drop)?),
            Method::FromPod(clients, probe) => {
                let pod = clients.select_pod().await?;
                probe.check(&clients.inventory.api, &pod, self.timeout).await?;
                clients.reuse(pod);
                Ok(())
            }
            Method::Command(shell, command) => shell.run(command, self.timeout).await.map(drop),
            Method::Condition { inventory, object, name, status } => {
                let object = inventory.read(object).await?;
                ensure!(condition(&object, name).eq_ignore_ascii_case(status), "condition {name} is not {status}");
                Ok(())
            }
        }
    }
}
