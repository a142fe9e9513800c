//! `raftsman gateway`; `raftsman proxy` is kubectl's.

use crate::plan::world::{Name, Settings};
use crate::serve::{AccessLog, Entrance, Log, Proxy, Shared};
use crate::status::Status;
use crate::watch::{self, Cluster};
use anyhow::Context as _;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};

/// What the proxy is told.
#[derive(Debug, Clone, clap::Args)]
pub struct Options {
    /// Serve HTTP to clients of PORT, and listen at LISTEN for it
    #[arg(long, value_name = "PORT[:LISTEN]", default_value = "80:8080", value_delimiter = ',')]
    pub http: Vec<Ports>,
    /// The same with TLS
    #[arg(long, value_name = "PORT[:LISTEN]", default_value = "443:8443", value_delimiter = ',')]
    pub https: Vec<Ports>,
    /// The port of /metrics, /healthz and /readyz
    #[arg(long, value_name = "PORT", default_value_t = 10254)]
    pub status_port: u16,
    /// The Service before the proxies, whose addresses Ingresses and Gateways get [default: gateway in the pod's namespace]
    #[arg(long, value_name = "NAMESPACE/NAME")]
    pub service: Option<String>,
    /// How requests are logged to the standard output
    #[arg(long, value_enum, default_value = "combined")]
    pub access_log: AccessLog,
    /// Threads that serve [default: one a processor]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=1024))]
    pub workers: Option<u16>,
    /// Another proxy is before this one: believe its X-Forwarded headers
    #[arg(long)]
    pub behind_proxy: bool,
    /// Go on serving for so many seconds after SIGTERM, until every node has forgotten this pod
    #[arg(long, value_name = "SECONDS", default_value_t = 5)]
    pub linger: u64,
    /// Take Ingresses, Services, EndpointSlices and the like from this file, and ask no cluster
    #[arg(long, value_name = "FILE")]
    pub objects: Option<PathBuf>,
    /// Print the objects that make a cluster run this, for `kubectl apply -f -`, and do nothing else
    #[arg(long)]
    pub manifest: bool,
}

/// A port as clients see it, and the one that is listened at.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ports {
    seen: u16,
    own: u16,
}

impl FromStr for Ports {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let port = |text: &str| text.parse::<u16>().map_err(|_| format!("{text:?} is no port"));
        let (seen, own) = text.split_once(':').unwrap_or((text, text));
        Ok(Self { seen: port(seen)?, own: port(own)? })
    }
}

const MANIFEST: &str = include_str!("../../cluster-configs/samples/ingress.yaml");

/// When a request takes longer than this, it is cut as the proxy ends.
const PATIENCE: Duration = Duration::from_secs(40);

/// Serves until SIGTERM or SIGINT.
///
/// # Errors
/// A port is not free, or there are no credentials for the cluster.
pub async fn run(options: Options) -> anyhow::Result<()> {
    if options.manifest {
        use std::io::Write as _;
        return Ok(std::io::stdout().lock().write_all(MANIFEST.as_bytes())?);
    }
    // A second installation is refused, and the first is as good.
    let _ = rustls::crypto::ring::default_provider().install_default();
    let processors = || std::thread::available_parallelism().map_or(1, usize::from);
    let workers = options.workers.map_or_else(processors, usize::from);
    let log = Log::start(options.access_log, workers).context("the access log")?;
    let ip = own_address();
    let entrance =
        |tls| move |ports: &Ports| Entrance { port: ports.seen, address: SocketAddr::new(ip, ports.own), tls };
    let plain = options.http.iter().map(entrance(false));
    let entrances: Vec<Entrance> = plain.chain(options.https.iter().map(entrance(true))).collect();
    let proxy = Proxy::start(Shared::new(log, options.behind_proxy, workers), &entrances).context("listen")?;
    let status = Arc::new(Status::new(Arc::clone(&proxy.shared)));
    let listener = tokio::net::TcpListener::bind((ip, options.status_port)).await;
    let listener = listener.with_context(|| format!("listen at port {}, for --status-port", options.status_port))?;
    tokio::spawn(Arc::clone(&status).serve(listener));

    let ports = |ports: &[Ports]| ports.iter().map(|ports| ports.seen).collect();
    let settings = Settings { plain: ports(&options.http), tls: ports(&options.https), ..Settings::default() };
    let (mut terminate, mut interrupt) = (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?);
    match &options.objects {
        Some(file) => {
            let cluster = Cluster::new(settings, Arc::clone(&proxy.shared));
            watch::read_file(&cluster, file)?;
            status.ready(true);
        }
        None => {
            let mut config = kube::Config::infer().await.context("this is neither a pod nor is there a kubeconfig")?;
            // A master whose machine is gone is left for another one.
            config.connect_timeout = Some(Duration::from_secs(3));
            config.read_timeout = Some(Duration::from_secs(25));
            let client = kube::Client::try_from(config).context("the cluster's credentials")?;
            let service = match options.service.as_deref().map(|service| service.split_once('/')) {
                Some(Some((namespace, name))) => Name::new(namespace, name),
                Some(None) => anyhow::bail!("--service: say NAMESPACE/NAME"),
                None => Name::new(client.default_namespace(), "gateway"),
            };
            let settings = Settings { service: Some(service), ..settings };
            let cluster = Arc::new(Cluster::new(settings, Arc::clone(&proxy.shared)));
            let ready = Arc::clone(&status);
            tokio::spawn(async move { watch::run(client, cluster, own_name(), move || ready.ready(true)).await });
        }
    }
    let lingers = tokio::select! {
        _ = terminate.recv() => Duration::from_secs(options.linger),
        _ = interrupt.recv() => Duration::ZERO,
    };
    status.end();
    tokio::time::sleep(lingers).await;
    proxy.stop(PATIENCE).await;
    Ok(())
}

