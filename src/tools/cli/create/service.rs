//! `create service`.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/kubectl/pkg/cmd/create/create_service.go`.

use anyhow::{Context, bail};
use clap::{Args, Subcommand};
use serde_json::{Value, json};

/// `create service`.
#[derive(Debug, Subcommand)]
pub(super) enum Service {
    /// Create a service with a cluster-internal IP
    #[command(name = "clusterip")]
    ClusterIp {
        #[command(flatten)]
        common: ServiceArgs,
        /// Cluster IP to assign, or None for a headless service
        #[arg(long, value_name = "ADDRESS")]
        clusterip: Option<String>,
    },
    /// Create a service that is also exposed on a port of every node
    #[command(name = "nodeport")]
    NodePort {
        #[command(flatten)]
        common: ServiceArgs,
        /// Port on each node; 0 allocates one
        #[arg(long, value_name = "PORT", default_value_t = 0)]
        node_port: u16,
    },
    /// Create a service behind a load balancer
    #[command(name = "loadbalancer")]
    LoadBalancer(ServiceArgs),
    /// Create a DNS alias for an external name
    #[command(name = "externalname")]
    ExternalName {
        #[command(flatten)]
        common: ServiceArgs,
        /// The external DNS name
        #[arg(long, value_name = "NAME")]
        external_name: String,
    },
}

#[derive(Debug, Args)]
pub(super) struct ServiceArgs {
    /// Name of the service
    name: String,
    /// Service port, and the pods' target port if it differs
    #[arg(long, value_name = "PORT[:TARGET]", value_delimiter = ',')]
    tcp: Vec<String>,
}

impl Service {
    pub(super) fn object(&self) -> anyhow::Result<Value> {
        let (common, kind) = match self {
            Self::ClusterIp { common, .. } => (common, "ClusterIP"),
            Self::NodePort { common, .. } => (common, "NodePort"),
            Self::LoadBalancer(common) => (common, "LoadBalancer"),
            Self::ExternalName { common, .. } => (common, "ExternalName"),
        };

        let headless = matches!(self, Self::ClusterIp { clusterip: Some(address), .. } if address == "None");
        if common.tcp.is_empty() && !headless && kind != "ExternalName" {
            bail!("--tcp: at least one port must be given, for example --tcp=80:8080");
        }

        let mut ports = common.tcp.iter().map(|text| parse_port(text)).collect::<anyhow::Result<Vec<Value>>>()?;
        let mut spec = json!({"type": kind, "selector": {"app": common.name}});
        match self {
            Self::ClusterIp { clusterip: Some(address), .. } => spec["clusterIP"] = address.as_str().into(),
            Self::NodePort { node_port, .. } if *node_port > 0 => {
                let [port] = &mut ports[..] else { bail!("--node-port requires exactly one --tcp") };
                port["nodePort"] = json!(node_port);
            }
            Self::ExternalName { external_name, .. } => spec["externalName"] = external_name.as_str().into(),
            _ => {}
        }
        if !ports.is_empty() {
            spec["ports"] = ports.into();
        }

        let metadata = json!({"name": common.name, "labels": {"app": common.name}});
        Ok(json!({"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": spec}))
    }
}

/// Parses `80`, `80:8080` or `80:http`.
fn parse_port(text: &str) -> anyhow::Result<Value> {
    let number = |text: &str| text.parse::<u16>().ok().filter(|port| *port > 0);
    let (port, target) = text.split_once(':').unwrap_or((text, text));
    let port = number(port).with_context(|| format!("--tcp {text:?}: expected PORT or PORT:TARGET"))?;
    let target = match number(target) {
        Some(number) => json!(number),
        None if target.bytes().any(|byte| byte.is_ascii_alphabetic()) => json!(target),
        None => bail!("--tcp {text:?}: the target port must be a number or a name"),
    };
    Ok(json!({"name": text.replace(':', "-"), "protocol": "TCP", "port": port, "targetPort": target}))
}
