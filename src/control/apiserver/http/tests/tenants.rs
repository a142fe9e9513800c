//! What the users of a tenant may do, and their share of a master.

use crate::auth::{Attributes, UserInfo};
use crate::config::ApiConfig;
use crate::http::HttpResponse;
use crate::http::client::{Client, client_with_config, request};
use crate::http::slow_body::SEAT_TIMEOUT;
use crate::shares::{RequestKind, STALL_TIMEOUT};
use crate::write::{Caller, Target, WriteOptions};
use bytes::Bytes;
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::Frame;
use raftsman_api::tenant::{LABEL, STORE_QUOTA_LABEL};
use serde_json::{Value, json};

const NAMESPACES: &str = "/api/v1/namespaces";
const MERGE: &[(&str, &str)] = &[("content-type", "application/merge-patch+json")];

/// The tenants `a` and `b`. The user of the same name may do everything within each.
async fn two_tenants() -> Client {
    two_tenants_with(ApiConfig::default()).await
}

async fn two_tenants_with(config: ApiConfig) -> Client {
    let client = client_with_config(ApiConfig { tenants_by_default: true, ..config }).await;

    for name in ["a", "b"] {
        let rbac = format!("/apis/rbac.authorization.k8s.io/v1/namespaces/{name}");
        let role = json!({ "rules": [{ "verbs": ["*"], "apiGroups": ["*"], "resources": ["*"] }] });
        let binding = json!({
            "roleRef": { "apiGroup": "rbac.authorization.k8s.io", "kind": "Role", "name": name },
            "subjects": [{ "kind": "User", "name": name }],
        });

        create(&client, NAMESPACES, name, json!({})).await;
        create(&client, &format!("{NAMESPACES}/{name}/serviceaccounts"), "default", json!({})).await;
        create(&client, &format!("{rbac}/roles"), name, role).await;
        create(&client, &format!("{rbac}/rolebindings"), name, binding).await;
    }
    client
}

async fn create(client: &Client, path: &str, name: &str, mut object: Value) {
    object["metadata"]["name"] = name.into();
    let response = client.send("POST", path, &[], object.to_string()).await;
    assert_eq!(response.code, 201, "{}", response.json());
}

async fn open(client: &Client, user: &str, method: &str, path: &str, body: String) -> HttpResponse {
    let headers = if method == "PATCH" { MERGE } else { &[] };
    let request = request(method, &format!("{NAMESPACES}/{path}"), headers, body);
    Box::pin(client.handler.handle(request, Ok(UserInfo::named(user)))).await
}

async fn get(client: &Client, user: &str, path: &str) -> HttpResponse {
    open(client, user, "GET", path, String::new()).await
}

async fn text(response: HttpResponse) -> String {
    String::from_utf8(response.into_body().collect().await.unwrap().to_bytes().to_vec()).unwrap()
}

fn pod(mut spec: Value) -> Value {
    if spec.get("containers").is_none() {
        spec["containers"] = json!([{ "name": "c", "image": "i" }]);
    }
    json!({ "metadata": { "generateName": "p-" }, "spec": spec })
}

fn labels(key: &str, value: Option<&str>) -> String {
    json!({ "metadata": { "labels": { key: value } } }).to_string()
}

