//! The `ServiceAccount` plugin: gives every pod a service account and mounts its token, unless the pod or the account
//! opts out. An account can also restrict the Secrets of its pods.
//!
//! Mirrors Kubernetes' `plugin/pkg/admission/serviceaccount/admission.go`.

use super::mountable_secrets::MountableSecrets;
use super::node_restriction::references_secret;
use super::{AdmissionContext, AdmissionPlugin, Operation, Reads};
use crate::auth::{MIRROR_ANNOTATION, POD_TOKEN_EXPIRATION_SECS};
use crate::webhook_client::PlanError;
use crate::write::Effects;
use raftsman_api::volumes::TOKEN_VOLUME_PREFIX;
use raftsman_apimachinery::status::Status;
use raftsman_apimachinery::value::{At, list_mut, push, set};
use raftsman_apimachinery::{meta, names};
use raftsman_resources::kind::Subresource;
use raftsman_state::{Key, Resource};
use serde_json::{Value, json};

const RESOURCE: &str = "serviceaccounts";

pub(super) struct ServiceAccount;

/// Where clients look for the token, the CA certificate and their namespace.
const TOKEN_MOUNT_PATH: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

impl AdmissionPlugin for ServiceAccount {
    fn name(&self) -> &'static str {
        "ServiceAccount"
    }

    fn reads(&self) -> Reads {
        Reads::resources(&[RESOURCE])
    }

    fn mutate(&self, review: &mut AdmissionContext<'_>) -> Result<(), PlanError> {
        if !review.creates("pods") || meta::annotation(review.object, MIRROR_ANNOTATION).is_some() {
            return Ok(());
        }

        if review.object.text("spec.serviceAccountName").is_empty() {
            set(review.object, "spec.serviceAccountName", "default");
        }
        let name = review.object.text("spec.serviceAccountName").to_owned();
        set(review.object, "spec.serviceAccount", name.as_str());

        let account = find_account(review)?;
        apply(&account, review.object, review.context.random());

        check_secrets(review, &account)
    }

    fn validate(&self, review: &AdmissionContext<'_>, _: &mut Effects) -> Result<(), PlanError> {
        if !review.target.is_core("pods") {
            return Ok(());
        }

        // A mirror pod that shed its annotation would count as scheduled, and get credentials.
        let mirror = meta::annotation(review.object, MIRROR_ANNOTATION);
        let before = review.old.filter(|_| review.operation == Operation::Update);
        if before.is_some_and(|old| meta::annotation(old, MIRROR_ANNOTATION) != mirror) {
            return Err(forbidden(review, "the mirror pod annotation may not be added, changed or removed"));
        }

        if review.creates("pods") && mirror.is_some() {
            return check_mirror_pod(review);
        }
        if review.creates("pods") || review.target.subresource == Some(Subresource::EphemeralContainers) {
            return check_secrets(review, &find_account(review)?);
        }
        Ok(())
    }
}

fn forbidden(review: &AdmissionContext<'_>, reason: &str) -> PlanError {
    Status::forbidden("", "pods", &review.target.name, reason).into()
}

/// The service account of the pod under review.
fn find_account(review: &AdmissionContext<'_>) -> Result<Value, PlanError> {
    let namespace = &review.target.namespace;
    let name = review.object.text("spec.serviceAccountName");

    match review.context.view.get(&Key::new(&Resource::from(RESOURCE), namespace, name)) {
        Some(account) => Ok(serde_json::from_slice(&account.json()).unwrap_or_default()),
        // A controller creates a new namespace's default account within moments; the pod need not wait for it.
        None if name == "default" => Ok(Value::Null),
        None => {
            let reason = format!("serviceaccount {name:?} not found");
            Err(forbidden(review, &format!("error looking up service account {namespace}/{name}: {reason}")))
        }
    }
}

/// Checks the Secrets of a new pod, or of a stored pod's ephemeral containers.
fn check_secrets(review: &AdmissionContext<'_>, account: &Value) -> Result<(), PlanError> {
    let Some(mountable) = MountableSecrets::of(account) else { return Ok(()) };

    let checked = match review.operation {
        Operation::Create => mountable.check_new_pod(review.object),
        _ => mountable.check_containers(review.object, "spec.ephemeralContainers"),
    };
    checked.map_err(|error| forbidden(review, &error.to_string()))
}

fn check_mirror_pod(review: &AdmissionContext<'_>) -> Result<(), PlanError> {
    let pod = &*review.object;

    let mut sources = pod.list("spec.volumes").iter().flat_map(|volume| volume.list("projected.sources"));
    if !pod.text("spec.serviceAccountName").is_empty() || sources.any(|source| source.has("serviceAccountToken")) {
        return Err(forbidden(review, "a mirror pod may not reference service accounts"));
    }

    if references_secret(pod) {
        return Err(forbidden(review, "a mirror pod may not reference secrets"));
    }
    Ok(())
}

