use super::member::confirmed_cluster;
use super::objects::{Objects, config_map, key_of, secret, secret_value};
use raftsman_apiserver::ApiConfig;
use raftsman_apiserver::write::Api;
use raftsman_federation::membership::{LocalCluster, all_crds, local_cluster, registration};
use raftsman_federation::model::NAMESPACE;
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
    let (objects, token) = (objects().await, secret("token", &"hash"));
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
