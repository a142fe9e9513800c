//! `raftsman pki rotate-token-key` and `retire-token-keys`: replace the key that signs service account tokens.

use super::renew::post;
use crate::masters::ClusterChoice;
use clap::Args;
use raftsman_client::outln;
use serde_json::json;
use std::process::ExitCode;

/// The cluster whose key is rotated.
#[derive(Debug, Args)]
pub struct RotateOptions {
    #[command(flatten)]
    choice: ClusterChoice,
}

/// The cluster whose previous keys are retired.
#[derive(Debug, Args)]
pub struct RetireOptions {
    #[command(flatten)]
    choice: ClusterChoice,
    /// Retire the keys although pods or Secrets may still hold their tokens, which then get 401
    #[arg(long)]
    force: bool,
}

pub(super) async fn rotate(options: &RotateOptions) -> anyhow::Result<ExitCode> {
    let response = post(&options.choice.open().await?, "/raftsman/v1/token-keys/rotate", &json!({})).await?;
    outln!("All masters sign with key {}.", response["signing"].as_str().unwrap_or_default());
    outln!("Earlier tokens stay valid until `raftsman pki retire-token-keys`. Take a new backup with --with-keys.");
    Ok(ExitCode::SUCCESS)
}

pub(super) async fn retire(options: &RetireOptions) -> anyhow::Result<ExitCode> {
    let body = json!({ "force": options.force });
    let response = post(&options.choice.open().await?, "/raftsman/v1/token-keys/retire", &body).await?;
    for key in response["retired"].as_array().into_iter().flatten() {
        outln!("key {} retired", key.as_str().unwrap_or_default());
    }
    outln!("Only tokens of key {} are valid.", response["signing"].as_str().unwrap_or_default());
    Ok(ExitCode::SUCCESS)
}
