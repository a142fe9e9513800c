//! `raftsman members token`: join tokens.
//!
//! A token is `ID.SECRET.PIN`. The cluster stores a hash of the secret in a Secret of type
//! `bootstrap.kubernetes.io/token`. The pin is the hash of the CA's public key, with which a joining host authenticates
//! the cluster.

use crate::members::CommonFlags;
use anyhow::{Context, bail};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clap::{Args, Subcommand};
use http::Method;
use jiff::{SignedDuration, Timestamp};
use raftsman_apimachinery::duration;
use raftsman_client::connect::Cluster;
use raftsman_client::kubeconfig::{Access, Target};
use raftsman_client::output::{ErrorReporter, columns};
use rand::RngExt as _;
use serde::Serialize;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use std::process::ExitCode;

const SECRETS_PATH: &str = "/api/v1/namespaces/kube-system/secrets";
const SECRET_TYPE: &str = "bootstrap.kubernetes.io/token";
const SECRET_NAME_PREFIX: &str = "bootstrap-token-";

/// The role in which a token lets a host join.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum TokenPurpose {
    #[default]
    Master,
    Node,
}

/// Subcommands of `raftsman members token`.
#[derive(Debug, Subcommand)]
pub enum TokenCommand {
    /// Create a token for one host
    Create(CreateOptions),
    /// List the tokens
    List(CommonFlags),
    /// Revoke tokens
    Revoke(RevokeOptions),
}

/// `raftsman members token create`.
#[derive(Debug, Args)]
pub struct CreateOptions {
    #[command(flatten)]
    common: CommonFlags,
    /// Create a token for a node instead of a master
    #[arg(long)]
    node: bool,
    /// The master that the new one replaces once it has caught up
    #[arg(long, value_name = "MASTER", conflicts_with = "node")]
    replaces: Option<String>,
    /// How long the token is valid, such as 15m, 24h or 2d
    #[arg(long, value_name = "TIME", default_value = "24h", value_parser = parse_ttl)]
    ttl: SignedDuration,
    /// Free-form description
    #[arg(long, value_name = "TEXT", default_value = "")]
    description: String,
}

/// `raftsman members token revoke`.
#[derive(Debug, Args)]
pub struct RevokeOptions {
    #[command(flatten)]
    common: CommonFlags,
    /// Token IDs or whole tokens
    #[arg(required = true, value_name = "TOKEN")]
    tokens: Vec<String>,
}

/// Parameters for creating a token.
#[derive(Debug, Clone)]
pub struct NewToken {
    pub purpose: TokenPurpose,
    /// The master that the joining host replaces.
    pub replaces: Option<String>,
    pub ttl: SignedDuration,
    pub description: String,
}

