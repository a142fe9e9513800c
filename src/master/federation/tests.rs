use crate::member::{LINK_STATUS, confirmed_cluster};
use crate::metrics;
use crate::objects::{Objects, config_map, key_of, secret, secret_value};
use raftsman_apiserver::ApiConfig;
use raftsman_apiserver::write::{Api, PatchKind, WriteOptions};
use raftsman_federation::membership::{LocalCluster, all_crds, local_cluster, registration};
use raftsman_federation::model::{NAMESPACE, member_namespace};
use raftsman_resources::kind::Subresource;
use raftsman_state::memory::MemoryStore;
use serde_json::json;
use std::sync::Arc;

async fn objects() -> Objects {
    let objects = Objects::new(Api::new(Arc::new(MemoryStore::default()), ApiConfig::default()), None);
    objects.apply(&registration::namespace(NAMESPACE)).await.unwrap();
    objects
}

#[tokio::test]
async fn the_api_accepts_every_crd_role_and_binding() {
    let objects = objects().await;
    for object in [all_crds(), registration::hub_objects(), registration::member_objects("east")].concat() {
        let key = key_of(&object);
        objects.apply(&object).await.unwrap_or_else(|status| panic!("{key}: {}", status.message));
        assert!(objects.api.store().view().get(&key).is_some(), "{key}");
    }
}

#[tokio::test]
async fn a_secret_can_be_consumed_only_once() {
    let objects = objects().await;
    let token = secret("token", &"hash");
    objects.apply(&token).await.unwrap();
    let stored = objects.read().await.unwrap().get(&key_of(&token)).unwrap().clone();
    assert_eq!(secret_value::<String>(&stored).as_deref(), Some("hash"));
    objects.apply(&secret("token", &"replaced")).await.unwrap();
    assert_eq!(objects.delete(&stored.key, Some(stored.revision.to_string())).await.unwrap_err().code, 409);
    objects.delete(&stored.key, None).await.unwrap();
    assert_eq!(objects.delete(&stored.key, None).await.unwrap_err().code, 404);
}

#[tokio::test]
async fn a_config_map_alone_starts_no_federation() {
    let objects = objects().await;
    let local = LocalCluster { name: "east".to_owned(), ..LocalCluster::default() };
    objects.apply(&config_map("membership", json!({ "cluster": json!(local).to_string() }))).await.unwrap();
    let view = objects.read().await.unwrap();
    assert_eq!((local_cluster(&view), confirmed_cluster(&view)), (Some(local), None));
}

#[tokio::test]
async fn a_member_can_neither_fill_the_hub_nor_block_its_removal() {
    let objects = objects().await;
    let namespace = member_namespace("east");
    for object in [all_crds(), registration::hub_objects(), registration::member_objects("east")].concat() {
        objects.apply(&object).await.unwrap();
    }

    let crd = all_crds().into_iter().find(|crd| crd["spec"]["names"]["kind"] == "ClusterReport").unwrap();
    let established = json!([{ "type": "Established", "status": "True" }]);
    let status = json!({ "status": { "acceptedNames": crd["spec"]["names"], "conditions": established } });
    let target = objects.api.stored_target(&key_of(&crd)).unwrap().with_subresource(Subresource::Status);
    objects.api.patch(&objects.caller, &target, PatchKind::Merge, &status, &WriteOptions::default()).await.unwrap();

    let report = |number: usize, bytes: usize| {
        json!({
            "apiVersion": "federation.raftsman.io/v1alpha1",
            "kind": "ClusterReport",
            "metadata": { "name": format!("r{number}"), "namespace": namespace },
            "spec": { "cluster": "east", "type": "Export", "content": "x".repeat(bytes) },
        })
    };

    let mut finalized = report(0, 1);
    finalized["metadata"]["finalizers"] = json!(["example.com/stay"]);
    assert!(objects.put(finalized).await.unwrap_err().message.contains("cannot have metadata.finalizers"));

    for number in 0..31 {
        objects.put(report(number, 1 << 20)).await.unwrap();
    }
    assert!(objects.put(report(31, 1 << 20)).await.unwrap_err().message.contains("32 MiB"));

    objects.apply(&report(0, 1)).await.unwrap();
    objects.put(report(31, 1 << 20)).await.unwrap();
}

#[tokio::test]
async fn only_a_cluster_in_a_federation_has_its_metrics() {
    let objects = objects().await;
    let scrape = || metrics::render(&objects.api.store().view());
    assert_eq!(scrape(), "");
    let local = LocalCluster { name: "east".to_owned(), ..LocalCluster::default() };
    objects.apply(&config_map("membership", json!({ "cluster": json!(local).to_string() }))).await.unwrap();
    assert!(scrape().contains("\nraftsman_federation_hub_connected 0\n"));
    objects.apply(&config_map(LINK_STATUS, json!({ "server": "https://hub:6443" }))).await.unwrap();
    assert!(scrape().contains("\nraftsman_federation_hub_connected 1\n"));
}
