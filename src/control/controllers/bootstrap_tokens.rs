//! The bootstrap token controllers: `token-cleaner` deletes expired tokens, and `bootstrap-signer` signs `cluster-info`
//! so that joining hosts can trust it.
//!
//! Mirrors Kubernetes' `pkg/controller/bootstrap/tokencleaner.go` and `bootstrapsigner.go`.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use raftsman_api::bootstrap_token::{BootstrapToken, NAMESPACE, secret_name};
use raftsman_apimachinery::value::At;
use raftsman_reconciler::objects::{CONFIG_MAPS, SECRETS};
use raftsman_reconciler::{Action, Controller, Now, Plan, WorkKey};
use raftsman_state::Key;
use raftsman_state::{Change, Object, View};
use ring::hmac;
use serde_json::{Map, Value, json};
use std::sync::Arc;
use std::time::Duration;

/// Namespace and name of the public ConfigMap that says how to reach the cluster.
const PUBLIC_NAMESPACE: &str = "kube-public";
const CLUSTER_INFO: &str = "cluster-info";
/// The entry that is signed.
const KUBECONFIG_KEY: &str = "kubeconfig";
/// The prefix of signature keys, followed by the token's ID.
const SIGNATURE_PREFIX: &str = "jws-kubeconfig-";

fn is_token(key: &Key) -> bool {
    key.resource == *SECRETS && key.namespace() == NAMESPACE && key.name().starts_with(&secret_name(""))
}

fn parse_token(object: &Object) -> Option<BootstrapToken> {
    BootstrapToken::from_secret(&serde_json::from_slice(&object.json()).ok()?)
}

fn tokens(view: &View) -> impl Iterator<Item = &Arc<Object>> {
    view.list(&SECRETS, Some(NAMESPACE)).filter(|object| is_token(&object.key))
}

/// Deletes expired tokens.
pub struct TokenCleaner;

impl Controller for TokenCleaner {
    fn name(&self) -> &'static str {
        "token-cleaner"
    }

    fn affected_keys(&self, change: &Change, _view: &View) -> Vec<WorkKey> {
        if is_token(change.key()) && !change.deleted { vec![change.key().clone()] } else { Vec::new() }
    }

    fn all_keys(&self, view: &View) -> Vec<WorkKey> {
        tokens(view).map(|object| object.key.clone()).collect()
    }

    fn plan(&self, view: &View, key: &WorkKey, now: &Now) -> Plan {
        let mut plan = Plan::none();
        let Some(object) = view.get(key).filter(|object| !object.meta.deleting) else { return plan };
        let Some(token) = parse_token(object) else { return plan };
        if token.is_expired(now.time) {
            plan.push(Action::delete_if_unchanged(object));
        } else if let Some(expiration) = token.expiration {
            plan.requeue(Duration::try_from(expiration.duration_since(now.time)).unwrap_or_default());
        }
        plan
    }
}

/// Signs the ConfigMap `cluster-info`, if there is one.
pub struct BootstrapSigner;

/// A detached JWS (RFC 7515, appendix F).
fn sign(content: &str, token: &BootstrapToken) -> String {
    let header = URL_SAFE_NO_PAD.encode(json!({ "alg": "HS256", "kid": token.id }).to_string());
    let signed = format!("{header}.{}", URL_SAFE_NO_PAD.encode(content));
    let key = hmac::Key::new(hmac::HMAC_SHA256, token.secret.as_bytes());
    format!("{header}..{}", URL_SAFE_NO_PAD.encode(hmac::sign(&key, signed.as_bytes())))
}

