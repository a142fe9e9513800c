//! Loaded images: unpacking on first use, and what a failed pull says about them.

use super::store;
use crate::kit::{archive, compressed_image, header, hex};
use raftsman_runtime::interface::Images as _;
use std::fs;
use std::path::{Path, PathBuf};

/// Large enough that the layer is not verified before its first use.
const FILE_SIZE: usize = 2 << 20;

/// Writes an archive whose only layer is uncompressed and holds one file, which repeats `byte`.
fn write_archive(dir: &Path, name: &str, byte: u8) -> PathBuf {
    let content = vec![byte; FILE_SIZE];
    let mut layer = tar::Builder::new(Vec::new());
    layer.append(&header("file", tar::EntryType::Regular, 0o644, FILE_SIZE), content.as_slice()).unwrap();
    let layer = layer.into_inner().unwrap();

    let diff_id = format!("sha256:{}", hex(&layer));
    let path = dir.join("image.tar");
    archive(&compressed_image(&[layer], &[diff_id], <[u8]>::to_vec, "linux"), name, &path);
    path
}

/// The byte that the file of each unpacked layer repeats.
fn unpacked(root: &Path) -> Vec<u8> {
    let layers = fs::read_dir(root.join("layers")).unwrap();
    layers.map(|layer| fs::read(layer.unwrap().path().join("file")).unwrap()[0]).collect()
}

/// An image name whose registry refuses connections for as long as the socket exists.
fn unreachable_name() -> (tokio::net::TcpSocket, String) {
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();

    let name = format!("{}/web:latest", socket.local_addr().unwrap());
    (socket, name)
}

#[tokio::test(flavor = "multi_thread")]
async fn first_use_unpacks_without_the_archive() {
    let scratch = tempfile::tempdir().unwrap();
    let root = scratch.path().join("images");
    let path = write_archive(scratch.path(), "web:1", b'a');

    store(&root).load_packed(&path).await.unwrap();
    fs::write(&path, "overwritten").unwrap();
    store(&root).prune().await.unwrap();
    assert_eq!(store(&root).list().await.unwrap()[0].names, ["docker.io/library/web:1"]);
    assert_eq!(unpacked(&root), b"");

    // Stores that were opened later, like restarted or added nodes.
    let stores = [store(&root), store(&root), store(&root)];
    let uses = futures::future::join_all(stores.iter().map(|store| store.resolve("web:1", &[])));
    let (images, pruned) = tokio::join!(uses, stores[0].prune());

    pruned.unwrap();
    assert!(images.into_iter().all(|image| image.unwrap().is_some()));
    assert_eq!(unpacked(&root), b"a");
}

#[tokio::test(flavor = "multi_thread")]
async fn rebuilt_archive_replaces_the_image() {
    let scratch = tempfile::tempdir().unwrap();
    let root = scratch.path().join("images");
    for byte in *b"aab" {
        store(&root).load_packed(&write_archive(scratch.path(), "web:1", byte)).await.unwrap();
    }

    store(&root).resolve("web:1", &[]).await.unwrap().unwrap();
    assert_eq!(unpacked(&root), b"b");
}

#[tokio::test(flavor = "multi_thread")]
async fn damaged_layer_is_reported_and_never_used() {
    let scratch = tempfile::tempdir().unwrap();
    let root = scratch.path().join("images");
    let images = store(&root);
    let (_socket, name) = unreachable_name();
    let path = write_archive(scratch.path(), &name, b'a');
    let mut bytes = fs::read(&path).unwrap();

    fs::write(&path, &bytes[..FILE_SIZE / 2]).unwrap();
    let error = images.load_packed(&path).await.unwrap_err().to_string();
    assert!(error.contains("is truncated"), "{error}");

    bytes[FILE_SIZE / 2] = b'b';
    fs::write(&path, &bytes).unwrap();
    images.load_packed(&path).await.unwrap();
    assert_eq!(images.resolve(&name, &[]).await.unwrap(), None);
    assert_eq!(unpacked(&root), b"");
    let error = images.pull(&name, &[]).await.unwrap_err().to_string();
    assert!(error.contains("cannot be unpacked") && !error.contains("imagePullPolicy"), "{error}");

    images.load_packed(&write_archive(scratch.path(), &name, b'a')).await.unwrap();
    assert!(images.resolve(&name, &[]).await.unwrap().is_some());
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_pull_suggests_a_policy_only_for_a_loaded_image() {
    let scratch = tempfile::tempdir().unwrap();
    let images = store(&scratch.path().join("images"));
    let (_socket, name) = unreachable_name();

    let error = images.pull(&name, &[]).await.unwrap_err().to_string();
    assert!(!error.contains("imagePullPolicy"), "{error}");

    images.load(&write_archive(scratch.path(), &name, b'a')).await.unwrap();
    let error = images.pull(&name, &[]).await.unwrap_err().to_string();
    assert!(error.contains("imagePullPolicy: IfNotPresent"), "{error}");
}
