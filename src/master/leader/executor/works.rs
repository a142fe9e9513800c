//! Executes the writes for a federation's Works, with only the permissions that this cluster's administrator granted.

use raftsman_api::placement::user_name;
use raftsman_apimachinery::status::Status;
use raftsman_apimachinery::value::{At as _, set};
use raftsman_apiserver::auth::UserInfo;
use raftsman_apiserver::write::{
    Api, Caller, DeleteOptions, FieldValidation, Preconditions, Propagation, Target, WriteOptions,
};
use raftsman_federation::placement::{FIELD_MANAGER, Operation, WorkRequest};
use raftsman_reconciler::ExecuteError;
use serde::Deserialize as _;
use serde_json::Value;

pub(super) async fn execute(api: &Api, term: Option<u64>, request: &Value) -> Result<(), ExecuteError> {
    let request = WorkRequest::deserialize(request).map_err(|error| ExecuteError::Rejected(error.to_string()))?;
    let target = resolve(api, &request)?;

    let user = UserInfo::named(user_name(&request.target_namespace));
    let verb = match (&request.operation, &request.uid) {
        (Operation::Delete, _) => "delete",
        (Operation::Apply(_), Some(_)) => "patch",
        (Operation::Apply(_), None) => "create",
    };
    api.authorize_write(&user, verb, &target).map_err(|denied| {
        let remedy = match target.info().namespaced {
            true => format!("run `raftsman federation grant {}` on this member", request.target_namespace),
            false => "bind a ClusterRole to this user on this member".to_owned(),
        };
        ExecuteError::Rejected(format!("{}; {remedy}", denied.message))
    })?;

    let caller = Caller { term, ..Caller::system(user.name, FIELD_MANAGER) };
    let result = match request.operation {
        Operation::Apply(manifest) => apply(api, &caller, &target, manifest, request.uid).await,
        Operation::Delete => {
            // The object stays until its pods are gone, so that the Work is not reported as removed earlier.
            let has_pods = ["apps", "batch"].contains(&target.info().group) || target.is_core("replicationcontrollers");
            let options = DeleteOptions {
                propagation: Some(if has_pods { Propagation::Foreground } else { Propagation::Background }),
                preconditions: Preconditions { uid: request.uid, resource_version: None },
                ..DeleteOptions::default()
            };
            api.delete(&caller, &target, &options).await.map(drop)
        }
    };

    result.map_err(|status| execute_error(&target, status))
}

fn resolve(api: &Api, request: &WorkRequest) -> Result<Target, ExecuteError> {
    let key = &request.key;
    let kinds = api.kinds(&api.store().view());
    let group = key.resource.group();
    let plural = key.resource.plural();

    let kind = match &request.operation {
        Operation::Apply(manifest) => {
            let version = manifest.text("apiVersion").rsplit('/').next().unwrap_or_default();
            kinds.by_resource(group, version, plural)
        }
        Operation::Delete => kinds.stored(group, plural),
    };
    let kind = kind.ok_or_else(|| {
        ExecuteError::Rejected(format!("this member does not serve {} in this version; add its CRD", key.resource))
    })?;

    let target = Target::new(kind.clone(), key.namespace(), key.name());
    if target.key() != *key || target.info().namespaced == key.namespace().is_empty() {
        let message = format!("{} have another scope on this member than on the hub", key.resource);
        return Err(ExecuteError::Rejected(message));
    }

    Ok(target)
}

/// Only an object that the Work owns has a `uid`. Without one, no field is taken from another manager.
async fn apply(
    api: &Api,
    caller: &Caller,
    target: &Target,
    mut manifest: Value,
    uid: Option<String>,
) -> Result<(), Status> {
    let options = WriteOptions {
        manager: Some(FIELD_MANAGER.to_owned()),
        force: uid.is_some(),
        validation: FieldValidation::Strict,
        ..WriteOptions::default()
    };

    match uid {
        Some(uid) => set(&mut manifest, "metadata.uid", uid),
        None if api.store().view().get(&target.key()).is_some() => {
            return Err(Status::already_exists(target.info().group, target.info().plural, &target.name));
        }
        None => {}
    }

    api.apply(caller, target, &manifest, &options).await.map(drop)
}

/// Unlike for other controllers, 404 (no namespace) and 500 (schema mismatch) are reported to the user.
fn execute_error(target: &Target, status: Status) -> ExecuteError {
    match status.code {
        409 => ExecuteError::Conflict(status.message),
        429 | 501..=599 => ExecuteError::Unavailable(status.message),
        // Errors may quote values, which for a Secret must reach neither the log nor the status.
        code if target.is_core("secrets") && code != 404 => ExecuteError::Rejected(format!(
            "the Secret was rejected with {code}; `kubectl apply --server-side --dry-run=server` on this member shows why"
        )),
        _ => ExecuteError::Rejected(status.message),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftsman_reconciler::objects::CONFIG_MAPS;
    use raftsman_state::Key;
    use raftsman_state::memory::MemoryStore;
    use serde_json::json;
    use std::sync::Arc;

    fn create_config_map(namespace: &str, granted_namespace: &str) -> Value {
        let metadata = json!({"namespace": namespace, "name": "settings"});
        json!(WorkRequest {
            key: Key::new(&CONFIG_MAPS, namespace, "settings"),
            target_namespace: granted_namespace.to_owned(),
            uid: None,
            operation: Operation::Apply(json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata})),
        })
    }

    #[tokio::test]
    async fn writes_only_what_was_granted_and_never_adopts() {
        let api = Api::new(Arc::new(MemoryStore::default()), raftsman_apiserver::ApiConfig::default());
        let admin = Caller { term: None, ..Caller::leader(0) };
        let options = WriteOptions::default();
        raftsman_apiserver::bootstrap(&api, &admin).await.unwrap();
        let request = create_config_map("default", "default");
        let error = execute(&api, None, &request).await.unwrap_err().to_string();
        assert!(error.contains("raftsman federation grant default"), "{error}");

        let group = "rbac.authorization.k8s.io";
        let rules = json!([{"apiGroups": [""], "resources": ["configmaps"], "verbs": ["create"]}]);
        let role = json!({"metadata": {"name": "grant"}, "rules": rules});
        let binding = json!({
            "metadata": {"name": "grant"},
            "roleRef": {"apiGroup": group, "kind": "Role", "name": "grant"},
            "subjects": [{"apiGroup": group, "kind": "User", "name": user_name("default")}],
        });
        for (plural, object) in [("roles", role), ("rolebindings", binding)] {
            let target = Target::named(group, "v1", plural, "default", "").unwrap();
            api.create(&admin, &target, object, &options).await.unwrap();
        }
        execute(&api, None, &request).await.unwrap();
        assert!(matches!(execute(&api, None, &request).await, Err(ExecuteError::Conflict(_))));
        let elsewhere = create_config_map("kube-system", "default");
        assert!(matches!(execute(&api, None, &elsewhere).await, Err(ExecuteError::Rejected(_))));
    }
}
