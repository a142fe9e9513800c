//! `raftsman pki renew` and `raftsman pki names`: have running hosts replace their certificates.

use crate::masters::ClusterChoice;
use anyhow::bail;
use clap::Args;
use http::Method;
use raftsman_client::connect::Cluster;
use raftsman_client::outln;
use serde::Deserialize;
use serde_json::{Value, json};
use std::net::IpAddr;
use std::process::ExitCode;

const NAMES_PATH: &str = "/raftsman/v1/certificates/names";

/// The hosts to renew.
#[derive(Debug, Args)]
pub struct RenewOptions {
    #[command(flatten)]
    choice: ClusterChoice,
    /// Names of masters and nodes
    #[arg(value_name = "HOST", required_unless_present = "all")]
    hosts: Vec<String>,
    /// Renew every master and registered node
    #[arg(long, conflicts_with = "hosts")]
    all: bool,
    /// Replace the addresses in one node's certificate; repeat for a dual-stack node
    #[arg(long = "address", value_name = "IP", conflicts_with = "all")]
    addresses: Vec<IpAddr>,
}

/// The changes to the API's names.
#[derive(Debug, Args)]
pub struct NamesOptions {
    #[command(flatten)]
    choice: ClusterChoice,
    /// Add a DNS name or IP address to every master's certificate; may be repeated
    #[arg(long, value_name = "NAME")]
    add: Vec<String>,
    /// Remove a DNS name or IP address from every master's certificate; may be repeated
    #[arg(long, value_name = "NAME")]
    remove: Vec<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Outcome {
    renewed: Vec<String>,
    pending: Vec<String>,
    names: Vec<String>,
}

pub(super) async fn renew(options: &RenewOptions) -> anyhow::Result<ExitCode> {
    let body = json!({ "hosts": options.hosts, "all": options.all, "addresses": options.addresses });
    let response = post(&options.choice.open().await?, "/raftsman/v1/certificates/renewals", &body).await?;
    let Outcome { renewed, pending, .. } = serde_json::from_value(response)?;

    for host in renewed {
        outln!("{host}: certificate renewed");
    }
    if !pending.is_empty() {
        bail!(
            "not renewed yet: {}. The order stays open for 24 hours. A host follows it once it \
             reaches a master, unless it was revoked; its log has the reason",
            pending.join(", ")
        );
    }

    Ok(ExitCode::SUCCESS)
}

pub(super) async fn names(options: &NamesOptions) -> anyhow::Result<ExitCode> {
    let cluster = options.choice.open().await?;
    let response = if options.add.is_empty() && options.remove.is_empty() {
        cluster.read(NAMES_PATH).await?
    } else {
        post(&cluster, NAMES_PATH, &json!({ "add": options.add, "remove": options.remove })).await?
    };
    let Outcome { names, pending, .. } = serde_json::from_value(response)?;

    for name in names {
        outln!("{name}");
    }
    if !pending.is_empty() {
        bail!("the change is stored, but these masters have not applied it yet: {}", pending.join(", "));
    }

    Ok(ExitCode::SUCCESS)
}

pub(super) async fn post(cluster: &Cluster, path: &str, body: &Value) -> anyhow::Result<Value> {
    Ok(cluster.write(Method::POST, path, "application/json", body).await?)
}