#[tokio::test]
async fn objects_that_reach_beyond_a_tenant_are_refused() {
    let client = two_tenants().await;
    let with_memory = |limit: &str| {
        pod(json!({ "containers": [{ "name": "c", "image": "i", "resources": { "limits": { "memory": limit } } }] }))
    };
    let with_arguments =
        |count: usize| pod(json!({ "containers": [{ "name": "c", "image": "i", "args": vec!["x"; count] }] }));
    let ports: Vec<Value> = (1..=33).map(|port| json!({ "name": format!("p{port}"), "port": port })).collect();
    let ranges: Vec<String> = (0..65).map(|host| format!("192.0.2.{host}/32")).collect();
    let balancer = json!({ "type": "LoadBalancer", "ports": [{ "port": 80 }], "loadBalancerSourceRanges": ranges });

    for (plural, mut object, reason) in [
        ("services", json!({ "spec": balancer }), "at most 64 source ranges"),
        ("pods", pod(json!({ "hostPID": true })), "violates PodSecurity"),
        ("pods", pod(json!({ "volumes": [{ "name": "v", "gitRepo": { "repository": "r" } }] })), "may not use gitRepo"),
        ("pods", pod(json!({ "priorityClassName": "system-node-critical" })), "priority classes"),
        (
            "pods",
            pod(json!({ "volumes": [{ "name": "v", "nfs": { "server": "s", "path": "/" } }] })),
            "may not use nfs",
        ),
        ("pods", with_memory("9Gi"), "exceeded quota: tenant"),
        ("pods", with_memory("0"), "minimum memory"),
        ("pods", with_arguments(20_000), "at most 20000 fields"),
        ("pods", with_arguments(60_000), "may send 60000 fields"),
        ("services", json!({ "spec": { "ports": [{ "port": 80 }], "externalIPs": ["192.0.2.1"] } }), "may not claim"),
        ("services", json!({ "spec": { "ports": ports } }), "at most 32 ports"),
    ] {
        object["metadata"] = json!({ "name": "x" });
        let response = text(open(&client, "a", "POST", &format!("a/{plural}"), object.to_string()).await).await;
        assert!(response.contains(reason), "{reason}: {response}");
    }
}

#[tokio::test]
async fn affinity_selects_only_the_tenants_own_pods() {
    let client = two_tenants().await;

    for (field, scope, code) in [
        ("namespaces", json!(["a"]), 201),
        ("namespaces", json!(["a", "b"]), 403),
        ("namespaceSelector", json!({}), 403),
    ] {
        let term = json!({ "topologyKey": "zone", "labelSelector": {}, field: scope });
        let weighted = json!({ "weight": 1, "podAffinityTerm": term });

        for affinity in [
            json!({ "podAntiAffinity": { "requiredDuringSchedulingIgnoredDuringExecution": [term] } }),
            json!({ "podAffinity": { "preferredDuringSchedulingIgnoredDuringExecution": [weighted] } }),
        ] {
            let body = pod(json!({ "affinity": affinity })).to_string();
            assert_eq!(open(&client, "a", "POST", "a/pods", body).await.status().as_u16(), code, "{affinity}");
        }
    }
}

/// Objects whose copied parts grow with `size`, each with its collection and the limit that applies.
fn expanding_objects(size: usize) -> Vec<(&'static str, Value, &'static str)> {
    let names = |count: usize| (0..count).map(|index| format!("n{index}"));
    let label_map = |count: usize| names(count).map(|name| (name, "v".repeat(60))).collect::<Value>();
    let with_terms = |terms: Vec<Value>| {
        pod(json!({ "affinity": { "podAffinity": { "requiredDuringSchedulingIgnoredDuringExecution": terms } } }))
    };

    let selector = json!({ "matchLabels": label_map(size * 5) });
    let small_terms = vec![json!({ "topologyKey": "zone" }); size];
    let large_term = json!({ "topologyKey": "zone", "labelSelector": selector });
    let claims: Value = names(size).map(|name| json!({ "name": name, "resourceClaimTemplateName": "t" })).collect();

    let volume = json!({ "accessModes": ["ReadWriteOnce"], "resources": { "requests": { "storage": "1Gi" } } });
    let volumes: Value = names(size).map(|name| json!({ "metadata": { "name": name }, "spec": volume })).collect();
    let mut template = pod(json!({}));
    template["metadata"] = json!({ "labels": selector["matchLabels"] });
    let set = json!({ "spec": { "selector": selector, "template": template, "volumeClaimTemplates": volumes } });

    let ports: Value = names(size).map(|name| json!({ "port": name })).collect();
    let rule = json!({ "to": [{ "podSelector": selector }], "ports": ports });
    let policy = json!({ "spec": { "podSelector": {}, "egress": [rule] } });

    let metadata = json!({ "labels": label_map(size * 30) });
    let service = json!({ "metadata": metadata, "spec": { "ports": [{ "port": 80 }] } });
    let devices = json!({ "requests": [{ "name": "gpu", "exactly": { "deviceClassName": "gpu" } }] });
    let claim_template = json!({ "spec": { "metadata": metadata, "spec": { "devices": devices } } });

    vec![
        ("/api/v1/namespaces/a/pods", with_terms(small_terms), "16 pod affinity terms"),
        ("/api/v1/namespaces/a/pods", with_terms(vec![large_term]), "bytes of pod affinity terms"),
        ("/api/v1/namespaces/a/pods", pod(json!({ "resourceClaims": claims })), "16 resourceClaims"),
        ("/api/v1/namespaces/a/services", service, "bytes of labels"),
        ("/apis/apps/v1/namespaces/a/statefulsets", set, "bytes of volumeClaimTemplates"),
        ("/apis/networking.k8s.io/v1/namespaces/a/networkpolicies", policy, "bytes of egress peers"),
        ("/apis/resource.k8s.io/v1/namespaces/a/resourceclaimtemplates", claim_template, "bytes of fields in spec"),
    ]
}

