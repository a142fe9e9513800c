//! Tests of `nodes/NAME/proxy`.

use super::access::{call, create, user_with};
use super::node::{closed_port, node};
use crate::auth::UserInfo;
use crate::http::client::client;
use crate::write::Api;
use serde_json::{Value, json};
use tokio::net::TcpListener;

/// Creates the node `n1`, whose kubelet API responds with the head of the request, and with the status in `?status=`.
async fn node_with_kubelet_api(api: &Api) -> u16 {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    node(api, "n1", port).await;

    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut head = String::new();
            while !head.ends_with("\r\n\r\n") {
                head.push(AsyncReadExt::read_u8(&mut stream).await.unwrap().into());
            }

            let status = head.split_once("?status=").map_or("200", |(_, rest)| &rest[..3]);
            let headers = format!("location: /api/v1/secrets\r\nset-cookie: a=b\r\ncontent-length: {}", head.len());
            let response = format!("HTTP/1.1 {status} X\r\n{headers}\r\n\r\n{head}");
            AsyncWriteExt::write_all(&mut stream, response.as_bytes()).await.unwrap();
        }
    });

    port
}

#[tokio::test]
async fn the_node_proxy_forwards_reads_without_the_clients_headers() {
    let c = client().await;
    let port = node_with_kubelet_api(&c.handler.api).await;
    node(&c.handler.api, "n2", closed_port().await).await;

    for name in ["n1", "n1:10250", &format!("https:n1:{port}")] {
        let path = format!("/api/v1/nodes/{name}/proxy/logs/a%20b?c=d");
        let response = c.send("GET", &path, &[("cookie", "secret")], "").await;
        let expected = format!("GET /logs/a%20b?c=d HTTP/1.1\r\nhost: 127.0.0.1:{port}\r\n\r\n");
        assert_eq!((response.code, &response.body[..]), (200, expected.as_bytes()), "{name}");
    }

    for (method, path, code) in [
        ("GET", "n1:9100/proxy/metrics", 400),
        ("GET", "none/proxy/pods", 404),
        ("POST", "n1/proxy/metrics", 405),
        ("GET", "n2/proxy/metrics", 503),
        ("GET", "none/proxy/metrics", 404),
    ] {
        assert_eq!(c.send(method, &format!("/api/v1/nodes/{path}"), &[], "").await.code, code, "{method} {path}");
    }
}

#[tokio::test]
async fn a_node_cannot_redirect_the_proxys_client_or_run_scripts() {
    let c = client().await;
    node_with_kubelet_api(&c.handler.api).await;
    let path = "/api/v1/nodes/n1/proxy/logs";
    let page = c.send("GET", path, &[], "").await;
    assert_eq!(page.headers["content-security-policy"], "default-src 'none'; sandbox");
    assert!(!page.headers.contains_key("set-cookie") && !page.headers.contains_key("location"));
    let moved = c.send("GET", &format!("{path}?status=301"), &[], "").await;
    assert_eq!(moved.headers["location"], "/api/v1/nodes/n1/proxy/logs/");
    for rest in ["?status=302", "?status=307", "/?status=301"] {
        assert_eq!(c.send("GET", &format!("{path}{rest}"), &[], "").await.code, 503, "{rest}");
    }
}

#[tokio::test]
async fn the_node_proxy_needs_a_cluster_wide_role_and_nodes_log_for_logs() {
    let c = client().await;
    node_with_kubelet_api(&c.handler.api).await;
    let rules = |resources: &[&str]| json!([{ "apiGroups": [""], "resources": resources, "verbs": ["get"] }]);
    let scraper = user_with(&c, "scraper", rules(&["nodes/proxy"])).await;
    let operator = user_with(&c, "operator", rules(&["nodes/proxy", "nodes/log"])).await;

    let group = "rbac.authorization.k8s.io";
    let tenant = UserInfo::new("tenant", []);
    let binding = json!({
        "metadata": { "name": "tenant" }, "roleRef": { "apiGroup": group, "kind": "ClusterRole", "name": "operator" },
        "subjects": [{ "apiGroup": group, "kind": "User", "name": "tenant" }],
    });
    create(&c, &format!("/apis/{group}/v1/namespaces/default/rolebindings"), binding).await;

    for (user, path, code) in [
        (&scraper, "nodes/n1/proxy/metrics", 200),
        (&scraper, "nodes/n1/proxy/logs/", 403),
        (&operator, "nodes/n1/proxy/logs/", 200),
        (&tenant, "nodes/n1/proxy/pods", 403),
        (&tenant, "namespaces/default/nodes/n1/proxy/pods", 404),
        (&tenant, "namespaces/default/nodes/n1/proxy/metrics", 404),
    ] {
        let (actual_code, message) = call(&c, user, "GET", &format!("/api/v1/{path}"), Value::Null).await;
        assert_eq!(actual_code, code, "{}: {path}: {message}", user.name);
    }
}
