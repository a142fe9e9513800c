//! `raftsman federation grant` and `raftsman federation move`.

use crate::masters::ClusterChoice;
use crate::resources::{Catalog, parse_arguments};
use anyhow::{Context as _, bail, ensure};
use clap::Args;
use http::Method;
use raftsman_api::placement::user_name;
use raftsman_federation::placement::MOVE_ANNOTATION;
use serde_json::{Value, json};
use std::process::ExitCode;

const RBAC_GROUP: &str = "rbac.authorization.k8s.io";
const GRANT_NAME: &str = "raftsman-federation";
const EXPORTS_GRANT_NAME: &str = "raftsman-federation-exports";

/// `raftsman federation grant`.
#[derive(Debug, Args)]
pub struct GrantOptions {
    #[command(flatten)]
    choice: ClusterChoice,
    /// Namespace that the hub may place objects in; created if missing
    #[arg(value_name = "NAMESPACE", value_parser = parse_name)]
    granted: String,
    /// ClusterRole to bind in that namespace
    #[arg(long, value_name = "NAME", default_value = "edit")]
    cluster_role: String,
}

/// `raftsman federation move`.
#[derive(Debug, Args)]
pub struct MoveOptions {
    #[command(flatten)]
    choice: ClusterChoice,
    /// The template on the hub, such as statefulset/db
    #[arg(value_name = "TYPE/NAME")]
    template: String,
    /// Cluster to leave. If it is silent, make sure that it no longer runs the workload
    #[arg(long, value_name = "CLUSTER", value_parser = parse_name)]
    from: String,
    /// Cluster that gets the replicas; data is not copied
    #[arg(long, value_name = "CLUSTER", value_parser = parse_name)]
    to: String,
}

fn parse_name(text: &str) -> Result<String, String> {
    let is_valid = (1..=63).contains(&text.len())
        && text.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-');
    is_valid.then(|| text.to_owned()).ok_or_else(|| "use 1 to 63 lowercase letters, digits and '-'".to_owned())
}

pub async fn grant(options: &GrantOptions) -> anyhow::Result<ExitCode> {
    let cluster = options.choice.open().await?;
    let name = &options.granted;
    let role = &options.cluster_role;

    let role_path = format!("/apis/{RBAC_GROUP}/v1/clusterroles/{role}");
    cluster.read(&role_path).await.with_context(|| format!("cannot read the ClusterRole {role}"))?;

    let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}});
    match cluster.write(Method::POST, "/api/v1/namespaces", "application/json", &namespace).await {
        Err(error) if error.code() != Some(409) => return Err(error.into()),
        _ => {}
    }

    for (plural, object) in grant_objects(name, role) {
        let object_name = object["metadata"]["name"].as_str().unwrap_or_default();
        let path =
            format!("/apis/{RBAC_GROUP}/v1/namespaces/{name}/{plural}/{object_name}?fieldManager=raftsman-grant");
        let applied = cluster.write(Method::PATCH, &path, "application/apply-patch+yaml", &object).await;
        applied.with_context(|| format!("cannot write {plural}/{object_name}; to change a grant, delete it first"))?;
    }

    raftsman_client::outln!("The hub may now place objects in namespace {name}, with the permissions of {role}.");
    Ok(ExitCode::SUCCESS)
}

/// The default roles do not cover ServiceExports, which are custom resources.
fn grant_objects(namespace: &str, cluster_role: &str) -> [(&'static str, Value); 3] {
    let api_version = format!("{RBAC_GROUP}/v1");
    let binding = |name: &str, kind: &str, role: &str| {
        json!({
            "apiVersion": api_version,
            "kind": "RoleBinding",
            "metadata": {"name": name},
            "roleRef": {"apiGroup": RBAC_GROUP, "kind": kind, "name": role},
            "subjects": [{"apiGroup": RBAC_GROUP, "kind": "User", "name": user_name(namespace)}],
        })
    };

    let verbs = ["create", "patch", "delete"];
    let exports = json!({
        "apiVersion": api_version,
        "kind": "Role",
        "metadata": {"name": EXPORTS_GRANT_NAME},
        "rules": [{"apiGroups": ["multicluster.x-k8s.io"], "resources": ["serviceexports"], "verbs": verbs}],
    });

    [
        ("rolebindings", binding(GRANT_NAME, "ClusterRole", cluster_role)),
        ("roles", exports),
        ("rolebindings", binding(EXPORTS_GRANT_NAME, "Role", EXPORTS_GRANT_NAME)),
    ]
}

pub async fn move_replicas(options: &MoveOptions) -> anyhow::Result<ExitCode> {
    let MoveOptions { choice, template, from, to } = options;
    ensure!(from != to, "--from and --to name the same cluster");
    let cluster = choice.open().await?;
    let namespace = cluster.namespace();
    let policies = format!("/apis/federation.raftsman.io/v1alpha1/namespaces/{namespace}/placementpolicies");
    let policies = cluster.read(&policies).await.context("cannot list PlacementPolicies; run this on the hub")?;
    check_clusters(&policies, namespace, from, to)?;

    let catalog = Catalog::fetch(&cluster).await?;
    let selections = parse_arguments(&catalog, std::slice::from_ref(template))?;
    let Some((selection, name)) = selections.first().and_then(|first| Some((first, first.names.first()?))) else {
        bail!("specify the template as TYPE/NAME, such as statefulset/db");
    };
    let path = selection.resource.object_path(selection.namespace(&cluster), name);
    let patch = json!({"metadata": {"annotations": {MOVE_ANNOTATION: format!("{from}={to}")}}});
    cluster.write(Method::PATCH, &path, "application/merge-patch+json", &patch).await?;
    raftsman_client::outln!(
        "Requested the move of {} from {from} to {to}. `kubectl -n {namespace} describe placementpolicies` shows its progress.",
        selection.resource.qualified(name)
    );
    Ok(ExitCode::SUCCESS)
}

/// Catches mistakes early. The hub checks the move again, and reports an error in the policy's status.
fn check_clusters(policies: &Value, namespace: &str, from: &str, to: &str) -> anyhow::Result<()> {
    let policies = policies["items"].as_array().into_iter().flatten();
    let clusters: Vec<&Value> =
        policies.filter_map(|policy| policy["status"]["clusters"].as_array()).flatten().collect();
    let find = |name: &str| clusters.iter().find(|cluster| cluster["name"] == name).copied();
    ensure!(find(from).is_some(), "no PlacementPolicy in namespace {namespace} places anything in {from}");
    let Some(destination) = find(to) else {
        bail!("no PlacementPolicy in namespace {namespace} selects {to}; add it to spec.clusters first");
    };
    ensure!(destination["healthy"] == true, "{to} is not healthy; see `raftsman federation status`");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn move_needs_a_known_source_and_a_healthy_destination() {
        let clusters = json!([{"name": "a", "healthy": false}, {"name": "b", "healthy": true}]);
        let policies = json!({"items": [{"status": {"clusters": clusters}}, {}]});
        let error = |from, to| check_clusters(&policies, "shop", from, to).err().map(|error| error.to_string());
        assert_eq!(error("a", "b"), None);
        assert!(error("b", "a").unwrap().contains("a is not healthy"));
        assert!(error("a", "x").unwrap().contains("add it to spec.clusters"));
        assert!(error("x", "b").unwrap().contains("places anything in x"));
    }
}
