//! A tenant's image cannot use another namespace's private layer by naming its digests.
//!
//! The registry is a mock, because a real one rejects a manifest whose layer it lacks.

use super::manifests::{main_container, web_pod};
use super::netns::on_host;
use super::testbed::{NODE, Testbed};
use super::user::{User, text_at};
use crate::lab::run;
use anyhow::{Context, Result};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::header::{AUTHORIZATION, CONTENT_TYPE, WWW_AUTHENTICATE};
use http::{Request, Response, StatusCode};
use http_body_util::Full;
use hyper::body::{Bytes, Incoming};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::net::TcpListener;

const CREDENTIALS: &str = "owner:password";
const MANIFEST_MEDIA_TYPE: &str = "application/vnd.oci.image.manifest.v1+json";
/// An empty tar archive.
const LAYER: &[u8] = &[0; 3072];

/// The registry's contents by URL path.
type Files = BTreeMap<String, Bytes>;

pub fn layer_stays_private(testbed: &Testbed) -> Result<()> {
    // A local cluster lists its bridge in `insecureRegistries`, so tenants may pull from it.
    let routes: Value = serde_json::from_str(&on_host(&testbed.cluster, NODE, "ip -json route show default")?)?;
    let bridge = text_at(&routes, "/0/gateway")?;

    let node = testbed.admin.read(&format!("/api/v1/nodes/{NODE}"))?;
    let files = registry_files(text_at(&node, "/status/nodeInfo/architecture")?)?;

    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    let listener = runtime.block_on(TcpListener::bind((bridge, 80))).context("failed to listen on the bridge")?;
    runtime.spawn(serve(listener, Arc::new(files)));

    let owner = &testbed.bystander.user;
    let config = json!({ "auths": { bridge: { "auth": STANDARD.encode(CREDENTIALS) } } });
    let data = json!({ ".dockerconfigjson": config.to_string() });
    owner.create("secrets", "registry", json!({ "type": "kubernetes.io/dockerconfigjson", "stringData": data }))?;

    expect_pull(owner, &format!("{bridge}/private:1"), r#""Pulled""#)?;
    expect_pull(&testbed.limited, &format!("{bridge}/copy:1"), &format!("content {}", digest(LAYER)?))
}

fn expect_pull(user: &User, image: &str, event: &str) -> Result<()> {
    let mut pod = web_pod("digests");
    main_container(&mut pod)["image"] = json!(image);
    pod["spec"]["imagePullSecrets"] = json!([{ "name": "registry" }]);

    user.create("pods", "digests", pod)?;
    user.wait_for_event("digests", event)?;
    user.delete("pods", "digests")
}

/// The images `private` and `copy` both consist of [`LAYER`], but only the first repository has it.
fn registry_files(architecture: &str) -> Result<Files> {
    let layer_digest = digest(LAYER)?;
    let mut files = Files::from([(format!("/v2/private/blobs/{layer_digest}"), Bytes::from_static(LAYER))]);

    for repository in ["private", "copy"] {
        let config = json!({
            "author": repository, "architecture": architecture, "os": "linux", "config": {},
            "rootfs": { "type": "layers", "diff_ids": [layer_digest] },
        });
        let config = Bytes::from(config.to_string());
        let manifest = json!({
            "schemaVersion": 2, "mediaType": MANIFEST_MEDIA_TYPE,
            "config": descriptor("config.v1+json", &config)?, "layers": [descriptor("layer.v1.tar", LAYER)?],
        });

        files.insert(format!("/v2/{repository}/manifests/1"), manifest.to_string().into());
        files.insert(format!("/v2/{repository}/blobs/{}", digest(&config)?), config);
    }

    Ok(files)
}

fn descriptor(kind: &str, content: &[u8]) -> Result<Value> {
    let media_type = format!("application/vnd.oci.image.{kind}");

    Ok(json!({ "mediaType": media_type, "digest": digest(content)?, "size": content.len() }))
}

fn digest(content: &[u8]) -> Result<String> {
    let file = tempfile::NamedTempFile::new()?;
    std::fs::write(&file, content)?;

    let output = run("sha256sum", &[&file.path().display().to_string()])?;
    Ok(format!("sha256:{}", output.split_whitespace().next().context("sha256sum printed nothing")?))
}

async fn serve(listener: TcpListener, files: Arc<Files>) {
    while let Ok((stream, _)) = listener.accept().await {
        let files = Arc::clone(&files);
        let service = service_fn(move |request| std::future::ready(respond(&files, &request)));

        // A failed connection shows in the Events of the pull.
        tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service));
    }
}

/// The repository `private` needs a password.
fn respond(files: &Files, request: &Request<Incoming>) -> http::Result<Response<Full<Bytes>>> {
    let path = request.uri().path();
    let expected = format!("Basic {}", STANDARD.encode(CREDENTIALS));
    let is_owner = request.headers().get(AUTHORIZATION).is_some_and(|header| *header == *expected);

    let (status, body) = match files.get(path) {
        _ if path.starts_with("/v2/private/") && !is_owner => (StatusCode::UNAUTHORIZED, Bytes::new()),
        Some(file) => (StatusCode::OK, file.clone()),
        None => (StatusCode::NOT_FOUND, Bytes::new()),
    };

    Response::builder()
        .status(status)
        .header(WWW_AUTHENTICATE, r#"Basic realm="registry""#)
        .header(CONTENT_TYPE, MANIFEST_MEDIA_TYPE)
        .body(Full::new(body))
}