/// Adds the account's token and image pull secrets to a pod.
fn apply(account: &Value, pod: &mut Value, random: impl FnMut() -> u32) {
    // The pod's setting takes precedence.
    let automount = [pod.at("spec.automountServiceAccountToken"), account.at("automountServiceAccountToken")];
    if automount.into_iter().find_map(Value::as_bool).unwrap_or(true) {
        mount_token(pod, random);
    }
    let secrets = account.list("imagePullSecrets");
    if pod.list("spec.imagePullSecrets").is_empty() && !secrets.is_empty() {
        set(pod, "spec.imagePullSecrets", secrets.to_vec());
    }
}

/// Mounts the token in every container that has nothing else mounted at its path.
fn mount_token(pod: &mut Value, random: impl FnMut() -> u32) {
    let mut volumes = pod.list("spec.volumes").iter().map(|volume| volume.text("name"));
    let existing = volumes.find(|name| name.starts_with(TOKEN_VOLUME_PREFIX)).map(str::to_owned);
    let name = existing.clone().unwrap_or_else(|| names::generate(TOKEN_VOLUME_PREFIX, random));

    let mut mounted = false;
    for list in ["spec.initContainers", "spec.containers"] {
        for container in list_mut(pod, list) {
            if container.list("volumeMounts").iter().any(|mount| mount.text("mountPath") == TOKEN_MOUNT_PATH) {
                continue;
            }
            push(container, "volumeMounts", json!({ "name": name, "readOnly": true, "mountPath": TOKEN_MOUNT_PATH }));
            mounted = true;
        }
    }

    if mounted && existing.is_none() {
        push(pod, "spec.volumes", token_volume(&name));
    }
}

fn token_volume(name: &str) -> Value {
    let namespace =
        json!({ "path": "namespace", "fieldRef": { "apiVersion": "v1", "fieldPath": "metadata.namespace" } });
    json!({ "name": name, "projected": { "defaultMode": 0o644, "sources": [
        { "serviceAccountToken": { "expirationSeconds": POD_TOKEN_EXPIRATION_SECS, "path": "token" } },
        { "configMap": { "name": "kube-root-ca.crt", "items": [{ "key": "ca.crt", "path": "ca.crt" }] } },
        { "downwardAPI": { "items": [namespace] } },
    ] } })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pod(spec: &Value) -> Value {
        let mut pod = json!({ "spec": { "containers": [{ "name": "c" }], "initContainers": [{ "name": "i" }] } });
        for (field, value) in spec.as_object().into_iter().flatten() {
            pod["spec"][field] = value.clone();
        }
        pod
    }

    fn admitted_pod(account: &Value, spec: &Value) -> Value {
        let mut pod = pod(spec);
        apply(account, &mut pod, || 0);
        pod
    }

    #[test]
    fn mounts_token_unless_pod_or_account_opts_out() {
        let automount = |automount: Option<bool>| {
            automount.map_or(json!({}), |automount| json!({ "automountServiceAccountToken": automount }))
        };

        for (account, pod, mounted) in [
            (None, None, true),
            (Some(false), None, false),
            (Some(true), Some(false), false),
            (Some(false), Some(true), true),
        ] {
            let admitted = admitted_pod(&automount(account), &automount(pod));
            assert_eq!(admitted.list("spec.volumes").len(), usize::from(mounted), "{account:?} {pod:?}");
        }

        let admitted = admitted_pod(&Value::Null, &json!({}));
        assert_eq!(admitted["spec"]["volumes"][0]["name"], "kube-api-access-bbbbb");
        for list in ["containers", "initContainers"] {
            let mount = json!([{ "name": "kube-api-access-bbbbb", "readOnly": true, "mountPath": TOKEN_MOUNT_PATH }]);
            assert_eq!(admitted["spec"][list][0]["volumeMounts"], mount);
        }
    }

    #[test]
    fn keeps_existing_mount_at_token_path() {
        let own = json!([{ "name": "mine", "mountPath": TOKEN_MOUNT_PATH }]);
        let spec = json!({ "initContainers": [], "containers": [{ "name": "c", "volumeMounts": own }] });
        assert_eq!(admitted_pod(&Value::Null, &spec), pod(&spec));
    }

    #[test]
    fn inherits_pull_secrets_if_pod_has_none() {
        let account = json!({ "imagePullSecrets": [{ "name": "theirs" }], "automountServiceAccountToken": false });
        assert_eq!(admitted_pod(&account, &json!({}))["spec"]["imagePullSecrets"], account["imagePullSecrets"]);
        let own = json!({ "imagePullSecrets": [{ "name": "own" }] });
        assert_eq!(admitted_pod(&account, &own), pod(&own));
    }
}
