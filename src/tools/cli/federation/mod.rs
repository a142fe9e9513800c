//! `raftsman federation`: creates, joins and leaves a federation. The masters do the work.

mod status;

pub use status::Summary;

use crate::members::{CommonFlags, parse_ttl};
use crate::placement;
use anyhow::{Context as _, bail, ensure};
use clap::{Args, Subcommand};
use http::Method;
use jiff::SignedDuration;
use raftsman_client::connect::Cluster;
use raftsman_client::outln;
use raftsman_federation::membership::ZONE_LABEL;
use raftsman_federation::membership::api::{
    FederationStatus, JoinRequest, LeaveRequest, NewCluster, PATH, RemoveRequest, TokenRequest, TokenResponse,
};
use raftsman_federation::membership::registration::check_cluster;
use raftsman_federation::membership::token::{JoinToken, MAX_TOKEN_BYTES};
use serde_json::{Value, json};
use std::io::Read as _;
use std::process::ExitCode;

/// Subcommands of `raftsman federation`.
#[derive(Debug, Subcommand)]
pub enum FederationCommand {
    /// Make this cluster the hub, and first member, of a new federation
    Init(InitOptions),
    /// On the hub: create a token with which one cluster joins, once
    Token(TokenOptions),
    /// Join the federation of the hub that created the token
    Join(JoinOptions),
    /// Leave the federation; placed workloads keep running
    Leave(LeaveOptions),
    /// On the hub: remove a member and revoke its credentials, or revoke an unused token
    Remove(RemoveOptions),
    /// Show the connection to the hub; on the hub, also the members and placements
    Status(CommonFlags),
    /// On a member: let the hub place objects in a namespace
    Grant(placement::GrantOptions),
    /// On the hub: move a workload's replicas from one cluster to another
    Move(placement::MoveOptions),
}

/// A cluster's name and labels.
#[derive(Debug, Args)]
pub struct ClusterOptions {
    /// Name of the cluster in the federation
    #[arg(value_name = "CLUSTER")]
    cluster_name: String,
    /// Zone of the cluster, which becomes its label topology.kubernetes.io/zone
    #[arg(long, value_name = "ZONE")]
    zone: Option<String>,
    /// Label by which placement policies select the cluster; may be repeated
    #[arg(long = "label", value_name = "KEY=VALUE", value_parser = parse_label)]
    labels: Vec<(String, String)>,
}

/// `raftsman federation init`.
#[derive(Debug, Args)]
pub struct InitOptions {
    #[command(flatten)]
    common: CommonFlags,
    #[command(flatten)]
    new: ClusterOptions,
}

/// `raftsman federation token`.
#[derive(Debug, Args)]
pub struct TokenOptions {
    #[command(flatten)]
    common: CommonFlags,
    #[command(flatten)]
    new: ClusterOptions,
    /// How long the token is valid, such as 15m, 24h or 2d
    #[arg(long, value_name = "TIME", default_value = "24h", value_parser = parse_ttl)]
    ttl: SignedDuration,
    /// URL at which the member reaches the hub; may be repeated [default: the addresses of the hub's masters]
    #[arg(long = "hub-url", value_name = "URL")]
    hub_urls: Vec<String>,
    /// Give an existing member new credentials
    #[arg(long)]
    rejoin: bool,
}

/// `raftsman federation join`.
#[derive(Debug, Args)]
pub struct JoinOptions {
    #[command(flatten)]
    common: CommonFlags,
    /// Output of `raftsman federation token`, or - to read it from standard input
    #[arg(value_name = "TOKEN")]
    join_token: String,
}

/// `raftsman federation leave`.
#[derive(Debug, Args)]
pub struct LeaveOptions {
    #[command(flatten)]
    common: CommonFlags,
    /// Leave even if the hub cannot be reached, or imported Services remain
    #[arg(long)]
    force: bool,
}

/// `raftsman federation remove`.
#[derive(Debug, Args)]
pub struct RemoveOptions {
    #[command(flatten)]
    common: CommonFlags,
    /// Name of the member
    #[arg(value_name = "CLUSTER")]
    cluster_name: String,
    /// Start its stateful replicas in the other clusters; make sure first that it no longer runs them
    #[arg(long)]
    force: bool,
}

fn parse_label(text: &str) -> Result<(String, String), String> {
    let (key, value) = text.split_once('=').ok_or("use KEY=VALUE, such as tier=production")?;
    Ok((key.to_owned(), value.to_owned()))
}

impl ClusterOptions {
    fn cluster(&self) -> NewCluster {
        let zone = self.zone.clone().map(|zone| (ZONE_LABEL.to_owned(), zone));
        NewCluster { name: self.cluster_name.clone(), labels: self.labels.iter().cloned().chain(zone).collect() }
    }
}

