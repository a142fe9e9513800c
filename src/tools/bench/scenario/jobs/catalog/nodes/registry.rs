//! A registry on a node's loopback interface, with generated images.

use super::network::socket_in;
use crate::scenario::jobs::stub_server::{Content, Handler, StubServer};
use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use parking_lot::Mutex;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use std::collections::HashMap;
use std::io::Write as _;
use std::net::TcpListener;
use std::path::Path;
use std::sync::Arc;

const MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
const CONFIG: &str = "application/vnd.oci.image.config.v1+json";
const LAYER: &str = "application/vnd.oci.image.layer.v1.tar+gzip";
const FILE_BYTES: usize = 8192;

pub(super) struct Registry {
    server: StubServer,
    /// The responses for the latest image, by path.
    contents: Arc<Mutex<HashMap<String, Content>>>,
}

impl Registry {
    pub(super) fn start(network_namespace: &Path) -> anyhow::Result<Self> {
        let contents = Arc::new(Mutex::new(HashMap::<String, Content>::new()));
        let served = contents.clone();
        let handler: Handler = Arc::new(move |path, _| served.lock().get(path).cloned());

        let listener = socket_in(network_namespace, || TcpListener::bind("127.0.0.1:0"))?;
        Ok(Self { server: StubServer::start(listener, None, handler)?, contents })
    }

    /// Replaces the image by one whose layer has `files` files and is unique to the tag. Returns its reference.
    pub(super) fn publish(&self, tag: &str, files: usize) -> anyhow::Result<String> {
        let archive = archive(tag, files)?;
        let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
        encoder.write_all(&archive)?;
        let layer = Content { media_type: LAYER, body: encoder.finish()?.into() };

        let architecture = if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" };
        let rootfs = json!({ "type": "layers", "diff_ids": [digest(&archive)] });
        let config =
            document(CONFIG, &json!({ "architecture": architecture, "os": "linux", "config": {}, "rootfs": rootfs }));
        let manifest = json!({ "schemaVersion": 2, "mediaType": MANIFEST, "config": descriptor(&config), "layers": [descriptor(&layer)] });
        let manifest = document(MANIFEST, &manifest);

        *self.contents.lock() = HashMap::from([
            ("/v2/".to_owned(), document("application/json", &json!({}))),
            (format!("/v2/files/manifests/{tag}"), manifest.clone()),
            (format!("/v2/files/manifests/{}", digest(&manifest.body)), manifest),
            (format!("/v2/files/blobs/{}", digest(&config.body)), config),
            (format!("/v2/files/blobs/{}", digest(&layer.body)), layer),
        ]);
        Ok(format!("{}/files:{tag}", self.server.address))
    }
}

fn archive(tag: &str, files: usize) -> anyhow::Result<Vec<u8>> {
    let text = crate::load::value(FILE_BYTES, 0);
    let mut builder = tar::Builder::new(Vec::new());

    for number in 0..files {
        // Generating each file would take longer than the pull.
        let (head, tail) = text.split_at(number * 61 % FILE_BYTES);
        let content = [tag.as_bytes(), tail, head].concat();

        let mut header = tar::Header::new_gnu();
        header.set_size(content.len() as u64);
        header.set_mode(0o644);
        header.set_uid(0);
        header.set_gid(0);
        builder.append_data(&mut header, format!("file-{number}"), content.as_slice())?;
    }

    Ok(builder.into_inner()?)
}

fn document(media_type: &'static str, value: &Value) -> Content {
    Content { media_type, body: Bytes::from(value.to_string()) }
}

fn descriptor(content: &Content) -> Value {
    json!({ "mediaType": content.media_type, "digest": digest(&content.body), "size": content.body.len() })
}

fn digest(data: &[u8]) -> String {
    let hex: String = Sha256::digest(data).iter().map(|byte| format!("{byte:02x}")).collect();
    format!("sha256:{hex}")
}
