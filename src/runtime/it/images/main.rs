//! Images on a real file system, as root, and from a registry in this process.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, missing_docs, reason = "a test fails by panicking")]

#[path = "../kit/mod.rs"]
mod kit;

mod power;
mod pulls;
mod registry;
mod shared;

use kit::{Image, archive, busybox, hex, image, image_that_says, packed};
use raftsman_runtime::border::{Images as _, RuntimeError};
use raftsman_runtime::{ImageStore, ImageStoreConfig};
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use registry::{Manners, Registry};
use rustls::pki_types::{PrivateKeyDer, PrivatePkcs8KeyDer};
use std::path::Path;
use std::process::Command;
use std::sync::Arc;

/// Whoever listens here is reached at every address of this machine, and at this one.
const ANYWHERE: &str = "0.0.0.0";

fn store(root: &Path) -> ImageStore {
    ImageStore::open(ImageStoreConfig::at(root.to_owned())).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn loads_lists_and_removes() {
    let directory = tempfile::tempdir().unwrap();
    let images = store(&directory.path().join("images"));
    let path = directory.path().join("a.tar");
    let made = busybox();
    archive(&made, "busybox:1", &path);
    assert_eq!(images.load(&path).await.unwrap(), ["docker.io/library/busybox:1"]);
    assert_eq!(images.load(&path).await.unwrap(), ["docker.io/library/busybox:1"], "again is the same");
    let found = images.resolve("busybox:1", &[]).await.unwrap().unwrap();
    assert_eq!(found.id, format!("sha256:{}", made.config_digest));
    assert_eq!(found.config.env[0], "PATH=/bin");
    assert_eq!(images.resolve(&found.id, &[]).await.unwrap().unwrap(), found);
    assert_eq!(images.resolve("busybox:2", &[]).await.unwrap(), None);

    // Another image on the same base shares its layer, and keeps it.
    let other = image(&[tar::Builder::new(Vec::new()).into_inner().unwrap()]);
    let second = directory.path().join("b.tar");
    archive(&other, "registry.example.com/other:1", &second);
    images.load(&second).await.unwrap();
    let list = images.list().await.unwrap();
    assert_eq!(list.len(), 2);
    images.remove("busybox:1").await.unwrap();
    let list = images.list().await.unwrap();
    assert_eq!(list.len(), 1);
    assert_eq!(list[0].names, ["registry.example.com/other:1"]);
    let layers = std::fs::read_dir(directory.path().join("images/layers")).unwrap().count();
    assert_eq!(layers, 1);
    assert!(images.resolve(&found.id, &[]).await.unwrap().is_none());
}

#[tokio::test(flavor = "multi_thread")]
async fn damaged_archives_are_refused() {
    let directory = tempfile::tempdir().unwrap();
    let images = store(&directory.path().join("images"));
    let path = directory.path().join("a.tar");
    let mut made = busybox();
    let digest = made.blobs.keys().next().unwrap().clone();
    made.blobs.get_mut(&digest).unwrap().push(0);
    archive(&made, "busybox:1", &path);
    let error = images.load(&path).await.unwrap_err().to_string();
    assert!(error.contains("damaged") && error.contains(&digest), "{error}");
    std::fs::write(&path, b"not a tar").unwrap();
    assert!(matches!(images.load(&path).await, Err(RuntimeError::Invalid(_))));
    assert!(images.load(&directory.path().join("missing")).await.is_err());
    assert!(images.list().await.unwrap().is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn pulls_once_for_all_who_ask() {
    let registry = Registry::start();
    let directory = tempfile::tempdir().unwrap();
    let root = directory.path().join("images");
    let name = registry.image();
    // Two stores on one directory, as two agents of one machine.
    let stores = [store(&root), store(&root)];
    let pulls = (0..6).map(|number| stores[number % 2].pull(&name, &[]));
    let pulled: Vec<_> = futures::future::join_all(pulls).await.into_iter().map(Result::unwrap).collect();
    assert!(pulled.iter().all(|image| *image == pulled[0]));
    assert!(pulled[0].digest.starts_with(&format!("{}/library/bb@sha256:", registry.address)));
    assert_eq!(registry.tags(), 1);
    assert_eq!(registry.blobs(), 3, "two layers and a configuration");
    // Later it asks again whether the tag has moved, but fetches nothing twice.
    stores[0].pull(&name, &[]).await.unwrap();
    assert_eq!(registry.tags(), 2);
    assert_eq!(registry.blobs(), 3);
    assert_eq!(stores[1].resolve(&name, &[]).await.unwrap().unwrap(), pulled[0]);
    assert_eq!(hex(&busybox().manifest).len(), 64);
}

#[tokio::test(flavor = "multi_thread")]
async fn what_is_not_there_is_named() {
    let registry = Registry::start();
    let directory = tempfile::tempdir().unwrap();
    let images = store(&directory.path().join("images"));
    let name = format!("{}/library/bb:2", registry.address);
    let error = images.pull(&name, &[]).await.unwrap_err();
    assert!(matches!(&error, RuntimeError::ImagePull(text) if text.contains(&name)), "{error}");
    assert!(matches!(images.pull("Bad Name", &[]).await, Err(RuntimeError::InvalidImageName(_))));
}

/// An authority as PEM, and what a registry at [`ANYWHERE`] needs to show its word.
fn authority(name: &str) -> (String, rustls::ServerConfig) {
    let key = KeyPair::generate().unwrap();
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.distinguished_name.push(DnType::CommonName, name);
    let own = params.self_signed(&key).unwrap().pem();
    let issuer = Issuer::new(params, key);
    let key = KeyPair::generate().unwrap();
    let host = CertificateParams::new(vec![ANYWHERE.to_owned()]).unwrap().signed_by(&key, &issuer).unwrap();
    let key = PrivateKeyDer::from(PrivatePkcs8KeyDer::from(key.serialize_der()));
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let config = rustls::ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
    (own, config.with_no_client_auth().with_single_cert(vec![host.der().clone()], key).unwrap())
}

/// What the process below is to pull.
const PULLED: &str = "RAFTSMAN_TEST_PULLED";

/// Whom a process trusts is read from its environment: this test is also the process that pulls.
#[tokio::test(flavor = "multi_thread")]
async fn a_registry_is_believed_if_the_machine_trusts_its_authority() {
    let directory = tempfile::tempdir().unwrap();
    if let Ok(name) = std::env::var(PULLED) {
        match store(directory.path()).pull(&name, &[]).await {
            Ok(image) => println!("pulled {}", image.id),
            Err(error) => println!("refused: {error}"),
        }
        return;
    }
    let (known, tls) = authority("known");
    let registry =
        Registry::serving(busybox(), Manners { host: ANYWHERE, tls: Some(Arc::new(tls)), ..Manners::default() });
    let name = registry.image();
    let pull = |trusted: &str| -> String {
        let file = directory.path().join("trusted.pem");
        std::fs::write(&file, trusted).unwrap();
        let output = Command::new(std::env::current_exe().unwrap())
            .args(["--exact", "a_registry_is_believed_if_the_machine_trusts_its_authority", "--nocapture"])
            .env(PULLED, &name)
            .env("SSL_CERT_FILE", &file)
            .env_remove("SSL_CERT_DIR")
            .env("NO_PROXY", "*")
            .output()
            .unwrap();
        String::from_utf8_lossy(&output.stdout).into_owned()
    };
    let said = pull(&known);
    assert!(said.contains(&format!("pulled sha256:{}", busybox().config_digest)), "{said}");
    assert_eq!(registry.blobs(), 3);

    let said = pull(&authority("another").0);
    assert!(said.contains("refused: ") && said.contains(&name) && said.contains("update-ca-certificates"), "{said}");
    let said = pull("");
    assert!(said.contains("refused: ") && said.contains("install the package ca-certificates"), "{said}");
    assert_eq!(registry.tags(), 1, "nobody else was told anything");
}

/// A layer with one file.
fn layer(text: &str) -> Vec<u8> {
    let mut layer = tar::Builder::new(Vec::new());
    let mut header = tar::Header::new_gnu();
    header.set_size(text.len() as u64);
    header.set_mode(0o644);
    header.set_uid(0);
    header.set_gid(0);
    header.set_mtime(1);
    layer.append_data(&mut header, "file", text.as_bytes()).unwrap();
    layer.into_inner().unwrap()
}

/// What the only layer of a store has in its file.
fn content(root: &Path) -> String {
    let mut layers = std::fs::read_dir(root.join("layers")).unwrap().flatten();
    let text = std::fs::read_to_string(layers.next().unwrap().path().join("file")).unwrap();
    assert!(layers.next().is_none());
    text
}

#[tokio::test(flavor = "multi_thread")]
async fn an_index_need_not_say_for_which_machine_and_layers_may_be_zstd() {
    let zstd = |layer: &[u8]| ruzstd::encoding::compress_to_vec(layer, ruzstd::encoding::CompressionLevel::Fastest);
    let made = ["plan9", "linux"].map(|os| {
        let layer = layer(os);
        let diff_id = format!("sha256:{}", hex(&layer));
        packed(&[layer], &[diff_id], zstd, os)
    });
    let entry = |image: &Image| {
        serde_json::json!({ "mediaType": "application/vnd.oci.image.manifest.v1+json", "size": image.manifest.len(),
            "digest": format!("sha256:{}", hex(&image.manifest)) })
    };
    // The first one is no image at all, as a signature that is kept beside one.
    let other = br#"{"config":{"digest":"sha256:","size":2},"layers":[]}"#.to_vec();
    let nothing = hex(b"{}");
    let other = String::from_utf8(other).unwrap().replace("sha256:", &format!("sha256:{nothing}")).into_bytes();
    let [first, second] = made;
    let index = serde_json::json!({ "schemaVersion": 2, "manifests": [
        { "digest": format!("sha256:{}", hex(&other)), "size": other.len() }, entry(&first), entry(&second)] });
    let index = serde_json::to_vec(&index).unwrap();
    let mut blobs = first.blobs;
    blobs.extend(second.blobs);
    blobs.extend([(hex(&other), other), (nothing, b"{}".to_vec()), (hex(&index), index.clone())]);
    let registry = Registry::with(Image { blobs, manifest: index.clone(), config_digest: String::new() });
    let directory = tempfile::tempdir().unwrap();
    let images = store(directory.path());
    let pulled = images.pull(&registry.image(), &[]).await.unwrap();
    assert_eq!(pulled.id, format!("sha256:{}", second.config_digest));
    // As `status.containerStatuses[].imageID` has it: what the tag stands for.
    assert_eq!(pulled.digest, format!("{}/library/bb@sha256:{}", registry.address, hex(&index)));
    assert_eq!(content(directory.path()), "linux");
}

#[tokio::test(flavor = "multi_thread")]
async fn what_the_disk_has_lost_is_made_or_pulled_again() {
    let registry = Registry::with(image(&[layer("whole")]));
    let directory = tempfile::tempdir().unwrap();
    let root = directory.path();
    let name = registry.image();
    let pulled = store(root).pull(&name, &[]).await.unwrap();
    let only = |kind: &str| std::fs::read_dir(root.join(kind)).unwrap().next().unwrap().unwrap().path();
    let inode = || std::os::unix::fs::MetadataExt::ino(&std::fs::metadata(only("layers")).unwrap());
    let damage = || std::fs::write(only("layers").join("file"), "").unwrap();
    let fetched = || registry.blobs();

    // An earlier version left no seal. A whole layer stays, for containers may be using it.
    let before = (inode(), fetched());
    std::fs::remove_file(only("seals")).unwrap();
    assert_eq!(store(root).resolve(&name, &[]).await.unwrap().as_ref(), Some(&pulled));
    assert_eq!((inode(), fetched(), only("seals").exists()), (before.0, before.1, true));
    // A power cut has left empty files, whether there is a seal or not.
    for sealed in [true, false] {
        damage();
        if !sealed {
            std::fs::remove_file(only("seals")).unwrap();
        }
        assert_eq!(store(root).resolve(&name, &[]).await.unwrap().as_ref(), Some(&pulled), "{sealed}");
        assert_eq!((content(root).as_str(), fetched()), ("whole", before.1), "made of what is here");
    }
    // Nothing is whole: it counts as absent, and the next pull fetches it.
    damage();
    for blob in std::fs::read_dir(root.join("blobs")).unwrap().flatten() {
        std::fs::write(blob.path(), "").unwrap();
    }
    let images = store(root);
    assert_eq!(images.resolve(&name, &[]).await.unwrap(), None);
    assert_eq!(images.pull(&name, &[]).await.unwrap(), pulled);
    assert_eq!(content(root), "whole");
    assert_eq!(fetched(), before.1 + 2, "a layer and a configuration");
    // The layer alone, in the middle of a pull.
    damage();
    let compressed = hex_of_layer(&image(&[layer("whole")]));
    std::fs::write(root.join("blobs").join(compressed), "").unwrap();
    assert_eq!(store(root).pull(&name, &[]).await.unwrap(), pulled);
    assert_eq!((content(root).as_str(), fetched()), ("whole", before.1 + 3));
}

fn hex_of_layer(image: &Image) -> String {
    let manifest: serde_json::Value = serde_json::from_slice(&image.manifest).unwrap();
    manifest["layers"][0]["digest"].as_str().unwrap().trim_start_matches("sha256:").to_owned()
}

/// An empty layer.
fn empty() -> Vec<u8> {
    tar::Builder::new(Vec::new()).into_inner().unwrap()
}

/// Tries an image by archive and by pull. Gives the two errors; nothing may be left that a container could be made of.
async fn refused(made: impl Fn() -> Image) -> [String; 2] {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("a.tar");
    archive(&made(), "evil:1", &path);
    let registry = Registry::with(made());
    let name = registry.image();
    let images = [directory.path().join("loaded"), directory.path().join("pulled")].map(|root| store(&root));
    let errors = [images[0].load(&path).await.unwrap_err(), images[1].pull(&name, &[]).await.unwrap_err()];
    for (images, root) in images.iter().zip(["loaded", "pulled"]) {
        assert!(images.list().await.unwrap().is_empty());
        let layers = std::fs::read_dir(directory.path().join(root).join("layers")).unwrap();
        assert_eq!(layers.count(), 0, "{root}");
    }
    errors.map(|error| error.to_string())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_layer_cannot_be_a_directory_of_the_machine() {
    // From the store's `layers` up to the root: it exists, so it would be taken for an unpacked layer.
    let climb = format!("sha256:{}", "../".repeat(8));
    for diff_id in [climb, "sha256:../../..".to_owned(), "sha256:/etc".to_owned(), "/etc".to_owned()] {
        for error in refused(|| image_that_says(&[empty()], std::slice::from_ref(&diff_id))).await {
            assert!(error.contains("not sha256") && error.contains(&diff_id), "{error}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_layer_is_what_the_configuration_says() {
    let other = format!("sha256:{}", "a".repeat(64));
    for error in refused(|| image_that_says(&[empty()], std::slice::from_ref(&other))).await {
        assert!(error.contains("unpacks to") && error.contains(&other), "{error}");
    }
    for error in refused(|| image_that_says(&[empty()], &[])).await {
        assert!(error.contains("1 layers, but its configuration lists 0"), "{error}");
    }
}

/// The image with one descriptor's digest changed in its manifest.
fn with_digest(pointer: &str, digest: &str) -> Image {
    let mut made = image(&[empty()]);
    let mut manifest: serde_json::Value = serde_json::from_slice(&made.manifest).unwrap();
    *manifest.pointer_mut(pointer).unwrap() = digest.into();
    made.blobs.remove(&hex(&made.manifest));
    made.manifest = serde_json::to_vec(&manifest).unwrap();
    made.blobs.insert(hex(&made.manifest), made.manifest.clone());
    made
}

#[tokio::test(flavor = "multi_thread")]
async fn no_digest_leads_out_of_the_store() {
    for pointer in ["/config/digest", "/layers/0/digest"] {
        for digest in ["sha256:../../etc/passwd", "../refs", "sha256:/etc/passwd"] {
            for error in refused(|| with_digest(pointer, digest)).await {
                assert!(error.contains("not sha256") && error.contains(digest), "{pointer}: {error}");
            }
        }
    }
    let directory = tempfile::tempdir().unwrap();
    let images = store(directory.path());
    assert!(images.resolve("sha256:../../etc/passwd", &[]).await.is_err());
    assert!(images.remove("sha256:../../etc/passwd").await.is_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_registry_cannot_send_something_else() {
    let mut made = image(&[empty()]);
    let config = made.config_digest.clone();
    made.blobs.get_mut(&config).unwrap().push(b' ');
    let registry = Registry::with(made);
    let directory = tempfile::tempdir().unwrap();
    let images = store(directory.path());
    let error = images.pull(&registry.image(), &[]).await.unwrap_err().to_string();
    assert!(error.contains(&config), "{error}");
    assert!(!directory.path().join("blobs").join(&config).exists());
}
