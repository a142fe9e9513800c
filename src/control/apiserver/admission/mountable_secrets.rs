//! Restricts a pod to the Secrets that its service account lists. As upstream, this covers `secret` volumes, the
//! environment and image pull secrets, but neither projected volumes nor the credentials of other volumes.
//!
//! Mirrors Kubernetes' `plugin/pkg/admission/serviceaccount/admission.go`.

use raftsman_apimachinery::meta;
use raftsman_apimachinery::value::At;
use serde_json::Value;
use std::collections::HashSet;

const ANNOTATION: &str = "kubernetes.io/enforce-mountable-secrets";

#[derive(Debug, thiserror::Error)]
#[error("secret {secret:?} in {field} is not allowed because service account {account} does not reference that secret")]
pub(super) struct UnlistedSecret {
    secret: String,
    field: &'static str,
    account: String,
}

/// The Secrets that the pods of one account may use.
pub(super) struct MountableSecrets<'a> {
    account: &'a Value,
}

impl<'a> MountableSecrets<'a> {
    /// `None` if the account's pods may use any Secret.
    pub fn of(account: &'a Value) -> Option<Self> {
        let is_requested = matches!(meta::annotation(account, ANNOTATION)?, "1" | "t" | "T" | "true" | "True" | "TRUE");

        is_requested.then_some(Self { account })
    }

    pub fn check_new_pod(&self, pod: &Value) -> Result<(), UnlistedSecret> {
        let volumes = pod.list("spec.volumes").iter().filter(|volume| volume.at("secret").is_object());
        self.check("secrets", "spec.volumes", volumes.map(|volume| volume.text("secret.secretName")))?;

        self.check_containers(pod, "spec.initContainers")?;
        self.check_containers(pod, "spec.containers")?;

        let pull_secrets = pod.list("spec.imagePullSecrets").iter().map(|reference| reference.text("name"));
        self.check("imagePullSecrets", "spec.imagePullSecrets", pull_secrets)
    }

    /// Checks the environment of one list of containers.
    pub fn check_containers(&self, pod: &Value, field: &'static str) -> Result<(), UnlistedSecret> {
        self.check("secrets", field, pod.list(field).iter().flat_map(environment_secrets))
    }

    fn check<'n>(
        &self,
        account_field: &str,
        field: &'static str,
        mut names: impl Iterator<Item = &'n str>,
    ) -> Result<(), UnlistedSecret> {
        let listed: HashSet<&str> = self.account.list(account_field).iter().map(|entry| entry.text("name")).collect();
        let Some(secret) = names.find(|name| !listed.contains(name)) else { return Ok(()) };

        Err(UnlistedSecret { secret: secret.to_owned(), field, account: meta::name(self.account).to_owned() })
    }
}

fn environment_secrets(container: &Value) -> impl Iterator<Item = &str> {
    let keys = container.list("env").iter().map(|variable| variable.at("valueFrom.secretKeyRef"));
    let sources = container.list("envFrom").iter().map(|source| source.at("secretRef"));

    keys.chain(sources).filter(|reference| reference.is_object()).map(|reference| reference.text("name"))
}

#[cfg(test)]
mod tests {
    use super::ANNOTATION;
    use crate::config::ApiConfig;
    use crate::write::{Api, Caller, PatchKind, Target, WriteOptions};
    use raftsman_apimachinery::patch;
    use raftsman_resources::kind::Subresource;
    use raftsman_state::memory::MemoryStore;
    use serde_json::{Value, json};
    use std::sync::Arc;

    struct Fixture {
        api: Arc<Api>,
        /// Not a client, so that its pods are created from templates.
        caller: Caller,
    }

    fn target(plural: &str, name: &str) -> Target {
        Target::named("", "v1", plural, "default", name).unwrap()
    }

