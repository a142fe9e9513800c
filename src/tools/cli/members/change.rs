//! Commands that change the membership.

use crate::members::token::{NewToken, TokenPurpose, create_token, join_command};
use crate::members::{CommonFlags, MEMBERS_PATH, resolve_member_id};
use anyhow::bail;
use clap::Args;
use http::Method;
use raftsman_client::connect::{ClientError, Cluster};
use raftsman_client::kubeconfig::Target;
use serde_json::{Value, json};
use std::process::ExitCode;
use std::time::{Duration, Instant};

/// Total time to wait for a learner to catch up.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(600);

/// Options that name one master.
#[derive(Debug, Args)]
pub struct MemberOptions {
    #[command(flatten)]
    common: CommonFlags,
    /// Name or ID of the master
    master: String,
}

/// `raftsman members add`.
#[derive(Debug, Args)]
pub struct AddOptions {
    #[command(flatten)]
    common: CommonFlags,
    /// Host name, as in the master's certificate
    name: String,
    /// IP address, or ADDRESS:PORT of the peer service
    address: String,
    /// Add it as a non-voting learner
    #[arg(long)]
    learner: bool,
}

/// `raftsman members promote`.
#[derive(Debug, Args)]
pub struct PromoteOptions {
    #[command(flatten)]
    one: MemberOptions,
    /// Promote even if it lags; the cluster tolerates fewer failures until it has caught up
    #[arg(long)]
    force: bool,
}

/// `raftsman members replace`.
#[derive(Debug, Args)]
pub struct ReplaceOptions {
    #[command(flatten)]
    one: MemberOptions,
    /// The learner that replaces it; if omitted, a join token for a new host is created
    with: Option<String>,
}

/// `raftsman members update`.
#[derive(Debug, Args)]
pub struct UpdateOptions {
    // Not `CommonFlags`: here `--name` is the master's name.
    #[command(flatten)]
    target: Target,
    /// Output format; json prints the server's response
    #[arg(short, long, value_name = "FORMAT", value_parser = ["json"])]
    output: Option<String>,
    /// Name or ID of the master
    master: String,
    /// New host name
    #[arg(long, value_name = "NAME", required_unless_present = "address")]
    name: Option<String>,
    /// New IP address, or ADDRESS:PORT of the peer service
    #[arg(long, value_name = "ADDRESS")]
    address: Option<String>,
    /// Update even if the master does not respond at the new address yet
    #[arg(long)]
    force: bool,
}

/// `raftsman members transfer`.
#[derive(Debug, Args)]
pub struct TransferOptions {
    #[command(flatten)]
    common: CommonFlags,
    /// The new leader [default: the nearest voter]
    master: Option<String>,
}