impl Controller for BootstrapSigner {
    fn name(&self) -> &'static str {
        "bootstrap-signer"
    }

    fn affected_keys(&self, change: &Change, view: &View) -> Vec<WorkKey> {
        let key = change.key();
        let is_cluster_info =
            key.resource == *CONFIG_MAPS && key.namespace() == PUBLIC_NAMESPACE && key.name() == CLUSTER_INFO;
        if is_cluster_info || is_token(key) { self.all_keys(view) } else { Vec::new() }
    }

    fn all_keys(&self, _view: &View) -> Vec<WorkKey> {
        vec![Key::new(&CONFIG_MAPS, PUBLIC_NAMESPACE, CLUSTER_INFO)]
    }

    fn plan(&self, view: &View, key: &WorkKey, _now: &Now) -> Plan {
        let mut plan = Plan::none();
        let Some(object) = view.get(key) else { return plan };
        let map: Value = serde_json::from_slice(&object.json()).unwrap_or_default();
        let data = map.at("data");
        let Some(content) = data.get(KUBECONFIG_KEY).and_then(Value::as_str) else { return plan };

        // Remove stale signatures; the loop below puts the valid ones back.
        let existing = data.as_object().into_iter().flatten().filter(|(name, _)| name.starts_with(SIGNATURE_PREFIX));
        let mut changes: Map<String, Value> = existing.map(|(name, _)| (name.clone(), Value::Null)).collect();
        for token in tokens(view).filter_map(|object| parse_token(object)).filter(|token| token.allows_signing) {
            changes.insert(format!("{SIGNATURE_PREFIX}{}", token.id), sign(content, &token).into());
        }
        changes.retain(|name, wanted| data.get(name).unwrap_or(&Value::Null) != wanted);

        if !changes.is_empty() {
            plan.push(Action::patch(object, json!({ "data": changes })));
        }
        plan
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use base64::engine::general_purpose::STANDARD;
    use raftsman_reconciler::testing::Cluster;

    fn token(id: &str, entries: &[(&str, &str)]) -> Value {
        let mut data = json!({ "token-id": STANDARD.encode(id), "token-secret": STANDARD.encode("0123456789abcdef") });
        for (name, value) in entries {
            data[*name] = STANDARD.encode(value).into();
        }
        json!({
            "apiVersion": "v1", "kind": "Secret", "metadata": { "name": secret_name(id), "namespace": NAMESPACE },
            "type": raftsman_api::bootstrap_token::SECRET_TYPE, "data": data,
        })
    }

    #[test]
    fn expired_token_is_deleted() {
        let mut cluster = Cluster::default();
        let forever = cluster.put(token("foreve", &[]));
        let expiring = cluster.put(token("ending", &[("expiration", "2026-01-02T03:14:05Z")]));
        cluster.settle(&[&TokenCleaner]);
        assert_eq!(cluster.names(&SECRETS).len(), 2);
        assert_eq!(cluster.step(&TokenCleaner, &expiring.key).requeue_after, Some(Duration::from_secs(600)));
        assert_eq!(cluster.step(&TokenCleaner, &forever.key).requeue_after, None);
        cluster.advance(600);
        cluster.settle(&[&TokenCleaner]);
        assert_eq!(cluster.names(&SECRETS), [secret_name("foreve")]);
    }

    #[test]
    fn cluster_info_is_signed_by_signing_tokens() {
        let mut cluster = Cluster::default();
        let signs = [("usage-bootstrap-signing", "true")];
        cluster.put(token("silent", &[]));
        let signing = cluster.put(token("abcdef", &signs));
        let map = json!({
            "apiVersion": "v1", "kind": "ConfigMap", "metadata": { "name": CLUSTER_INFO, "namespace": PUBLIC_NAMESPACE },
            "data": { KUBECONFIG_KEY: "content", "jws-kubeconfig-old111": "x", "other": "y" },
        });
        let map = cluster.put(map);

        cluster.settle(&[&BootstrapSigner]);
        // Computed independently from the same content, ID and secret.
        let signature = "eyJhbGciOiJIUzI1NiIsImtpZCI6ImFiY2RlZiJ9..psz1NayrXM3IaFzKZGsb5n_mBl7MjtlsZ1xE8MRmF_4";
        assert_eq!(
            cluster.json(&map.key)["data"],
            json!({ KUBECONFIG_KEY: "content", "jws-kubeconfig-abcdef": signature, "other": "y" })
        );

        cluster.remove(&signing.key);
        cluster.settle(&[&BootstrapSigner]);
        assert_eq!(cluster.json(&map.key)["data"], json!({ KUBECONFIG_KEY: "content", "other": "y" }));
    }
}
