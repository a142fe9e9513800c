//! `raftsman pki rotate-ca` and `retire-ca`: replace the cluster's CA, and keep the kubeconfig in use valid.

use super::admin::{self, client_certificate};
use super::kubeconfig::update_trust;
use super::renew::post;
use crate::masters::ClusterChoice;
use anyhow::Context;
use clap::Args;
use raftsman_client::kubeconfig::{Access, Target};
use raftsman_client::outln;
use raftsman_pki::{CaBundle, CertificateInfo, Phase};
use serde::Deserialize;
use serde_json::json;
use std::process::ExitCode;

pub(super) const BUNDLE_PATH: &str = "/raftsman/v1/certificates/ca";

/// The cluster whose CA is rotated.
#[derive(Debug, Args)]
pub struct RotateOptions {
    #[command(flatten)]
    choice: ClusterChoice,
    /// Continue without hosts that are off; they catch up if they return before `retire-ca`
    #[arg(long)]
    force: bool,
}

/// The cluster whose previous CA is retired.
#[derive(Debug, Args)]
pub struct RetireOptions {
    #[command(flatten)]
    choice: ClusterChoice,
    /// Continue without hosts that are off, which are then locked out until you readmit them
    #[arg(long)]
    force: bool,
    /// Continue although pods or users may know only the previous CA, and then cannot use the API
    #[arg(long)]
    ignore_clients: bool,
}

#[derive(Deserialize)]
pub(super) struct CaResponse {
    /// PEM.
    pub bundle: String,
    /// The hosts that `--force` has skipped.
    #[serde(default)]
    skipped: Vec<String>,
}

pub(super) async fn rotate(options: &RotateOptions) -> anyhow::Result<ExitCode> {
    let body = json!({ "force": options.force });
    let response = post(&options.choice.open().await?, "/raftsman/v1/ca/rotate", &body).await?;
    let CaResponse { bundle, skipped } = serde_json::from_value(response)?;
    let bundle = CaBundle::parse(&bundle)?;

    outln!(
        "CA {} is trusted, and signs client certificates. The previous CA stays valid.",
        bundle.position().generation
    );
    if !skipped.is_empty() {
        outln!("These hosts get it when they return: {}.", skipped.join(", "));
    }

    let updated = update_kubeconfig(&options.choice.target()?, &bundle).await;
    updated.context("the CA was added, but the kubeconfig in use was not updated")?;

    outln!(
        "\nNext:\n  \
         1. Update every other kubeconfig; administrators run `raftsman pki renew-admin`.\n  \
         2. Restart the pods that use the API, because most read ca.crt only once.\n  \
         3. Run `raftsman pki retire-ca`."
    );
    Ok(ExitCode::SUCCESS)
}

pub(super) async fn retire(options: &RetireOptions) -> anyhow::Result<ExitCode> {
    let target = options.choice.target()?;
    let response = options.choice.open().await?.read(BUNDLE_PATH).await?;
    let bundle = CaBundle::parse(&serde_json::from_value::<CaResponse>(response)?.bundle)?;

    if bundle.position().phase != Phase::Complete {
        let updated = update_kubeconfig(&target, &bundle).await;
        updated.context("nothing was retired, because the kubeconfig in use would stop working")?;
    }

    let body = json!({ "force": options.force, "ignoreClients": options.ignore_clients });
    let response = post(&options.choice.open().await?, "/raftsman/v1/ca/retire", &body).await?;
    let CaResponse { bundle, skipped } = serde_json::from_value(response)?;
    let bundle = CaBundle::parse(&bundle)?;

    outln!("Only certificates of CA {} are valid.", bundle.position().generation);
    outln!(
        "Take a new backup with --with-keys now. Update raftsman-pki/ca with `raftsman deploy`, or copy ca.crt and ca.key \
         from a master."
    );
    if !skipped.is_empty() {
        outln!("These hosts may be locked out: {}. See \"Skipped hosts\" in docs/security.md.", skipped.join(", "));
    }

    update_trust(&target, &bundle).await.context("the kubeconfig in use still trusts the retired CA")?;
    Ok(ExitCode::SUCCESS)
}

/// Makes the kubeconfig trust the bundle, and replaces a client certificate from a previous CA.
async fn update_kubeconfig(target: &Target, bundle: &CaBundle) -> anyhow::Result<()> {
    update_trust(target, bundle).await?;
    let certificate = client_certificate(&Access::find(target).await?.config.auth_info);
    let is_outdated = |pem: &String| {
        CertificateInfo::parse(pem).is_ok_and(|info| info.issuer_generation < bundle.position().generation)
    };
    if certificate.as_ref().is_some_and(is_outdated) {
        admin::renew(target, None).await?;
    }
    Ok(())
}
