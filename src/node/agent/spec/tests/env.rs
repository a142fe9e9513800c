//! Tests for container environments and service links.

use crate::spec::SpecError;
use crate::spec::{EnvFiles, Environment, environment};
use k8s_openapi::api::core::v1::Pod;
use raftsman_api::isolation::{POLICIES, TENANT_POLICY};
use raftsman_node_objects::cache::ObjectCache;
use raftsman_node_objects::pod::DownwardInfo;
use serde_json::{Value, json};
use std::net::{IpAddr, Ipv4Addr};

fn downward_info() -> DownwardInfo {
    DownwardInfo {
        host_ips: IpAddr::V4(Ipv4Addr::new(10, 89, 0, 11)).into(),
        pod_ips: vec![IpAddr::V4(Ipv4Addr::new(10, 244, 1, 2)), "fd00::2".parse().unwrap()],
        memory: 9 << 30,
        allocatable: serde_json::from_value(json!({"cpu": "4", "memory": "8Gi", "ephemeral-storage": "100Gi"}))
            .unwrap(),
    }
}

fn object_cache() -> ObjectCache {
    let mut cache = ObjectCache::default();
    let mut put = |resource: &str, namespace: &str, name: &str, mut json: Value| {
        json["metadata"] = json!({"name": name, "namespace": namespace});
        cache.put(resource, &(namespace.to_owned(), name.to_owned()), &serde_json::to_vec(&json).unwrap()).unwrap();
    };

    put("configmaps", "ns", "map", json!({"data": {"A": "1", "B": "2", "no=name": "x"}}));
    put("secrets", "ns", "safe", json!({"data": {"PASS": "aHVzaA=="}}));

    put(
        "services",
        "ns",
        "my-sql",
        json!({"spec": {"clusterIP": "10.96.0.7", "ports": [
        {"name": "db", "port": 3306, "protocol": "TCP"}, {"name": "x-admin", "port": 9, "protocol": "UDP"}]}}),
    );
    put("services", "ns", "headless", json!({"spec": {"clusterIP": "None", "ports": [{"port": 1}]}}));
    put("services", "other", "far", json!({"spec": {"clusterIP": "10.96.0.8", "ports": [{"port": 1}]}}));
    put(
        "services",
        "default",
        "kubernetes",
        json!({"spec": {"clusterIP": "10.96.0.1", "ports": [{"name": "https", "port": 443}]}}),
    );

    cache
}

fn pod(container: Value, more: Value) -> Pod {
    let mut spec =
        json!({"nodeName": "n1", "serviceAccountName": "sa", "enableServiceLinks": false, "containers": [container]});
    spec.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    let metadata = json!({"name": "p", "namespace": "ns", "uid": "u", "labels": {"b": "2", "a": "x\"y"}});
    serde_json::from_value(json!({"metadata": metadata, "spec": spec})).unwrap()
}

fn build_env(container: Value, more: Value) -> Result<Environment, SpecError> {
    let pod = pod(container, more);
    let files = EnvFiles { texts: [(("work".to_owned(), "env".to_owned()), "A='1'\nEMPTY=''".to_owned())].into() };
    environment(&pod, &pod.spec.as_ref().unwrap().containers[0], &object_cache(), &files, &downward_info())
}

#[test]
fn sources_come_first_and_variables_override() {
    let env = build_env(
        json!({"name": "c",
            "envFrom": [{"configMapRef": {"name": "map"}, "prefix": "P_"}, {"secretRef": {"name": "safe"}}, {"configMapRef": {"name": "none", "optional": true}}],
            "env": [
                {"name": "P_B", "value": "over $(P_A)"},
                {"name": "LATE", "value": "$(PASS) $(NEXT) $$(PASS)"},
                {"name": "NEXT", "value": "n"},
                {"name": "KEY", "valueFrom": {"configMapKeyRef": {"name": "map", "key": "A"}}},
                {"name": "SECRET", "valueFrom": {"secretKeyRef": {"name": "safe", "key": "PASS"}}},
                {"name": "OPTIONAL", "valueFrom": {"secretKeyRef": {"name": "safe", "key": "none", "optional": true}}},
                {"name": "IP", "valueFrom": {"fieldRef": {"fieldPath": "status.podIP"}}},
            ]}),
        json!({}),
    )
    .unwrap();

    for (name, value) in [
        ("P_A", "1"),
        ("P_B", "over 1"),
        ("PASS", "hush"),
        ("LATE", "hush $(NEXT) $(PASS)"),
        ("KEY", "1"),
        ("SECRET", "hush"),
        ("IP", "10.244.1.2"),
        ("KUBERNETES_SERVICE_HOST", "10.96.0.1"),
    ] {
        assert_eq!(env.get(name), Some(value), "{name}");
    }

    assert_eq!(env.get("OPTIONAL"), None);
    assert_eq!(env.get("MY_SQL_SERVICE_HOST"), None);
    assert_eq!(env.skipped, [("ConfigMap ns/map".to_owned(), vec!["P_no=name".to_owned()])]);
}

