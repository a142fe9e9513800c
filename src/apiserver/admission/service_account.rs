//! Every pod runs as a service account, and has its token unless one of the two declines.

use super::node_restriction::references_secret;
use super::{Admission, Operation, Review};
use crate::auth::{MIRROR_ANNOTATION, OF_PODS};
use crate::outside::Halt;
use crate::write::Effects;
use raftsman_api::status::Status;
use raftsman_api::value::{At, list_mut, push, set};
use raftsman_api::volumes::TOKEN_VOLUME;
use raftsman_api::{meta, names};
use raftsman_state::{Key, Resource};
use serde_json::{Value, json};

/// Upstream's `ServiceAccount`.
pub(super) struct ServiceAccount;

/// Where clients look for the token, the API's certificate and their namespace.
const PLACE: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

impl Admission for ServiceAccount {
    fn name(&self) -> &'static str {
        "ServiceAccount"
    }

    fn mutate(&self, review: &mut Review<'_>) -> Result<(), Halt> {
        if !review.creates("pods") {
            return Ok(());
        }
        let refused = |why: &str| Err(Status::forbidden("", "pods", &review.target.name, why).into());
        if meta::annotation(review.object, MIRROR_ANNOTATION).is_some() {
            return Ok(());
        }
        if review.object.text("spec.serviceAccountName").is_empty() {
            set(review.object, "spec.serviceAccountName", "default");
        }
        let name = review.object.text("spec.serviceAccountName").to_owned();
        set(review.object, "spec.serviceAccount", name.as_str());
        let namespace = &review.target.namespace;
        let found = review.known.view.get(&Key::new(&Resource::from("serviceaccounts"), namespace, &name));
        let account: Value = match found {
            Some(account) => serde_json::from_slice(&account.json).unwrap_or_default(),
            // A new namespace's own account is made by a controller within moments: a pod need not wait for it.
            None if name == "default" => Value::Null,
            None => {
                let why = format!("serviceaccount {name:?} not found");
                return refused(&format!("error looking up service account {namespace}/{name}: {why}"));
            }
        };
        apply(&account, review.object, review.known.random());
        Ok(())
    }

    fn validate(&self, review: &Review<'_>, _: &mut Effects) -> Result<(), Halt> {
        if !review.target.is_core("pods") {
            return Ok(());
        }
        let refused = |why: &str| Err(Status::forbidden("", "pods", &review.target.name, why).into());
        let pod = &*review.object;
        let mirror = meta::annotation(pod, MIRROR_ANNOTATION);
        // A mirror pod that shed its annotation would count as scheduled, and get credentials.
        let before = review.old.filter(|_| review.operation == Operation::Update);
        if before.is_some_and(|old| meta::annotation(old, MIRROR_ANNOTATION) != mirror) {
            return refused("the mirror pod annotation may not be added, changed or removed");
        }
        if mirror.is_none() || !review.creates("pods") {
            return Ok(());
        }
        let mut sources = pod.list("spec.volumes").iter().flat_map(|volume| volume.list("projected.sources"));
        if !pod.text("spec.serviceAccountName").is_empty() || sources.any(|source| source.has("serviceAccountToken")) {
            return refused("a mirror pod may not reference service accounts");
        }
        if references_secret(pod) { refused("a mirror pod may not reference secrets") } else { Ok(()) }
    }
}

/// What the account gives its pods: its token and its pull secrets.
fn apply(account: &Value, pod: &mut Value, random: impl FnMut() -> u32) {
    // The pod's own word comes first.
    let words = [pod.at("spec.automountServiceAccountToken"), account.at("automountServiceAccountToken")];
    if words.into_iter().find_map(Value::as_bool).unwrap_or(true) {
        mount(pod, random);
    }
    let secrets = account.list("imagePullSecrets");
    if pod.list("spec.imagePullSecrets").is_empty() && !secrets.is_empty() {
        set(pod, "spec.imagePullSecrets", secrets.to_vec());
    }
}

/// Mounts the token in every container that has nothing else at its place.
fn mount(pod: &mut Value, random: impl FnMut() -> u32) {
    let mut volumes = pod.list("spec.volumes").iter().map(|volume| volume.text("name"));
    let given = volumes.find(|name| name.starts_with(TOKEN_VOLUME)).map(str::to_owned);
    let name = given.clone().unwrap_or_else(|| names::generate(TOKEN_VOLUME, random));
    let mut mounted = false;
    for list in ["spec.initContainers", "spec.containers"] {
        for container in list_mut(pod, list) {
            if container.list("volumeMounts").iter().any(|mount| mount.text("mountPath") == PLACE) {
                continue;
            }
            push(container, "volumeMounts", json!({ "name": name, "readOnly": true, "mountPath": PLACE }));
            mounted = true;
        }
    }
    if mounted && given.is_none() {
        push(pod, "spec.volumes", volume(&name));
    }
}

fn volume(name: &str) -> Value {
    let namespace =
        json!({ "path": "namespace", "fieldRef": { "apiVersion": "v1", "fieldPath": "metadata.namespace" } });
    json!({ "name": name, "projected": { "defaultMode": 0o644, "sources": [
        { "serviceAccountToken": { "expirationSeconds": OF_PODS, "path": "token" } },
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

    fn given(account: &Value, spec: &Value) -> Value {
        let mut pod = pod(spec);
        apply(account, &mut pod, || 0);
        pod
    }

    #[test]
    fn the_token_is_mounted_unless_pod_or_account_declines() {
        let word = |word: Option<bool>| word.map_or(json!({}), |word| json!({ "automountServiceAccountToken": word }));
        for (account, pod, mounted) in [
            (None, None, true),
            (Some(false), None, false),
            (Some(true), Some(false), false),
            (Some(false), Some(true), true),
        ] {
            let given = given(&word(account), &word(pod));
            assert_eq!(given.list("spec.volumes").len(), usize::from(mounted), "{account:?} {pod:?}");
        }
        let given = given(&Value::Null, &json!({}));
        assert_eq!(given["spec"]["volumes"][0]["name"], "kube-api-access-bbbbb");
        for list in ["containers", "initContainers"] {
            let mount = json!([{ "name": "kube-api-access-bbbbb", "readOnly": true, "mountPath": PLACE }]);
            assert_eq!(given["spec"][list][0]["volumeMounts"], mount);
        }
    }

    #[test]
    fn what_is_mounted_there_already_stays() {
        let own = json!([{ "name": "mine", "mountPath": PLACE }]);
        let spec = json!({ "initContainers": [], "containers": [{ "name": "c", "volumeMounts": own }] });
        assert_eq!(given(&Value::Null, &spec), pod(&spec));
    }

    #[test]
    fn pull_secrets_are_the_accounts_where_the_pod_names_none() {
        let account = json!({ "imagePullSecrets": [{ "name": "theirs" }], "automountServiceAccountToken": false });
        assert_eq!(given(&account, &json!({}))["spec"]["imagePullSecrets"], account["imagePullSecrets"]);
        let own = json!({ "imagePullSecrets": [{ "name": "own" }] });
        assert_eq!(given(&account, &own), pod(&own));
    }
}