#[tokio::test]
async fn parts_that_the_masters_copy_are_limited() {
    let client = two_tenants().await;

    for (index, (path, object, _)) in expanding_objects(2).into_iter().enumerate() {
        create(&client, path, &format!("small-{index}"), object).await;
    }

    for (path, mut object, reason) in expanding_objects(20) {
        object["metadata"]["name"] = "large".into();
        let status = client.send("POST", path, &[], object.to_string()).await.json().to_string();
        assert!(status.contains(reason), "{reason}: {status}");
    }
}

#[tokio::test]
async fn endpoints_name_only_the_tenants_own_pods() {
    let client = two_tenants().await;

    for (namespace, ip, code) in [("a", "10.244.0.2", 201), ("b", "10.244.0.3", 403)] {
        let pods = format!("{NAMESPACES}/{namespace}/pods");
        let status = json!({ "status": { "podIP": ip, "podIPs": [{ "ip": ip }] } });
        create(&client, &pods, "p", pod(json!({}))).await;
        assert_eq!(client.send("PATCH", &format!("{pods}/p/status"), MERGE, status.to_string()).await.code, 200);

        let endpoints = json!({ "metadata": { "name": namespace }, "subsets": [{ "addresses": [{ "ip": ip }] }] });
        assert_eq!(open(&client, "a", "POST", "a/endpoints", endpoints.to_string()).await.status().as_u16(), code);
    }
}

#[tokio::test]
async fn a_tenant_cannot_change_its_own_labels() {
    let client = two_tenants().await;
    let path = format!("{NAMESPACES}/a");

    assert_eq!(open(&client, "a", "PATCH", "a", labels(LABEL, None)).await.status(), 200);
    assert_eq!(client.get(&path).await["metadata"]["labels"][LABEL], "true");
    assert_eq!(client.send("PATCH", &path, MERGE, labels(STORE_QUOTA_LABEL, Some("much"))).await.code, 422);

    let hosts = json!({ "metadata": { "annotations": { "raftsman.io/hosts": "b.test" } } });
    assert_eq!(open(&client, "a", "PATCH", "a", hosts.to_string()).await.status(), 403);

    for (key, value) in
        [("pod-security.kubernetes.io/enforce", "privileged"), (STORE_QUOTA_LABEL, "1Gi"), (LABEL, "false")]
    {
        assert_eq!(open(&client, "a", "PATCH", "a", labels(key, Some(value))).await.status(), 403, "{key}");
        assert_eq!(client.send("PATCH", &path, MERGE, labels(key, Some(value))).await.code, 200, "{key}");
    }
}

#[tokio::test]
async fn the_label_applies_to_the_next_pod_of_a_template() {
    let client = two_tenants().await;
    let controller = Caller::system("system:test", "test");
    let pods = Target::named("", "v1", "pods", "default", "").unwrap();
    let create = async |spec| client.handler.api.create(&controller, &pods, pod(spec), &WriteOptions::default()).await;
    for _ in 0..3 {
        create(json!({ "hostPID": true })).await.unwrap();
    }

    client.send("PATCH", &format!("{NAMESPACES}/default"), MERGE, labels(LABEL, Some("true"))).await;

    assert_eq!(create(json!({ "hostPID": true })).await.unwrap_err().code, 403);
    let limited: Value = serde_json::from_slice(&create(json!({})).await.unwrap().json()).unwrap();
    assert_eq!(limited["spec"]["containers"][0]["resources"]["limits"]["memory"], "512Mi");
}