#[test]
fn services_of_the_namespace_are_linked() {
    let container = json!({"name": "c", "env": [
        {"name": "URL", "value": "jdbc://$(MY_SQL_SERVICE_HOST):$(MY_SQL_SERVICE_PORT)"},
        {"name": "MY_SQL_PORT", "value": "mine"}]});
    let env = build_env(container, json!({"enableServiceLinks": true})).unwrap();

    for (name, value) in [
        ("URL", "jdbc://10.96.0.7:3306"),
        ("MY_SQL_SERVICE_HOST", "10.96.0.7"),
        ("MY_SQL_SERVICE_PORT", "3306"),
        ("MY_SQL_SERVICE_PORT_DB", "3306"),
        ("MY_SQL_SERVICE_PORT_X_ADMIN", "9"),
        ("MY_SQL_PORT", "mine"),
        ("MY_SQL_PORT_3306_TCP", "tcp://10.96.0.7:3306"),
        ("MY_SQL_PORT_3306_TCP_PROTO", "tcp"),
        ("MY_SQL_PORT_3306_TCP_PORT", "3306"),
        ("MY_SQL_PORT_3306_TCP_ADDR", "10.96.0.7"),
        ("MY_SQL_PORT_9_UDP", "udp://10.96.0.7:9"),
        ("KUBERNETES_PORT", "tcp://10.96.0.1:443"),
    ] {
        assert_eq!(env.get(name), Some(value), "{name}");
    }

    assert!(env.variables.iter().all(|(name, _)| !name.starts_with("HEADLESS") && !name.starts_with("FAR")));
}

#[test]
fn errors_name_the_missing_source() {
    for (source, expected) in [
        (
            json!({"env": [{"name": "X", "valueFrom": {"configMapKeyRef": {"name": "none", "key": "A"}}}]}),
            "configmap \"none\" not found",
        ),
        (
            json!({"env": [{"name": "X", "valueFrom": {"secretKeyRef": {"name": "none", "key": "A"}}}]}),
            "secret \"none\" not found",
        ),
        (
            json!({"env": [{"name": "X", "valueFrom": {"secretKeyRef": {"name": "safe", "key": "none"}}}]}),
            "couldn't find key none in Secret ns/safe",
        ),
        (json!({"envFrom": [{"configMapRef": {"name": "none"}}]}), "configmap \"none\" not found"),
        (
            json!({"env": [{"name": "X", "valueFrom": {"fieldRef": {"fieldPath": "spec.none"}}}]}),
            "unsupported fieldPath: spec.none",
        ),
    ] {
        let mut container = source;
        container["name"] = json!("c");
        assert_eq!(build_env(container, json!({})).unwrap_err().to_string(), expected);
    }
}

#[test]
fn variables_come_from_files_unless_optional_and_absent() {
    let value = |path: &str, key: &str, optional: bool| {
        let selector = json!({"volumeName": "work", "path": path, "key": key, "optional": optional});
        let env = json!([{"name": "X", "valueFrom": {"fileKeyRef": selector}}, {"name": "Y", "value": "<$(X)>"}]);
        build_env(json!({"name": "c", "env": env}), json!({})).map(|env| env.get("Y").unwrap().to_owned())
    };

    assert_eq!(value("env", "A", false).unwrap(), "<1>");
    for (path, key, reason) in [
        ("other", "A", "not found"),
        ("env", "B", "environment variable key \"B\" not found"),
        ("env", "EMPTY", "environment variable key \"EMPTY\" not found"),
    ] {
        assert_eq!(value(path, key, true).unwrap(), "<$(X)>");
        assert_eq!(
            value(path, key, false).unwrap_err().to_string(),
            format!("file {path:?} of volume \"work\": {reason}")
        );
    }
}

#[test]
fn a_pod_cannot_multiply_a_value_in_its_environment() {
    let mut cache = ObjectCache::default();
    let map = json!({"metadata": {}, "data": {"key": "x".repeat(1 << 20)}}).to_string();
    cache.put("configmaps", &("ns".to_owned(), "map".to_owned()), map.as_bytes()).unwrap();

    let fits = |cache: &ObjectCache, copies: usize, containers: usize| {
        let variable = json!({"name": "A", "valueFrom": {"configMapKeyRef": {"name": "map", "key": "key"}}});

        [("env", variable), ("envFrom", json!({"configMapRef": {"name": "map"}}))].map(|(key, item)| {
            let mut container = json!({"name": "c"});
            container[key] = Value::Array(vec![item; copies]);

            let pod = pod(json!({}), json!({"containers": vec![container; containers]}));
            let first = &pod.spec.as_ref().unwrap().containers[0];
            environment(&pod, first, cache, &EnvFiles::default(), &downward_info()).is_ok()
        })
    };
    assert_eq!(fits(&cache, 5, 2), [true; 2]);
    assert_eq!(fits(&cache, 7, 1), [false; 2]);

    let policy = json!({"defaultIngress": [{"peers": [{"pods": "own"}]}]}).to_string();
    cache.put(POLICIES, &("ns".to_owned(), TENANT_POLICY.to_owned()), policy.as_bytes()).unwrap();
    assert_eq!(fits(&cache, 1, 1), [true; 2]);
    assert_eq!(fits(&cache, 1, 2), [false; 2]);
}

#[test]
fn a_tenant_cannot_multiply_service_links() {
    let mut cache = ObjectCache::default();
    let ports: Vec<Value> = (1..=32).map(|port| json!({"port": port})).collect();
    let spec = json!({"clusterIP": "10.96.0.5", "ports": ports});
    let service = json!({"metadata": {"namespace": "ns", "name": "web"}, "spec": spec}).to_string();
    cache.put("services", &("ns".to_owned(), "web".to_owned()), service.as_bytes()).unwrap();

    let policy = json!({"defaultIngress": [{"peers": [{"pods": "own"}]}]}).to_string();
    cache.put(POLICIES, &("ns".to_owned(), TENANT_POLICY.to_owned()), policy.as_bytes()).unwrap();

    for (containers, has_links, fits) in [(1, true, true), (500, true, false), (500, false, true)] {
        let pod = pod(
            json!({}),
            json!({"enableServiceLinks": has_links, "containers": vec![json!({"name": "c"}); containers]}),
        );
        let first = &pod.spec.as_ref().unwrap().containers[0];

        assert_eq!(environment(&pod, first, &cache, &EnvFiles::default(), &downward_info()).is_ok(), fits);
    }
}
