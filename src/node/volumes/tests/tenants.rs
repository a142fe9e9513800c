//! Tests of the limit on what a tenant's pod projects.

use super::volumes::{downward_info, host, pod};
use crate::credentials::IssuedCredentials;
use crate::refresh;
use parking_lot::RwLock;
use raftsman_api::isolation::{POLICIES, TENANT_POLICY};
use raftsman_node_objects::cache::ObjectCache;
use serde_json::{Value, json};

#[test]
fn a_tenant_cannot_multiply_a_value_in_volumes() {
    let dir = tempfile::tempdir().unwrap();
    let cache = RwLock::<ObjectCache>::default();
    let map = json!({"metadata": {}, "data": {"key": "x".repeat(1 << 20)}}).to_string();
    cache.write().put("configmaps", &("ns".to_owned(), "map".to_owned()), map.as_bytes()).unwrap();

    let project = |volumes: Value| {
        refresh(&pod(volumes), &downward_info(), dir.path(), &host(dir.path()), &cache, &IssuedCredentials::default())
    };
    let names = ["a", "b", "c", "d", "e"];
    let volumes = names.map(|name| json!({"name": name, "configMap": {"name": "map"}}));
    project(json!(volumes)).unwrap();

    let policy = json!({"defaultIngress": [{"peers": [{"pods": "own"}]}]}).to_string();
    cache.write().put(POLICIES, &("ns".to_owned(), TENANT_POLICY.to_owned()), policy.as_bytes()).unwrap();
    project(json!(volumes[..3])).unwrap();

    let items = names.map(|name| json!({"key": "key", "path": name}));
    for excessive in [json!(volumes), json!([{"name": "a", "configMap": {"name": "map", "items": items}}])] {
        assert!(project(excessive).unwrap_err().to_string().contains("may mount 4 MiB"));
    }
}

#[test]
fn failed_updates_do_not_add_up() {
    let dir = tempfile::tempdir().unwrap();
    let cache = RwLock::<ObjectCache>::default();
    let policy = json!({"defaultIngress": [{"peers": [{"pods": "own"}]}]}).to_string();
    cache.write().put(POLICIES, &("ns".to_owned(), TENANT_POLICY.to_owned()), policy.as_bytes()).unwrap();

    let names: Vec<String> = (0..12).map(|index| format!("v{index}")).collect();
    let pod =
        pod(names.iter().map(|name| json!({"name": name, "configMap": {"name": name, "optional": true}})).collect());
    let map = json!({"metadata": {}, "data": {"key": "x".repeat(1 << 20)}}).to_string();

    for (earlier, name) in names.iter().rev().enumerate() {
        cache.write().put("configmaps", &("ns".to_owned(), name.clone()), map.as_bytes()).unwrap();

        let result =
            refresh(&pod, &downward_info(), dir.path(), &host(dir.path()), &cache, &IssuedCredentials::default());
        assert_eq!(result.is_ok(), earlier < 3);
    }

    let filled = names.iter().filter(|name| dir.path().join("volumes").join(name).join("key").exists());
    assert_eq!(filled.count(), 7);
}