#[tokio::test]
async fn a_tenant_uses_up_only_its_own_watches() {
    let client = two_tenants().await;
    let mut watches = Vec::new();
    for _ in 0..256 {
        watches.push(get(&client, "a", "a/secrets?watch=1").await);
    }
    assert!(watches.iter().all(|watch| watch.status() == 200));

    assert!(
        text(get(&client, "a", "a/secrets?watch=1&timeoutSeconds=1").await).await.contains("256 concurrent watches")
    );
    assert_eq!(get(&client, "a", "a/secrets").await.status(), 200);
    assert_eq!(get(&client, "b", "b/secrets?watch=1").await.status(), 200);
    client.watch_at(&format!("{NAMESPACES}/a/secrets?watch=1")).await;
}

#[tokio::test]
async fn unread_responses_count_against_their_tenant() {
    let client = two_tenants().await;
    create(&client, &format!("{NAMESPACES}/a/configmaps"), "c", json!({ "data": { "k": "x".repeat(1_000_000) } }))
        .await;

    let mut unread = Vec::new();
    for _ in 0..70 {
        unread.push(get(&client, "a", "a/configmaps/c").await);
    }
    assert_eq!(unread.last().unwrap().status(), 429);
    assert_eq!(get(&client, "b", "b/configmaps").await.status(), 200);

    drop(unread);
    assert_eq!(get(&client, "a", "a/configmaps/c").await.status(), 200);
}

#[tokio::test(start_paused = true)]
async fn a_tenants_unread_lists_and_watches_end() {
    let client = two_tenants().await;
    for index in 0..10 {
        let object = json!({ "data": { "k": "x".repeat(300_000) } });
        create(&client, &format!("{NAMESPACES}/a/configmaps"), &format!("c{index}"), object).await;
    }
    assert!(text(get(&client, "a", "a/configmaps").await).await.contains("\"c9\""));

    let list = get(&client, "a", "a/configmaps").await;
    let watch = get(&client, "a", "a/configmaps?watch=1").await;
    tokio::time::sleep(2 * STALL_TIMEOUT).await;

    assert!(list.into_body().collect().await.is_err());
    assert!(!text(watch).await.contains("\"c9\""));
}

#[tokio::test]
async fn bodies_and_policies_are_refused_before_they_expand() {
    let client = two_tenants().await;
    let path = "/apis/networking.k8s.io/v1/namespaces/a/networkpolicies";
    let rule = json!({ "to": vec![json!({ "podSelector": {} }); 9], "ports": vec![json!({ "port": "web" }); 9] });
    let policy = json!({ "metadata": { "name": "x" }, "spec": { "podSelector": {}, "egress": [rule] } });

    for (content_type, body, reason) in [
        // The list is not closed, so parsing it would give another error.
        ("application/yaml", format!("a: [{}", "1,".repeat(70_000)), "may send 60000 fields"),
        ("application/json", policy.to_string(), "may have 64 selectors"),
    ] {
        let request = request("POST", path, &[("content-type", content_type)], body);
        let response = text(Box::pin(client.handler.handle(request, Ok(UserInfo::named("a")))).await).await;

        assert!(response.contains(reason), "{reason}: {response}");
    }
}

#[tokio::test]
async fn a_tenant_gets_no_volume_without_a_size_limit() {
    let client = two_tenants().await;
    let class = json!({ "provisioner": raftsman_api::volumes::LOCAL_PATH });
    create(&client, "/apis/storage.k8s.io/v1/storageclasses", "directories", class).await;
    create(&client, NAMESPACES, "c", json!({})).await;

    for (field, annotation, code) in
        [("disks", "disks", 201), ("directories", "disks", 403), ("disks", "directories", 403)]
    {
        let metadata =
            json!({ "generateName": "c-", "annotations": { "volume.beta.kubernetes.io/storage-class": annotation } });
        let resources = json!({ "requests": { "storage": "1Gi" } });
        let spec = json!({ "storageClassName": field, "accessModes": ["ReadWriteOnce"], "resources": resources });

        let claim = json!({ "metadata": metadata, "spec": spec }).to_string();
        let response = client.send("POST", &format!("{NAMESPACES}/c/persistentvolumeclaims"), &[], claim).await;
        assert_eq!(response.code, code, "{}", response.json());
    }
}