impl Default for NewToken {
    fn default() -> Self {
        let ttl = SignedDuration::from_hours(24);
        Self { purpose: TokenPurpose::default(), replaces: None, ttl, description: String::new() }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Token {
    /// The whole token. Shown only once.
    pub token: String,
    pub id: String,
    pub expiration: String,
}

/// Parses a time to live of at least a minute and at most 30 days.
pub(crate) fn parse_ttl(text: &str) -> Result<SignedDuration, String> {
    let has_one_unit = text.matches(char::is_alphabetic).count() == 1;
    let ttl =
        duration::parse_interval(text).filter(|_| has_one_unit).ok_or("use a number and s, m, h or d, such as 24h")?;
    match i64::try_from(ttl.as_secs()) {
        Ok(seconds) if (60..=30 * 86_400).contains(&seconds) => Ok(SignedDuration::from_secs(seconds)),
        _ => Err("use at least 1m and at most 30d".to_owned()),
    }
}

pub(super) async fn run(command: TokenCommand) -> anyhow::Result<ExitCode> {
    match command {
        TokenCommand::Create(options) => create(&options).await,
        TokenCommand::List(common) => list(&common).await,
        TokenCommand::Revoke(options) => revoke(&options).await,
    }
}

/// Generates a token and stores its hash in the cluster.
///
/// # Errors
/// Fails if the server rejects it, or the kubeconfig has no CA to pin.
pub async fn create_token(cluster: &Cluster, target: &Target, new: &NewToken) -> anyhow::Result<Token> {
    let pin = ca_pin(cluster, target).await?;

    let id = random_string(6);
    let secret = random_string(32);
    let hash: String = Sha256::digest(secret.as_bytes()).iter().map(|byte| format!("{byte:02x}")).collect();
    let end = Timestamp::now().checked_add(new.ttl).context("time to live is out of range")?;
    let expiration = format!("{:.0}", end);

    let mut data = json!({
        "token-id": id, "token-hash": hash, "expiration": expiration,
        "usage-raftsman-join": if new.purpose == TokenPurpose::Master { "master" } else { "node" },
        "description": new.description,
    });
    if let Some(replaces) = &new.replaces {
        super::resolve_member_id(cluster, replaces).await?;
        data["replaces"] = replaces.as_str().into();
    }

    let secret_object = json!({
        "apiVersion": "v1", "kind": "Secret", "type": SECRET_TYPE, "stringData": data,
        "metadata": { "name": format!("{SECRET_NAME_PREFIX}{id}"), "namespace": "kube-system" },
    });
    let path = format!("{SECRETS_PATH}?fieldManager=raftsman-members");
    cluster.write(Method::POST, &path, "application/json", &secret_object).await?;

    Ok(Token { token: format!("{id}.{secret}.{pin}"), id, expiration })
}

/// Hash of the CA that the kubeconfig trusts. Of several, as during a rotation, the one that masters show to joining hosts.
async fn ca_pin(cluster: &Cluster, target: &Target) -> anyhow::Result<String> {
    let roots = Access::find(target).await?.config.root_cert.unwrap_or_default();
    match roots.as_slice() {
        [] => bail!("the kubeconfig has no certificate-authority-data: a token needs the CA's hash"),
        [ca] => Ok(raftsman_pki::pin_der(ca)?),
        _ => {
            let response: raftsman_config::CaResponse = serde_json::from_value(cluster.read("/raftsman/v1/ca").await?)?;
            Ok(raftsman_pki::pin(&response.certificate)?)
        }
    }
}

fn random_string(count: usize) -> String {
    const ALPHABET: &[u8] = b"abcdefghijklmnopqrstuvwxyz0123456789";
    // A cryptographically secure generator, seeded and reseeded by the OS.
    let mut random = rand::rng();
    (0..count).map(|_| char::from(ALPHABET[random.random_range(0..ALPHABET.len())])).collect()
}

pub(super) fn join_command(cluster: &Cluster, token: &Token, purpose: TokenPurpose) -> String {
    let server = cluster.masters().servers().next().and_then(|server| server.authority()).map(ToString::to_string);
    let server = server.unwrap_or_else(|| "MASTER:6443".to_owned());
    let node = if purpose == TokenPurpose::Node { " --node" } else { "" };
    format!("raftsman serve --join {server} --token {}{node}", token.token)
}

async fn create(options: &CreateOptions) -> anyhow::Result<ExitCode> {
    let cluster = options.common.choice.open().await?;
    let purpose = if options.node { TokenPurpose::Node } else { TokenPurpose::Master };
    let new = NewToken {
        purpose,
        replaces: options.replaces.clone(),
        ttl: options.ttl,
        description: options.description.clone(),
    };

    let created = create_token(&cluster, &options.common.choice.target()?, &new).await?;
    if !options.common.print_if_json(&json!(created))? {
        raftsman_client::outln!("{}", created.token);
        eprintln!(
            "\nValid for one host until {}. Run this on the host:\n  {}",
            created.expiration,
            join_command(&cluster, &created, purpose)
        );
    }

    Ok(ExitCode::SUCCESS)
}

fn field(secret: &Value, name: &str) -> String {
    let bytes = STANDARD.decode(secret["data"][name].as_str().unwrap_or_default()).unwrap_or_default();
    String::from_utf8_lossy(&bytes).into_owned()
}

/// One row per token: ID, purpose, expiration, used by, description.
pub(super) fn token_rows(secrets: &Value, now: Timestamp) -> Vec<[String; 5]> {
    let all = secrets["items"].as_array().into_iter().flatten();
    all.filter(|secret| !field(secret, "token-hash").is_empty())
        .map(|secret| {
            let end = field(secret, "expiration");
            let expired = end.parse::<Timestamp>().is_ok_and(|end| end <= now);

            let replaces = field(secret, "replaces");
            let mut purpose = field(secret, "usage-raftsman-join");
            if !replaces.is_empty() {
                purpose = format!("{purpose} for {replaces}");
            }

            let used_by = field(secret, "used-by");
            let used = if used_by.is_empty() { "-".to_owned() } else { used_by };
            let end = if expired { format!("{end} (ended)") } else { end };

            [field(secret, "token-id"), purpose, end, used, field(secret, "description")]
        })
        .collect()
}

async fn list(common: &CommonFlags) -> anyhow::Result<ExitCode> {
    let cluster = common.choice.open().await?;
    let secrets = cluster.read(&format!("{SECRETS_PATH}?fieldSelector=type%3Dbootstrap.kubernetes.io%2Ftoken")).await?;
    let rows = token_rows(&secrets, Timestamp::now());

    let names = ["id", "purpose", "expiration", "usedBy", "description"];
    let as_json: Vec<Value> =
        rows.iter().map(|row| names.iter().zip(row).map(|(n, v)| ((*n).to_owned(), json!(v))).collect()).collect();
    if !common.print_if_json(&json!(as_json))? {
        let mut lines = vec![["ID", "PURPOSE", "EXPIRES", "USED BY", "DESCRIPTION"].map(str::to_owned)];
        lines.extend(rows);
        raftsman_client::out!("{}", columns(&lines));
    }

    Ok(ExitCode::SUCCESS)
}

async fn revoke(options: &RevokeOptions) -> anyhow::Result<ExitCode> {
    let cluster = options.common.choice.open().await?;
    let mut errors = ErrorReporter::default();

    for token in &options.tokens {
        let id = token.split('.').next().unwrap_or_default();
        let is_valid = !id.is_empty() && id.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit());
        if !is_valid {
            errors.report(&anyhow::anyhow!("{id:?} is not a valid token ID"));
            continue;
        }

        match cluster
            .write(Method::DELETE, &format!("{SECRETS_PATH}/{SECRET_NAME_PREFIX}{id}"), "application/json", &json!({}))
            .await
        {
            Ok(_) => raftsman_client::outln!("token {id} revoked"),
            Err(error) if error.code() == Some(404) => errors.report(&anyhow::anyhow!("there is no token {id}")),
            Err(error) => errors.report(&error.into()),
        }
    }

    Ok(errors.exit_code())
}
