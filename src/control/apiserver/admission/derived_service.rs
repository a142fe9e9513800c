//! Reserves the Services that implement ServiceImports. Nodes serve them under `clusterset.local` by their name alone, so
//! writing one needs the same permission as writing a ServiceImport.

use super::{AdmissionContext, AdmissionPlugin, Operation, Reads};
use crate::auth::Attributes;
use crate::webhook_client::PlanError;
use crate::write::Effects;
use raftsman_api::clusterset::{IMPORT_CONTROLLER, is_derived_name};
use raftsman_apimachinery::meta;
use raftsman_apimachinery::status::Status;
use raftsman_apimachinery::value::At;
use serde_json::Value;

pub(super) struct DerivedService;

impl AdmissionPlugin for DerivedService {
    fn name(&self) -> &'static str {
        "FederationDerivedService"
    }

    fn reads(&self) -> Reads {
        Reads::Unrelated
    }

    fn validate(&self, review: &AdmissionContext<'_>, _: &mut Effects) -> Result<(), PlanError> {
        let is_write = matches!(review.operation, Operation::Create | Operation::Update);
        if !is_write || !review.target.is_core("services") || !is_derived_name(meta::name(review.object)) {
            return Ok(());
        }

        // Labels decide whether nodes proxy the Service. The garbage collector changes only other metadata.
        let is_same =
            |old: &Value| ["spec", "metadata.labels"].iter().all(|path| old.at(path) == review.object.at(path));
        let is_controller =
            review.user.name.strip_prefix("system:serviceaccount:kube-system:") == Some(IMPORT_CONTROLLER);
        if is_controller || review.old.is_some_and(is_same) {
            return Ok(());
        }

        let attributes = Attributes {
            verb: "update".to_owned(),
            group: "multicluster.x-k8s.io".to_owned(),
            resource: "serviceimports".to_owned(),
            namespace: review.target.namespace.clone(),
            name: String::new(),
            path: String::new(),
        };
        review.access.authorize(review.context.view, review.user, &attributes).map_err(|_| {
            let reason = "this name is reserved for an imported Service; change the exported Service instead";
            Status::forbidden("", "services", meta::name(review.object), reason).into()
        })
    }
}

#[cfg(test)]
mod tests {
    use crate::config::ApiConfig;
    use crate::write::{Api, Caller, Target, WriteOptions};
    use raftsman_api::clusterset::{IMPORT_CONTROLLER, derived_name};
    use raftsman_apimachinery::value::set;
    use raftsman_state::memory::MemoryStore;
    use serde_json::{Value, json};
    use std::sync::Arc;

    #[tokio::test]
    async fn only_the_controller_and_administrators_write_derived_services() {
        let api = Api::new(Arc::new(MemoryStore::default()), ApiConfig::default());
        let admin = Caller { term: None, ..Caller::leader(0) };
        let user = Caller::system("alice", "test");
        let controller = Caller::system(format!("system:serviceaccount:kube-system:{IMPORT_CONTROLLER}"), "test");
        crate::bootstrap(&api, &admin).await.unwrap();
        let services = Target::named("", "v1", "services", "default", "").unwrap();
        let name = derived_name("web");
        let create = async |caller: &Caller, name: &str| {
            let service =
                json!({"metadata": {"name": name}, "spec": {"clusterIP": "None", "ipFamilyPolicy": "SingleStack"}});
            api.create(caller, &services, service, &WriteOptions::default()).await.map(drop)
        };
        create(&user, "web").await.unwrap();
        assert!(create(&user, &name).await.unwrap_err().message.contains("reserved for an imported Service"));
        create(&controller, &name).await.unwrap();

        let target = services.with_name(&name);
        let may_set = async |caller: &Caller, path: &str| {
            let change = |service: &Value| {
                let mut new = service.clone();
                set(&mut new, path, json!({"app": "other"}));
                Some(new)
            };
            api.modify(caller, &target, change).await.is_ok()
        };
        assert!(!may_set(&user, "spec.selector").await);
        assert!(!may_set(&user, "metadata.labels").await);
        assert!(may_set(&user, "metadata.annotations").await);
        assert!(may_set(&admin, "spec.selector").await);
    }
}