#[tokio::test]
async fn a_tenant_needs_a_quota_to_outrank_other_pods() {
    let client = two_tenants().await;
    for (name, value) in [("low", -1), ("high", 1), ("higher", 2)] {
        create(&client, "/apis/scheduling.k8s.io/v1/priorityclasses", name, json!({ "value": value })).await;
    }

    let scope = json!({ "scopeName": "PriorityClass", "operator": "In", "values": ["high"] });
    let quota = json!({ "spec": { "hard": { "pods": "1" }, "scopeSelector": { "matchExpressions": [scope] } } });
    create(&client, &format!("{NAMESPACES}/b/resourcequotas"), "high", quota).await;

    for (tenant, class, code) in [("a", "low", 201), ("a", "high", 403), ("b", "high", 201), ("b", "higher", 403)] {
        let body = pod(json!({ "priorityClassName": class })).to_string();
        let response = open(&client, tenant, "POST", &format!("{tenant}/pods"), body).await;
        assert_eq!(response.status().as_u16(), code, "{tenant}, {class}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_body_gives_up_its_seat() {
    for path in ["/api/v1/namespaces/a/configmaps", "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews"] {
        let client = two_tenants_with(ApiConfig { max_in_flight: 1, ..ApiConfig::default() }).await;
        let other_status = async || {
            let read = request("GET", "/api/v1/namespaces/b/secrets", &[], "");
            Box::pin(client.handler.handle(read, Ok(UserInfo::new("b", [])))).await.status()
        };

        let endless = StreamBody::new(futures::stream::pending::<std::io::Result<Frame<Bytes>>>());
        let write = http::Request::post(path).body(endless).unwrap();
        let mut slow = Box::pin(client.handler.handle(write, Ok(UserInfo::new("a", []))));

        assert!(tokio::time::timeout(SEAT_TIMEOUT / 2, &mut slow).await.is_err());
        assert_eq!(other_status().await, 429, "{path}");

        assert!(tokio::time::timeout(SEAT_TIMEOUT, &mut slow).await.is_err());
        assert_eq!(other_status().await, 200, "{path}");
    }
}

#[tokio::test]
async fn the_headers_of_open_requests_count_against_their_tenant() {
    let client = two_tenants().await;
    let padding = "x".repeat(500 << 10);
    let watch = async |user: &str| {
        let path = format!("{NAMESPACES}/{user}/configmaps?watch=1");
        let watch = request("GET", &path, &[("x-padding", padding.as_str())], "");
        Box::pin(client.handler.handle(watch, Ok(UserInfo::named(user)))).await
    };

    let mut watches = Vec::new();
    for _ in 0..140 {
        watches.push(watch("a").await);
    }

    assert_eq!(watches.iter().filter(|response| response.status() == 200).count(), 131);
    assert_eq!(watch("b").await.status(), 200);
}

#[tokio::test]
async fn a_search_across_namespaces_counts_against_the_tenant() {
    let client = two_tenants().await;
    let right = Attributes { namespace: "a".to_owned(), resource: "pods/log".to_owned(), ..Attributes::default() };
    let _open = [RequestKind::LogSearch; 4]
        .map(|kind| client.handler.admit_tenant_request(&UserInfo::named("a"), &right, kind).unwrap());

    for (user, is_refused) in [("a", true), ("b", false)] {
        let search = request("GET", "/raftsman/v1/logs", &[], "");
        let response = Box::pin(client.handler.handle(search, Ok(UserInfo::named(user)))).await;
        assert_eq!(response.status() == 429, is_refused, "{user}");
    }
}