/// Both families, where there are both.
fn own_address() -> IpAddr {
    match std::net::TcpListener::bind((Ipv6Addr::UNSPECIFIED, 0)) {
        Ok(_) => Ipv6Addr::UNSPECIFIED.into(),
        Err(_) => Ipv4Addr::UNSPECIFIED.into(),
    }
}

/// Unique among the proxies: a pod's host name is its own.
fn own_name() -> String {
    let name = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    format!("{}-{}", name.trim(), std::process::id())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]
    use super::{MANIFEST, Ports};

    #[test]
    fn the_manifest_starts_this_program() {
        use serde::Deserialize as _;
        let objects = serde_yaml::Deserializer::from_str(MANIFEST).map(serde_json::Value::deserialize);
        let objects: Vec<serde_json::Value> = objects.collect::<Result<_, _>>().unwrap();
        let pods = objects.iter().find(|object| object["kind"] == "DaemonSet").unwrap();
        let container = &pods["spec"]["template"]["spec"]["containers"][0];
        assert_eq!(
            (&container["image"], &container["args"][0]),
            (&"raftsman.local/raftsman:node".into(), &"gateway".into())
        );
    }

    /// A schema that keeps unknown fields lets `match:` pass for `matches:`. One that lacks a field prunes it without a word.
    #[test]
    fn the_crds_reject_misspelled_fields_and_keep_those_that_restrict_access() {
        use serde::Deserialize as _;
        use serde_json::Value;
        let objects = serde_yaml::Deserializer::from_str(MANIFEST).map(|object| Value::deserialize(object).unwrap());
        let crds: Vec<Value> = objects.filter(|object| object["kind"] == "CustomResourceDefinition").collect();
        let is_kept = |kind: &str, path: &str| {
            let crd = crds.iter().find(|crd| crd["spec"]["names"]["kind"] == kind).unwrap();
            let mut schema = &crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"];
            for field in path.split('.') {
                schema = schema.get("items").unwrap_or(schema);
                if schema["x-kubernetes-preserve-unknown-fields"] == true {
                    return true;
                }
                schema = &schema["properties"][field];
            }
            !schema.is_null()
        };
        for (kind, field, misspelled) in [
            ("HTTPRoute", "spec.hostnames", "spec.hostname"),
            ("HTTPRoute", "spec.parentRefs.sectionName", "spec.parentRefs.section"),
            ("HTTPRoute", "spec.rules.matches", "spec.rules.match"),
            ("HTTPRoute", "spec.rules.matches.headers", "spec.rules.matches.header"),
            ("HTTPRoute", "spec.rules.matches.path.value", "spec.rules.matches.path.prefix"),
            ("HTTPRoute", "spec.rules.filters.extensionRef", "spec.rules.filter"),
            ("HTTPRoute", "spec.rules.backendRefs.filters.externalAuth", "spec.rules.backendRefs.filter"),
            ("Gateway", "spec.addresses.value", "spec.address"),
            ("Gateway", "spec.tls.frontend.default.validation", "spec.tls.frontends"),
            ("Gateway", "spec.listeners.tls.frontendValidation", "spec.listeners.host"),
            (
                "Gateway",
                "spec.listeners.allowedRoutes.namespaces.selector.matchLabels",
                "spec.listeners.allowedRoutes.namespaces.selector.labels",
            ),
        ] {
            assert!(is_kept(kind, field) && !is_kept(kind, misspelled), "{kind} {field}");
        }
    }

    #[test]
    fn ports_may_be_others_than_those_that_clients_see() {
        assert_eq!("80:8080".parse(), Ok(Ports { seen: 80, own: 8080 }));
        assert_eq!("81".parse(), Ok(Ports { seen: 81, own: 81 }));
        assert_eq!("80:x".parse::<Ports>(), Err("\"x\" is no port".to_owned()));
    }
}