/// Requests a membership change. Changes are idempotent, so this retries after a lost response, and while a learner is
/// catching up.
///
/// # Errors
/// Returns the server's error.
pub async fn request_change(cluster: &Cluster, change: &Value) -> Result<Value, ClientError> {
    let start = Instant::now();
    loop {
        let response = cluster.write(Method::POST, MEMBERS_PATH, "application/json", change).await;
        let should_retry = match &response {
            Err(ClientError::Connect(raftsman_client::connect::ConnectError::OutcomeUnknown { .. })) => {
                start.elapsed() < Duration::from_secs(60)
            }
            Err(error) => is_learner_catching_up(error) && start.elapsed() < CATCH_UP_TIMEOUT,
            Ok(_) => false,
        };
        if !should_retry {
            return response;
        }

        if let Err(error) = &response {
            eprintln!("{}", error.message());
        }
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
}

/// Whether the change waits for a learner to catch up. Matches the message, because masters send nothing else
/// that distinguishes this from other 503 responses.
fn is_learner_catching_up(error: &ClientError) -> bool {
    error.code() == Some(503) && error.message().contains("catches up")
}

/// Requests the change and prints the result.
async fn change_and_report(
    common: &CommonFlags,
    cluster: &Cluster,
    change: Value,
    message: &str,
) -> anyhow::Result<ExitCode> {
    let changed = request_change(cluster, &change).await?;
    if !common.print_if_json(&changed)? {
        raftsman_client::outln!("{message}{}", if changed["already"] == true { " (no change)" } else { "" });
        if let Some(advice) = changed["advice"].as_str().filter(|advice| !advice.is_empty()) {
            raftsman_client::outln!("Note: {advice}.");
        }
    }

    Ok(ExitCode::SUCCESS)
}

pub(super) async fn add(options: &AddOptions) -> anyhow::Result<ExitCode> {
    let cluster = options.common.choice.open().await?;
    let change = json!({
        "change": "add", "name": options.name, "address": options.address, "voter": !options.learner,
        // Idempotency key: a retry after a lost response must not be rejected as a duplicate.
        "key": format!("cli-{:016x}", rand::random::<u64>()),
    });
    let changed = request_change(&cluster, &change).await?;

    if !options.common.print_if_json(&changed)? {
        let id = changed["member"].as_u64().unwrap_or_default();
        let name = &options.name;
        raftsman_client::outln!("master {name} is a member with id {id}");
        raftsman_client::outln!(
            "Start it with {{ name: {name}, id: {id}, address: {} }} among `masters` and `joined: true` in its configuration.",
            options.address
        );
    }

    Ok(ExitCode::SUCCESS)
}

pub(super) async fn promote(options: &PromoteOptions) -> anyhow::Result<ExitCode> {
    let MemberOptions { common, master } = &options.one;
    let cluster = common.choice.open().await?;
    let change =
        json!({ "change": "promote", "member": resolve_member_id(&cluster, master).await?, "force": options.force });
    change_and_report(common, &cluster, change, &format!("master {master} is a voter")).await
}

pub(super) async fn demote(options: &MemberOptions) -> anyhow::Result<ExitCode> {
    let MemberOptions { common, master } = options;
    let cluster = common.choice.open().await?;
    let change = json!({ "change": "demote", "member": resolve_member_id(&cluster, master).await? });
    change_and_report(common, &cluster, change, &format!("master {master} is a learner")).await
}

pub(super) async fn remove(options: &MemberOptions) -> anyhow::Result<ExitCode> {
    let MemberOptions { common, master } = options;
    let cluster = common.choice.open().await?;
    let change = json!({ "change": "remove", "member": resolve_member_id(&cluster, master).await? });
    let code = change_and_report(common, &cluster, change, &format!("master {master} is removed")).await?;
    warn_about_keys(master);
    Ok(code)
}

fn warn_about_keys(master: &str) {
    eprintln!(
        "Warning: the machine of {master} keeps the cluster's keys (ca.key, sa.key), and whoever has them can issue \
         credentials for any user or host. Wipe its disk once it has left. If it was compromised, see \
         \"Removing a host\" in docs/security.md."
    );
}

pub(super) async fn replace(options: &ReplaceOptions) -> anyhow::Result<ExitCode> {
    let MemberOptions { common, master } = &options.one;
    let cluster = common.choice.open().await?;
    let old = resolve_member_id(&cluster, master).await?;
    warn_about_keys(master);

    if let Some(with) = &options.with {
        let change = json!({ "change": "replace", "member": old, "with": resolve_member_id(&cluster, with).await? });
        return change_and_report(common, &cluster, change, &format!("master {with} has replaced {master}")).await;
    }

    if master.parse::<u64>().is_ok() {
        bail!("specify the master by name: the token replaces the master of that name");
    }
    let token = NewToken { purpose: TokenPurpose::Master, replaces: Some(master.clone()), ..NewToken::default() };
    let created = create_token(&cluster, &common.choice.target()?, &token).await?;

    if !common.print_if_json(&json!(created))? {
        raftsman_client::outln!("Run this on the new host, which replaces {master} once it has caught up:\n");
        raftsman_client::outln!("  {} --name {master}", join_command(&cluster, &created, TokenPurpose::Master));
    }

    Ok(ExitCode::SUCCESS)
}

pub(super) async fn update(options: &UpdateOptions) -> anyhow::Result<ExitCode> {
    let common = &CommonFlags { choice: options.target.clone().into(), output: options.output.clone() };
    let master = &options.master;
    let cluster = common.choice.open().await?;
    let change = json!({
        "change": "update", "member": resolve_member_id(&cluster, master).await?, "name": options.name, "address": options.address,
        "force": options.force,
    });
    change_and_report(common, &cluster, change, &format!("master {master} is updated")).await
}

pub(super) async fn transfer(options: &TransferOptions) -> anyhow::Result<ExitCode> {
    let cluster = options.common.choice.open().await?;
    let to = match &options.master {
        Some(master) => Some(resolve_member_id(&cluster, master).await?),
        None => None,
    };

    let changed = request_change(&cluster, &json!({ "change": "transfer", "to": to })).await?;
    if !options.common.print_if_json(&changed)? {
        let leader = changed["member"].as_u64().unwrap_or_default();
        let all = super::parse_members(&cluster.read(MEMBERS_PATH).await?);
        let name = all.iter().find(|row| row.id == leader).map_or_else(|| leader.to_string(), |row| row.name.clone());
        raftsman_client::outln!("master {name} leads");
        if let Some(advice) = changed["advice"].as_str().filter(|advice| !advice.is_empty()) {
            raftsman_client::outln!("Note: {advice}.");
        }
    }

    Ok(ExitCode::SUCCESS)
}