    impl Fixture {
        async fn new() -> Self {
            let api = Api::new(Arc::new(MemoryStore::default()), ApiConfig::default());
            let caller = Caller::system("system:test", "test");
            crate::bootstrap(&api, &caller).await.unwrap();

            let account = json!({
                "metadata": { "name": "restricted", "annotations": { ANNOTATION: "true" } },
                "secrets": [{ "name": "listed" }],
                "imagePullSecrets": [{ "name": "registry" }],
            });
            api.create(&caller, &target("serviceaccounts", ""), account, &WriteOptions::default()).await.unwrap();

            Self { api, caller }
        }

        async fn set_enforcement(&self, value: &str) {
            let annotated = json!({ "metadata": { "annotations": { ANNOTATION: value } } });
            self.patch(&target("serviceaccounts", "restricted"), annotated).await.unwrap();
        }

        /// Returns the pod's name, or the code of the rejection.
        async fn create_pod(&self, fields: &Value) -> Result<String, u16> {
            let spec = json!({ "serviceAccountName": "restricted", "containers": [{ "name": "c", "image": "i" }] });
            let pod = json!({ "metadata": { "generateName": "p-" }, "spec": patch::merge(&spec, fields).unwrap() });

            let created = self.api.create(&self.caller, &target("pods", ""), pod, &WriteOptions::default()).await;
            created.map(|pod| pod.key.name().to_owned()).map_err(|status| status.code)
        }

        async fn patch(&self, target: &Target, patch: Value) -> Result<(), u16> {
            let patched =
                self.api.patch(&self.caller, target, PatchKind::Merge, &patch, &WriteOptions::default()).await;
            patched.map(drop).map_err(|status| status.code)
        }
    }

    fn containers_with(secret: &str) -> Value {
        json!([{ "name": "reader", "image": "i", "envFrom": [{ "secretRef": { "name": secret } }] }])
    }

    #[tokio::test]
    async fn a_new_pod_may_use_only_listed_secrets() {
        let fixture = Fixture::new().await;

        for (secret, pull_secret, rejection) in [("listed", "registry", None), ("registry", "listed", Some(403))] {
            let variable = json!({ "name": "A", "valueFrom": { "secretKeyRef": { "name": secret, "key": "a" } } });

            for fields in [
                json!({ "volumes": [{ "name": "v", "secret": { "secretName": secret } }] }),
                json!({ "initContainers": containers_with(secret) }),
                json!({ "containers": [{ "name": "c", "image": "i", "env": [variable] }] }),
                json!({ "imagePullSecrets": [{ "name": pull_secret }] }),
            ] {
                assert_eq!(fixture.create_pod(&fields).await.err(), rejection, "{fields}");
            }
        }
    }

    #[tokio::test]
    async fn a_template_follows_the_annotation() {
        let fixture = Fixture::new().await;
        let fields = json!({ "containers": containers_with("other") });
        assert_eq!(fixture.create_pod(&fields).await, Err(403));

        for (value, rejection) in [("false", None), ("1", Some(403))] {
            fixture.set_enforcement(value).await;

            assert_eq!(fixture.create_pod(&fields).await.err(), rejection, "{value}");
        }
    }

    #[tokio::test]
    async fn only_the_ephemeral_containers_of_a_stored_pod_are_checked() {
        let fixture = Fixture::new().await;
        fixture.set_enforcement("false").await;
        let name = fixture.create_pod(&json!({ "imagePullSecrets": [{ "name": "other" }] })).await.unwrap();
        fixture.set_enforcement("true").await;

        let pod = target("pods", &name);
        fixture.patch(&pod, json!({ "metadata": { "labels": { "a": "b" } } })).await.unwrap();

        let subresource = pod.with_subresource(Subresource::EphemeralContainers);
        for (secret, expected) in [("other", Err(403)), ("listed", Ok(()))] {
            // The account in the request must not count.
            let spec = json!({ "serviceAccountName": "default", "ephemeralContainers": containers_with(secret) });

            assert_eq!(fixture.patch(&subresource, json!({ "spec": spec })).await, expected, "{secret}");
        }
    }
}
