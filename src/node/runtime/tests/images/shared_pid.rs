//! Peer-to-peer image distribution tests.

use crate::images::pulls::{VALID_AUTH, private_registry, secret};
use crate::images::registry::{AuthMode, Registry};
use crate::images::store;
use crate::kit::busybox;
use raftsman_runtime::ImageStore;
use raftsman_runtime::interface::{BlobStream, ImagePeers, Images as _};
use std::path::Path;
use std::sync::Arc;

/// A peer backed directly by another store.
struct StorePeer(ImageStore);

#[async_trait::async_trait]
impl ImagePeers for StorePeer {
    async fn fetch_blob(&self, _image: &str, digest: &str, offset: u64) -> Option<BlobStream> {
        self.0.serve_blob(digest, offset).await.unwrap()
    }
}

/// A new store that has `first` as its peer.
fn store_with_peer(first: &ImageStore, root: &Path) -> ImageStore {
    let images = store(root);
    images.set_peers(Arc::new(StorePeer(first.clone())));
    images
}

#[tokio::test(flavor = "multi_thread")]
async fn second_host_gets_blobs_from_peer() {
    let registry = Registry::start();
    let directory = tempfile::tempdir().unwrap();
    let first = store(&directory.path().join("first"));
    let pulled = first.pull(&registry.image(), &[]).await.unwrap();

    let before = (registry.blob_requests(), registry.request("GET /v2/library/bb/manifests"));
    let second = store_with_peer(&first, &directory.path().join("second"));
    assert_eq!(second.pull(&registry.image(), &[]).await.unwrap(), pulled);
    assert_eq!((registry.blob_requests(), registry.request("GET /v2/library/bb/manifests")), before);
    assert_eq!(registry.tag_requests(), 2, "tags are always resolved at the registry");

    // A pull by digest succeeds even if the registry is down.
    let closed = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    let (_, digest) = pulled.digest.split_once('@').unwrap();
    let third = store_with_peer(&first, &directory.path().join("third"));
    let by_digest = third.pull(&format!("{closed}/library/bb@{digest}"), &[]).await.unwrap();
    assert_eq!(by_digest.id, pulled.id);
    assert!(third.pull(&format!("{closed}/library/bb:1"), &[]).await.is_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn peers_do_not_bypass_registry_auth() {
    let registry = private_registry(AuthMode::Password);
    let directory = tempfile::tempdir().unwrap();
    let first = store(&directory.path().join("first"));
    let good = [secret("default/good", &registry, VALID_AUTH)];
    let pulled = first.pull(&registry.image(), &good).await.unwrap();

    let second = store_with_peer(&first, &directory.path().join("second"));
    assert!(second.pull(&registry.image(), &[]).await.is_err());
    let closed = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    let (_, digest) = pulled.digest.split_once('@').unwrap();
    assert!(second.pull(&format!("{closed}/library/bb@{digest}"), &[]).await.is_err());

    let layers = || registry.blob_requests() - registry.request(&busybox().config_digest);
    let before = layers();
    assert_eq!(second.pull(&registry.image(), &good).await.unwrap(), pulled);
    assert_eq!(layers(), before, "the layers come from the peer");
}
