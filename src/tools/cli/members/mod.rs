//! `raftsman members`: lists and changes the Raft membership.

mod change;
mod list;
#[cfg(test)]
mod tests;
mod token;

use crate::masters::ClusterChoice;
use anyhow::bail;
use clap::{Args, Subcommand};
use raftsman_client::connect::Cluster;
use serde_json::Value;
use std::process::ExitCode;

pub use change::request_change;
pub use list::{parse_members, table};
use raftsman_client::member::MemberRow;
pub(crate) use token::parse_ttl;
pub use token::{NewToken, TokenPurpose, create_token};

pub const MEMBERS_PATH: &str = "/raftsman/v1/members";

/// Subcommands of `raftsman members`.
#[derive(Debug, Subcommand)]
pub enum MembersCommand {
    /// List the masters with their role, lag and version
    List(list::ListOptions),
    /// Add a master whose keys and configuration were generated with `raftsman pki`; others join with `raftsman serve
    /// --join`
    Add(change::AddOptions),
    /// Promote a learner to voter
    Promote(change::PromoteOptions),
    /// Demote a voter to learner
    Demote(change::MemberOptions),
    /// Remove a master from the cluster permanently; a leader transfers leadership first
    Remove(change::MemberOptions),
    /// Replace a master with a learner, or with a new host that joins with the printed token
    Replace(change::ReplaceOptions),
    /// Change a master's name or address
    Update(change::UpdateOptions),
    /// Transfer leadership to another master
    Transfer(change::TransferOptions),
    /// Manage join tokens
    #[command(subcommand)]
    Token(token::TokenCommand),
}

/// Cluster selection and output format.
#[derive(Debug, Clone, Default, Args)]
pub struct CommonFlags {
    #[command(flatten)]
    pub(crate) choice: ClusterChoice,
    /// Output format; json prints the server's response
    #[arg(short, long, value_name = "FORMAT", value_parser = ["json"])]
    pub(crate) output: Option<String>,
}

impl CommonFlags {
    /// Prints `value` if `-o json` was given, and returns whether it did.
    pub(crate) fn print_if_json(&self, value: &Value) -> anyhow::Result<bool> {
        if self.output.is_none() {
            return Ok(false);
        }
        raftsman_client::outln!("{}", serde_json::to_string_pretty(value)?);
        Ok(true)
    }
}

/// Runs `raftsman members`.
///
/// # Errors
/// Names the problem, the master concerned, and what to do.
pub async fn run(command: MembersCommand) -> anyhow::Result<ExitCode> {
    match command {
        MembersCommand::List(options) => list::run(&options).await,
        MembersCommand::Add(options) => change::add(&options).await,
        MembersCommand::Promote(options) => change::promote(&options).await,
        MembersCommand::Demote(options) => change::demote(&options).await,
        MembersCommand::Remove(options) => change::remove(&options).await,
        MembersCommand::Replace(options) => change::replace(&options).await,
        MembersCommand::Update(options) => change::update(&options).await,
        MembersCommand::Transfer(options) => change::transfer(&options).await,
        MembersCommand::Token(command) => token::run(command).await,
    }
}

/// Resolves a master's name or ID to its ID.
///
/// # Errors
/// Fails if no master, or more than one, has the name.
pub async fn resolve_member_id(cluster: &Cluster, name_or_id: &str) -> anyhow::Result<u64> {
    let all = parse_members(&cluster.read(MEMBERS_PATH).await?);
    let named: Vec<&MemberRow> = all.iter().filter(|row| row.name == name_or_id).collect();
    match named.as_slice() {
        [member] => return Ok(member.id),
        [] => {}
        several => {
            let ids: Vec<String> = several.iter().map(|row| row.id.to_string()).collect();
            bail!("several masters are named {name_or_id:?}: specify one by its ID ({})", ids.join(", "));
        }
    }

    if let Ok(id) = name_or_id.parse::<u64>() {
        // Not checked here: the server also knows removed members.
        return Ok(id);
    }

    let names: Vec<&str> = all.iter().map(|row| row.name.as_str()).collect();
    bail!("there is no master {name_or_id:?}; there are {}", names.join(", "))
}
