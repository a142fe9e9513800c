//! Resolves a pod's `imagePullSecrets`.

use k8s_openapi::api::core::v1::{Pod, Secret};
use raftsman_node_objects::cache::ObjectCache;
use raftsman_runtime::interface::PullSecret;
use serde_json::{Value, json};

/// The current state of a pod's `imagePullSecrets`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PullSecrets {
    pub found: Vec<PullSecret>,
    /// Names of the Secrets that do not exist.
    pub missing: Vec<String>,
}

/// Looks up the pod's pull secrets. Admission has already copied the ServiceAccount's to a pod that had none.
pub fn pull_secrets(pod: &Pod, cache: &ObjectCache) -> PullSecrets {
    let mut secrets = PullSecrets::default();
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    let named = pod.spec.iter().flat_map(|spec| spec.image_pull_secrets.iter().flatten());

    for name in named.map(|reference| reference.name.as_str()).filter(|name| !name.is_empty()) {
        match cache.secret(namespace, name) {
            Some(secret) => secrets.found.extend(docker_config(secret).map(|config| PullSecret {
                name: format!("{namespace}/{name}"),
                uid: secret.metadata.uid.clone().unwrap_or_default(),
                config,
            })),
            None => secrets.missing.push(name.to_owned()),
        }
    }

    secrets
}

/// Converts either Docker Secret type to a Docker `config.json`. `None` for other types.
fn docker_config(secret: &Secret) -> Option<Vec<u8>> {
    let data = |key: &str| secret.data.as_ref()?.get(key).map(|bytes| bytes.0.clone());
    match secret.type_.as_deref()? {
        "kubernetes.io/dockerconfigjson" => data(".dockerconfigjson"),
        "kubernetes.io/dockercfg" => {
            let auths: Value = serde_json::from_slice(&data(".dockercfg")?).ok()?;
            Some(json!({ "auths": auths }).to_string().into_bytes())
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use base64::Engine as _;

    #[test]
    fn reads_both_secret_types_and_lists_missing() {
        let mut cache = ObjectCache::default();
        let mut put = |name: &str, kind: &str, key: &str, text: &str| {
            let text = base64::engine::general_purpose::STANDARD.encode(text);
            let secret = json!({ "metadata": { "name": name, "uid": name }, "type": kind, "data": { key: text } });
            cache.put("secrets", &("default".to_owned(), name.to_owned()), secret.to_string().as_bytes()).unwrap();
        };

        put("new", "kubernetes.io/dockerconfigjson", ".dockerconfigjson", r#"{"auths":{"a":{}}}"#);
        put("old", "kubernetes.io/dockercfg", ".dockercfg", r#"{"b":{}}"#);
        put("other", "Opaque", ".dockercfg", r#"{"c":{}}"#);

        let names = ["new", "old", "other", "none", ""].map(|name| json!({ "name": name }));
        let pod =
            json!({ "metadata": { "namespace": "default" }, "spec": { "containers": [], "imagePullSecrets": names } });

        let secrets = pull_secrets(&serde_json::from_value(pod).unwrap(), &cache);
        let described: Vec<String> = secrets
            .found
            .iter()
            .map(|secret| format!("{} {} {}", secret.name, secret.uid, String::from_utf8_lossy(&secret.config)))
            .collect();
        assert_eq!(described, [r#"default/new new {"auths":{"a":{}}}"#, r#"default/old old {"auths":{"b":{}}}"#]);
        assert_eq!(secrets.missing, ["none"]);
    }
}