/// Runs `raftsman federation`.
///
/// # Errors
/// The server is unreachable or refuses the request.
pub async fn run(command: FederationCommand) -> anyhow::Result<ExitCode> {
    let (common, method, route, body, message) = match command {
        FederationCommand::Status(common) => return status::run(&common).await,
        FederationCommand::Token(options) => return token(&options).await,
        FederationCommand::Grant(options) => return placement::grant(&options).await,
        FederationCommand::Move(options) => return placement::move_replicas(&options).await,
        FederationCommand::Init(options) => {
            let message = format!(
                "Cluster {:?} is the hub of a federation. Add another with `raftsman federation token NAME`.",
                options.new.cluster_name
            );
            (options.common, Method::POST, "init".to_owned(), json!(options.new.cluster()), message)
        }
        FederationCommand::Join(options) => {
            let token = if options.join_token == "-" { read_token()? } else { options.join_token };
            let message = format!("Joined the federation as {:?}.", JoinToken::decode(&token)?.cluster);
            (options.common, Method::POST, "join".to_owned(), json!(JoinRequest { token }), message)
        }
        FederationCommand::Leave(options) => {
            let message = "Left the federation. Placed workloads keep running.".to_owned();
            (options.common, Method::POST, "leave".to_owned(), json!(LeaveRequest { force: options.force }), message)
        }
        FederationCommand::Remove(RemoveOptions { common, cluster_name: name, force }) => {
            check_cluster(&NewCluster { name: name.clone(), ..NewCluster::default() })?;
            let message = format!(
                "Removed {name:?}. Its workloads keep running; if it still exists, run `raftsman federation leave` there."
            );
            (common, Method::DELETE, format!("members/{name}"), json!(RemoveRequest { force }), message)
        }
    };

    let response = call(&common.choice.open().await?, method, &route, &body).await?;
    if !common.print_if_json(&response)? {
        outln!("{message}");
    }

    Ok(ExitCode::SUCCESS)
}

async fn token(options: &TokenOptions) -> anyhow::Result<ExitCode> {
    let request = TokenRequest {
        cluster: options.new.cluster(),
        ttl_seconds: options.ttl.as_secs(),
        servers: options.hub_urls.clone(),
        rejoin: options.rejoin,
    };
    let response = call(&options.common.choice.open().await?, Method::POST, "tokens", &json!(request)).await?;

    if !options.common.print_if_json(&response)? {
        let response: TokenResponse = serde_json::from_value(response).context("invalid response")?;
        outln!("{}", response.token);
        eprintln!("Before {}, run `raftsman federation join TOKEN` against the new member.", response.expiration);
    }

    Ok(ExitCode::SUCCESS)
}

/// A cluster for [`federate`].
pub struct Participant {
    pub api: Cluster,
    pub name: String,
    pub zone: String,
}

/// Makes the first cluster a hub and lets the others join it, unless they have.
///
/// # Errors
/// A cluster is unreachable, is in another federation, or is refused.
pub async fn federate(clusters: &[Participant]) -> anyhow::Result<()> {
    let Some(Participant { api: hub, .. }) = clusters.first() else { return Ok(()) };

    for (index, Participant { api, name, zone }) in clusters.iter().enumerate() {
        let current: FederationStatus = serde_json::from_value(api.read(PATH).await?)?;
        let at_hub: FederationStatus = serde_json::from_value(hub.read(PATH).await?)?;
        if current.cluster.as_ref() == Some(name) && at_hub.members.iter().any(|member| member.name == *name) {
            continue;
        }

        let cluster = NewCluster { name: name.clone(), labels: [(ZONE_LABEL.to_owned(), zone.clone())].into() };
        if index == 0 {
            call(hub, Method::POST, "init", &json!(cluster)).await?;
            continue;
        }

        let request = TokenRequest { cluster, ttl_seconds: 600, servers: Vec::new(), rejoin: true };
        let response = call(hub, Method::POST, "tokens", &json!(request)).await?;
        let TokenResponse { token, .. } = serde_json::from_value(response)?;
        let joined = call(api, Method::POST, "join", &json!(JoinRequest { token })).await;
        joined.with_context(|| format!("cluster {name:?} failed to join"))?;
    }

    Ok(())
}

async fn call(cluster: &Cluster, method: Method, route: &str, body: &Value) -> anyhow::Result<Value> {
    Ok(cluster.write(method, &format!("{PATH}/{route}"), "application/json", body).await?)
}

fn read_token() -> anyhow::Result<String> {
    let mut bytes = Vec::new();
    let limit = MAX_TOKEN_BYTES as u64 + 1;
    std::io::stdin().take(limit).read_to_end(&mut bytes).context("cannot read the token from standard input")?;
    ensure!(bytes.len() <= MAX_TOKEN_BYTES, "standard input is too long for a federation token");
    match String::from_utf8(bytes) {
        Ok(text) if !text.contains('\0') => Ok(text),
        _ => bail!("the token on standard input is not UTF-8; if it was saved as UTF-16, save it as UTF-8"),
    }
}
