//! `raftsman access`: gives a person a kubeconfig for one namespace, and takes it back.

mod grant;

use crate::masters::ClusterChoice;
use anyhow::{Context, ensure};
use clap::{Args, Subcommand};
use grant::{EXPIRY_ANNOTATION, Grant, PERSON_LABEL};
use http::Method;
use jiff::Timestamp;
use raftsman_api::access::ACCOUNTS_NAMESPACE;
use raftsman_apimachinery::value::At as _;
use raftsman_client::connect::{ClientError, Cluster};
use raftsman_client::duration_flags::parse_days;
use raftsman_client::kubeconfig::{Access, token_kubeconfig};
use raftsman_client::outln;
use raftsman_client::output::{columns, write_verbatim};
use serde_json::{Value, json};
use std::process::ExitCode;
use std::time::Duration;

const RBAC_PATH: &str = "/apis/rbac.authorization.k8s.io/v1";
/// The API issues no token for less.
const MIN_LIFETIME: Duration = Duration::from_secs(600);

/// Subcommands of `raftsman access`.
#[derive(Debug, Subcommand)]
pub enum AccessCommand {
    /// Print a kubeconfig for the namespace of -n; replaces the person's earlier one
    Grant(GrantOptions),
    /// Invalidate a person's kubeconfig for the namespace of -n
    Revoke(PersonOptions),
    /// List who was granted access to which namespace
    List(ClusterChoice),
}

/// A person, and the namespace of `-n`.
#[derive(Debug, Args)]
pub struct PersonOptions {
    /// A name for the person, of lower-case letters, digits and -
    person: String,
    #[command(flatten)]
    choice: ClusterChoice,
}

/// Options of `grant`.
#[derive(Debug, Args)]
pub struct GrantOptions {
    #[command(flatten)]
    whom: PersonOptions,
    /// The ClusterRole that applies in the namespace, such as view, edit or admin
    #[arg(long, value_name = "NAME", default_value = "edit")]
    role: String,
    /// How long the kubeconfig is valid
    #[arg(long = "for", value_name = "DURATION", default_value = "30d", value_parser = parse_days)]
    lifetime: Duration,
}

pub(crate) async fn run(command: AccessCommand) -> anyhow::Result<ExitCode> {
    match command {
        AccessCommand::Grant(options) => grant(&options).await?,
        AccessCommand::Revoke(options) => revoke(&options).await?,
        AccessCommand::List(choice) => list(&choice.open().await?).await?,
    }
    Ok(ExitCode::SUCCESS)
}

async fn grant(options: &GrantOptions) -> anyhow::Result<()> {
    ensure!(options.lifetime >= MIN_LIFETIME, "--for: must be at least 10m");
    let access = Access::find(&options.whom.choice.target()?).await?;
    let cluster = Cluster::from_access(&access)?;
    let grant = Grant::new(&options.whom.person, cluster.namespace())?;

    // The API would accept a binding of a role that does not exist.
    let role = crate::resources::escape(&options.role);
    ensure!(!role.is_empty(), "--role: name a ClusterRole, such as view, edit or admin");
    cluster.read(&format!("{RBAC_PATH}/clusterroles/{role}")).await?;
    cluster.read(&format!("/api/v1/namespaces/{}", cluster.namespace())).await?;

    let namespace = json!({ "metadata": { "name": ACCOUNTS_NAMESPACE } });
    match create(&cluster, "/api/v1/namespaces", &namespace).await {
        Err(error) if error.reason() != "AlreadyExists" => return Err(error.into()),
        _ => {}
    }

    // A token is tied to its account's UID, so a new account ends the tokens of an earlier, longer grant.
    remove(&cluster, &grant).await?;
    create(&cluster, &Grant::accounts_path(), &grant.account()).await?;
    let request = json!({ "spec": { "expirationSeconds": options.lifetime.as_secs() } });
    let issued = create(&cluster, &format!("{}/token", grant.account_path()), &request).await?;

    let expiry = issued.text("status.expirationTimestamp");
    create(&cluster, &grant.bindings_path(), &grant.binding(&options.role, expiry)).await?;

    let kubeconfig = token_kubeconfig(&access, &options.whom.person, issued.text("status.token"));
    write_verbatim(&serde_yaml::to_string(&kubeconfig)?);
    eprintln!("{} has the role {} in namespace {} until {expiry}", options.whom.person, options.role, access.namespace);
    Ok(())
}

async fn revoke(options: &PersonOptions) -> anyhow::Result<()> {
    let cluster = options.choice.open().await?;
    let person = &options.person;
    let namespace = cluster.namespace();

    let existed = remove(&cluster, &Grant::new(person, namespace)?).await?;
    ensure!(
        existed,
        "{person} was not granted access to namespace {namespace}; see `raftsman access list`, and pass -n"
    );

    outln!("the kubeconfig of {person} for namespace {namespace} is no longer valid");
    Ok(())
}

/// Returns whether any part of the grant existed. The binding goes last, so that an interrupted removal is still listed.
async fn remove(cluster: &Cluster, grant: &Grant<'_>) -> anyhow::Result<bool> {
    let mut existed = false;
    for path in [grant.account_path(), grant.binding_path()] {
        match cluster.write(Method::DELETE, &path, "application/json", &json!({})).await {
            Ok(_) => existed = true,
            Err(error) if error.code() == Some(404) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(existed)
}

async fn list(cluster: &Cluster) -> anyhow::Result<()> {
    let selector = crate::resources::escape(PERSON_LABEL);
    let bindings = cluster.read(&format!("{RBAC_PATH}/rolebindings?labelSelector={selector}")).await?;

    let mut rows = vec![["NAMESPACE", "PERSON", "ROLE", "EXPIRES"].map(str::to_owned)];
    for binding in bindings.list("items") {
        let metadata = &binding["metadata"];
        let expiry = metadata["annotations"][EXPIRY_ANNOTATION].as_str().unwrap_or("unknown");
        let is_expired = expiry.parse::<Timestamp>().is_ok_and(|expiry| expiry <= Timestamp::now());

        rows.push([
            metadata.text("namespace").to_owned(),
            metadata["labels"][PERSON_LABEL].as_str().context("a listed RoleBinding lacks its label")?.to_owned(),
            binding.text("roleRef.name").to_owned(),
            if is_expired { "expired" } else { expiry }.to_owned(),
        ]);
    }

    raftsman_client::out!("{}", columns(&rows));
    Ok(())
}

async fn create(cluster: &Cluster, path: &str, object: &Value) -> Result<Value, ClientError> {
    cluster.write(Method::POST, path, "application/json", object).await
}
