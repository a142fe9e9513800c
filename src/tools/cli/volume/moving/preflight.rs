//! Checks before a move changes anything, so that it does not stop the pods and then fail for a foreseeable reason.

use super::state::Request;
use crate::volume::api::{self, JSON, Kind};
use crate::volume::pod::{self, Access, HelperPod};
use anyhow::{Context, ensure};
use http::Method;
use k8s_openapi::api::core::v1::{Node, Pod};
use raftsman_api::node_affinity::matches_node;
use raftsman_api::taints::tolerates;
use raftsman_apimachinery::meta;
use raftsman_apimachinery::value::At;
use raftsman_client::connect::Cluster;
use raftsman_decode::decoded;
use serde_json::{Value, json};

const REVIEWS_PATH: &str = "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews";

/// Each kind with a subresource and the verbs that a move needs on it.
const PERMISSIONS: [(Kind, &str, &[&str]); 6] = [
    (Kind::Volume, "", &["get", "list", "patch"]),
    (Kind::Claim, "", &["list", "create", "patch", "delete"]),
    (Kind::Pod, "", &["list", "create", "delete"]),
    (Kind::Pod, "exec", &["get", "create"]),
    (Kind::Policy, "", &["get", "create", "delete"]),
    (Kind::PolicyBinding, "", &["get", "create", "delete"]),
];

pub(super) async fn check_permissions(cluster: &Cluster) -> anyhow::Result<()> {
    for (kind, subresource, verbs) in PERMISSIONS {
        for verb in verbs {
            let attributes = json!({
                "verb": verb, "group": kind.group(), "resource": kind.resource(), "subresource": subresource,
                "namespace": if kind.is_namespaced() { cluster.namespace() } else { "" },
            });
            let review = json!({
                "apiVersion": "authorization.k8s.io/v1", "kind": "SelfSubjectAccessReview",
                "spec": { "resourceAttributes": attributes },
            });

            let review = cluster.write(Method::POST, REVIEWS_PATH, JSON, &review).await?;
            ensure!(
                review.flag("status.allowed"),
                "you may not {verb} {}; ask an administrator, or copy the files with `raftsman volume export` and `import`",
                format!("{}/{subresource}", kind.resource()).trim_end_matches('/'),
            );
        }
    }
    Ok(())
}

/// `pods` are those of the claim's namespace.
pub(super) async fn check_destination(cluster: &Cluster, request: &Request, pods: &[Value]) -> anyhow::Result<()> {
    if let Some(class) = &request.class {
        // Volumes that an administrator creates may name a class that has no object.
        let volumes = api::list(cluster, &Kind::Volume.path(None)).await?;
        let exists = volumes.iter().any(|volume| volume.text("spec.storageClassName") == class)
            || api::find(cluster, Kind::Class, class).await?.is_some();
        ensure!(exists, "there is no storage class {class}; see `raftsman get storageclasses`");
    }

    if let Some(name) = &request.node {
        let node = api::find(cluster, Kind::Node, name).await?;
        let node = node.with_context(|| format!("there is no node {name}; see `raftsman get nodes`"))?;
        check_node(&node, pod::users(pods, &request.claim).filter(|pod| !pod::is_helper(pod)))?;
    }

    let helper = HelperPod {
        name: "raftsman-move",
        claim: &request.claim,
        access: Access::WriteNew,
        run_as: request.run_as.as_ref(),
        node: request.node.as_deref(),
        volume: None,
        neighbor: None,
    };
    let dry_run = format!("{}?dryRun=All", api::collection(cluster, Kind::Pod));
    cluster.write(Method::POST, &dry_run, JSON, &helper.manifest()).await.map_err(pod::explain_rejection)?;

    Ok(())
}

fn check_node<'a>(node: &Value, pods: impl Iterator<Item = &'a Value>) -> anyhow::Result<()> {
    let name = meta::name(node);
    ensure!(meta::condition_is_true(node, "Ready"), "node {name} is not ready");
    ensure!(!node.flag("spec.unschedulable"), "node {name} is cordoned, so the claim's pods could not start there");

    let node = decoded::<Node>(node.to_string().as_bytes())?;
    let labels = node.metadata.labels.unwrap_or_default();
    let taints = node.spec.and_then(|spec| spec.taints).unwrap_or_default();

    for pod in pods {
        let spec = decoded::<Pod>(pod.to_string().as_bytes())?.spec.unwrap_or_default();
        ensure!(
            matches_node(spec.node_selector.as_ref(), spec.affinity.as_ref(), name, &labels),
            "the nodeSelector or node affinity of pod {} excludes node {name}; change it, or stop the pod first",
            meta::name(pod)
        );

        // The helper pod tolerates every taint, so the move itself would succeed.
        for taint in taints.iter().filter(|taint| taint.effect != "PreferNoSchedule") {
            ensure!(
                spec.tolerations.iter().flatten().any(|toleration| tolerates(toleration, taint)),
                "pod {} does not tolerate the taint {} of node {name}; change that, or stop the pod first",
                meta::name(pod),
                taint.key
            );
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_whose_taint_excludes_the_pod_is_refused() {
        let node = json!({
            "metadata": { "name": "n2" },
            "spec": { "taints": [{ "key": "gpu", "effect": "NoSchedule" }, { "key": "slow", "effect": "PreferNoSchedule" }] },
            "status": { "conditions": [{ "type": "Ready", "status": "True" }] },
        });

        for (key, is_accepted) in [("gpu", true), ("slow", false)] {
            let spec = json!({ "containers": [], "tolerations": [{ "key": key, "operator": "Exists" }] });
            let pod = json!({ "metadata": { "name": "db" }, "spec": spec });
            assert_eq!(check_node(&node, std::iter::once(&pod)).is_ok(), is_accepted, "{key}");
        }
    }
}
