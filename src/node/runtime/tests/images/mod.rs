//! Image store tests on a real file system, with an in-process registry. Require root.

mod loaded;
mod power;
mod pulls;
mod registry;
mod shared_pid;

use crate::kit::{Image, archive, busybox, compressed_image, hex, image, image_with_diff_ids};
use raftsman_runtime::interface::{Images as _, RuntimeError};
use raftsman_runtime::{ImageStore, ImageStoreConfig};
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use registry::{Registry, RegistryOptions};
use rustls::pki_types::{PrivateKeyDer, PrivatePkcs8KeyDer};
use std::path::Path;
use std::process::Command;
use std::sync::Arc;

/// A listener on this address is reachable at all local addresses and at this one.
const ANY_ADDRESS: &str = "0.0.0.0";

fn store(root: &Path) -> ImageStore {
    ImageStore::open(ImageStoreConfig::at(root.to_owned())).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn loads_lists_and_removes() {
    let directory = tempfile::tempdir().unwrap();
    let images = store(&directory.path().join("images"));
    let path = directory.path().join("a.tar");
    let built = busybox();
    archive(&built, "busybox:1", &path);

    assert_eq!(images.load(&path).await.unwrap(), ["docker.io/library/busybox:1"]);
    assert_eq!(images.load(&path).await.unwrap(), ["docker.io/library/busybox:1"], "loading is idempotent");

    let resolved = images.resolve("busybox:1", &[]).await.unwrap().unwrap();
    assert_eq!(resolved.id, format!("sha256:{}", built.config_digest));
    assert_eq!(resolved.config.env[0], "PATH=/bin");
    assert_eq!(images.resolve(&resolved.id, &[]).await.unwrap().unwrap(), resolved);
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
    assert!(images.resolve(&resolved.id, &[]).await.unwrap().is_none());
}

#[tokio::test(flavor = "multi_thread")]
async fn rejects_corrupt_archives() {
    let directory = tempfile::tempdir().unwrap();
    let images = store(&directory.path().join("images"));
    let path = directory.path().join("a.tar");

    let mut built = busybox();
    let digest = built.blobs.keys().next().unwrap().clone();
    built.blobs.get_mut(&digest).unwrap().push(0);
    archive(&built, "busybox:1", &path);

    let error = images.load(&path).await.unwrap_err().to_string();
    assert!(error.contains("damaged") && error.contains(&digest), "{error}");

    std::fs::write(&path, b"not a tar").unwrap();
    assert!(matches!(images.load(&path).await, Err(RuntimeError::Invalid(_))));
    assert!(images.load(&directory.path().join("missing")).await.is_err());
    assert!(images.list().await.unwrap().is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_pulls_download_once() {
    let registry = Registry::start();
    let directory = tempfile::tempdir().unwrap();
    let root = directory.path().join("images");
    let name = registry.image();

    // Two stores on one directory, like two agents on one host.
    let stores = [store(&root), store(&root)];
    let pulls = (0..6).map(|number| stores[number % 2].pull(&name, &[]));
    let pulled: Vec<_> = futures::future::join_all(pulls).await.into_iter().map(Result::unwrap).collect();
    assert!(pulled.iter().all(|image| *image == pulled[0]));
    assert!(pulled[0].digest.starts_with(&format!("{}/library/bb@sha256:", registry.address)));
    assert_eq!(registry.tag_requests(), 1);
    assert_eq!(registry.blob_requests(), 3, "two layers and a configuration");

    // A later pull resolves the tag again but downloads no blob twice.
    stores[0].pull(&name, &[]).await.unwrap();
    assert_eq!(registry.tag_requests(), 2);
    assert_eq!(registry.blob_requests(), 3);
    assert_eq!(stores[1].resolve(&name, &[]).await.unwrap().unwrap(), pulled[0]);
    assert_eq!(hex(&busybox().manifest).len(), 64);
}

#[tokio::test(flavor = "multi_thread")]
async fn pull_error_names_missing_image() {
    let registry = Registry::start();
    let directory = tempfile::tempdir().unwrap();
    let images = store(&directory.path().join("images"));
    let name = format!("{}/library/bb:2", registry.address);
    let error = images.pull(&name, &[]).await.unwrap_err();
    assert!(matches!(&error, RuntimeError::ImagePull(text) if text.contains(&name)), "{error}");
    assert!(matches!(images.pull("Bad Name", &[]).await, Err(RuntimeError::InvalidImageName(_))));
}

/// Creates a CA. Returns its PEM and a TLS config for a registry at [`ANY_ADDRESS`] with a certificate signed by it.
fn new_ca(name: &str) -> (String, rustls::ServerConfig) {
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.distinguished_name.push(DnType::CommonName, name);
    let ca_pem = params.self_signed(&key).unwrap().pem();
    let issuer = Issuer::new(params, key);

    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let host = CertificateParams::new(vec![ANY_ADDRESS.to_owned()]).unwrap().signed_by(&key, &issuer).unwrap();
    let key = PrivateKeyDer::from(PrivatePkcs8KeyDer::from(key.serialize_der()));

    let provider = raftsman_util::tls::provider();
    let config = rustls::ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
    (ca_pem, config.with_no_client_auth().with_single_cert(vec![host.der().clone()], key).unwrap())
}

/// Environment variable with the image that the child process pulls.
const PULL_ENV: &str = "RAFTSMAN_TEST_PULLED";

/// Trusted CAs come from the environment, so this test re-executes itself to do each pull.
#[tokio::test(flavor = "multi_thread")]
async fn pulls_over_tls_only_with_trusted_ca() {
    let directory = tempfile::tempdir().unwrap();
    if let Ok(name) = std::env::var(PULL_ENV) {
        match store(directory.path()).pull(&name, &[]).await {
            Ok(image) => println!("pulled {}", image.id),
            Err(error) => println!("refused: {error}"),
        }
        return;
    }

    let (ca_pem, tls) = new_ca("known");
    let registry = Registry::serving(
        busybox(),
        RegistryOptions { host: ANY_ADDRESS, tls: Some(Arc::new(tls)), ..RegistryOptions::default() },
    );
    let name = registry.image();

    let pull = |trusted: &str| -> String {
        let file = directory.path().join("trusted.pem");
        std::fs::write(&file, trusted).unwrap();
        let output = Command::new(std::env::current_exe().unwrap())
            .args(["--exact", "images::pulls_over_tls_only_with_trusted_ca", "--nocapture"])
            .env(PULL_ENV, &name)
            .env("SSL_CERT_FILE", &file)
            .env_remove("SSL_CERT_DIR")
            .env("NO_PROXY", "*")
            .output()
            .unwrap();
        String::from_utf8_lossy(&output.stdout).into_owned()
    };

    let output = pull(&ca_pem);
    assert!(output.contains(&format!("pulled sha256:{}", busybox().config_digest)), "{output}");
    assert_eq!(registry.blob_requests(), 3);

    let output = pull(&new_ca("another").0);
    assert!(
        output.contains("refused: ") && output.contains(&name) && output.contains("update-ca-certificates"),
        "{output}"
    );

    let output = pull("");
    assert!(output.contains("refused: ") && output.contains("install the package ca-certificates"), "{output}");
    assert_eq!(registry.tag_requests(), 1, "no request was sent without a trusted CA");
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

/// The content of the file in the store's only layer.
fn content(root: &Path) -> String {
    let mut layers = std::fs::read_dir(root.join("layers")).unwrap().flatten();
    let text = std::fs::read_to_string(layers.next().unwrap().path().join("file")).unwrap();
    assert!(layers.next().is_none());
    text
}

#[tokio::test(flavor = "multi_thread")]
async fn pulls_index_without_platforms_and_zstd_layers() {
    let zstd = |layer: &[u8]| ruzstd::encoding::compress_to_vec(layer, ruzstd::encoding::CompressionLevel::Fastest);
    let built = ["plan9", "linux"].map(|os| {
        let layer = layer(os);
        let diff_id = format!("sha256:{}", hex(&layer));
        compressed_image(&[layer], &[diff_id], zstd, os)
    });

    let entry = |image: &Image| {
        serde_json::json!({ "mediaType": "application/vnd.oci.image.manifest.v1+json", "size": image.manifest.len(),
            "digest": format!("sha256:{}", hex(&image.manifest)) })
    };

    // The first entry is not an image, like a signature stored alongside one.
    let other = br#"{"config":{"digest":"sha256:","size":2},"layers":[]}"#.to_vec();
    let empty_config = hex(b"{}");
    let other = String::from_utf8(other).unwrap().replace("sha256:", &format!("sha256:{empty_config}")).into_bytes();

    let [first, second] = built;
    let index = serde_json::json!({ "schemaVersion": 2, "manifests": [
        { "digest": format!("sha256:{}", hex(&other)), "size": other.len() }, entry(&first), entry(&second)] });
    let index = serde_json::to_vec(&index).unwrap();
    let mut blobs = first.blobs;
    blobs.extend(second.blobs);
    blobs.extend([(hex(&other), other), (empty_config, b"{}".to_vec()), (hex(&index), index.clone())]);

    let registry = Registry::with_image(Image { blobs, manifest: index.clone(), config_digest: String::new() });
    let directory = tempfile::tempdir().unwrap();
    let images = store(directory.path());

    let pulled = images.pull(&registry.image(), &[]).await.unwrap();
    assert_eq!(pulled.id, format!("sha256:{}", second.config_digest));
    // As in `status.containerStatuses[].imageID`: the digest that the tag resolves to.
    assert_eq!(pulled.digest, format!("{}/library/bb@sha256:{}", registry.address, hex(&index)));
    assert_eq!(content(directory.path()), "linux");
}

#[tokio::test(flavor = "multi_thread")]
async fn repairs_or_repulls_corrupt_content() {
    let registry = Registry::with_image(image(&[layer("whole")]));
    let directory = tempfile::tempdir().unwrap();
    let root = directory.path();
    let name = registry.image();
    let pulled = store(root).pull(&name, &[]).await.unwrap();

    let only = |kind: &str| std::fs::read_dir(root.join(kind)).unwrap().next().unwrap().unwrap().path();
    let inode = || std::os::unix::fs::MetadataExt::ino(&std::fs::metadata(only("layers")).unwrap());
    let damage = || std::fs::write(only("layers").join("file"), "").unwrap();
    let fetched = || registry.blob_requests();

    // An earlier version wrote no fingerprint. An intact layer is kept, because containers may be using it.
    let before = (inode(), fetched());
    std::fs::remove_file(only("seals")).unwrap();
    assert_eq!(store(root).resolve(&name, &[]).await.unwrap().as_ref(), Some(&pulled));
    assert_eq!((inode(), fetched(), only("seals").exists()), (before.0, before.1, true));

    // A power cut left empty files, with or without a fingerprint.
    for has_fingerprint in [true, false] {
        damage();
        if !has_fingerprint {
            std::fs::remove_file(only("seals")).unwrap();
        }
        assert_eq!(store(root).resolve(&name, &[]).await.unwrap().as_ref(), Some(&pulled), "{has_fingerprint}");
        assert_eq!((content(root).as_str(), fetched()), ("whole", before.1), "unpacked again from the local blob");
    }

    // The blobs are corrupt too: the image counts as absent, and the next pull downloads it.
    damage();
    for blob in std::fs::read_dir(root.join("blobs")).unwrap().flatten() {
        std::fs::write(blob.path(), "").unwrap();
    }
    let images = store(root);
    assert_eq!(images.resolve(&name, &[]).await.unwrap(), None);
    assert_eq!(images.pull(&name, &[]).await.unwrap(), pulled);
    assert_eq!(content(root), "whole");
    assert_eq!(fetched(), before.1 + 2, "a layer and a configuration");

    // Only the layer blob is corrupt, which is detected during the pull.
    damage();
    let compressed = layer_digest_hex(&image(&[layer("whole")]));
    std::fs::write(root.join("blobs").join(compressed), "").unwrap();
    assert_eq!(store(root).pull(&name, &[]).await.unwrap(), pulled);
    assert_eq!((content(root).as_str(), fetched()), ("whole", before.1 + 3));
}

fn layer_digest_hex(image: &Image) -> String {
    let manifest: serde_json::Value = serde_json::from_slice(&image.manifest).unwrap();
    manifest["layers"][0]["digest"].as_str().unwrap().trim_start_matches("sha256:").to_owned()
}

fn empty_layer() -> Vec<u8> {
    tar::Builder::new(Vec::new()).into_inner().unwrap()
}

/// Loads and pulls an invalid image and returns both errors. Asserts that no image or layer is left behind.
async fn load_and_pull_errors(built: impl Fn() -> Image) -> [String; 2] {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("a.tar");
    archive(&built(), "evil:1", &path);

    let registry = Registry::with_image(built());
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
async fn diff_id_cannot_name_host_directory() {
    // Leads from the store's `layers` to `/`, which exists and would be mistaken for an unpacked layer.
    let traversal = format!("sha256:{}", "../".repeat(8));
    for diff_id in [traversal, "sha256:../../..".to_owned(), "sha256:/etc".to_owned(), "/etc".to_owned()] {
        for error in
            load_and_pull_errors(|| image_with_diff_ids(&[empty_layer()], std::slice::from_ref(&diff_id))).await
        {
            assert!(error.contains("not sha256") && error.contains(&diff_id), "{error}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn layers_must_match_config() {
    let other = format!("sha256:{}", "a".repeat(64));
    for error in load_and_pull_errors(|| image_with_diff_ids(&[empty_layer()], std::slice::from_ref(&other))).await {
        assert!(error.contains("unpacks to") && error.contains(&other), "{error}");
    }
    for error in load_and_pull_errors(|| image_with_diff_ids(&[empty_layer()], &[])).await {
        assert!(error.contains("1 layers, but its configuration lists 0"), "{error}");
    }
}

/// The image with one descriptor's digest changed in its manifest.
fn with_digest(pointer: &str, digest: &str) -> Image {
    let mut built = image(&[empty_layer()]);
    let mut manifest: serde_json::Value = serde_json::from_slice(&built.manifest).unwrap();
    *manifest.pointer_mut(pointer).unwrap() = digest.into();
    built.blobs.remove(&hex(&built.manifest));
    built.manifest = serde_json::to_vec(&manifest).unwrap();
    built.blobs.insert(hex(&built.manifest), built.manifest.clone());
    built
}

#[tokio::test(flavor = "multi_thread")]
async fn digests_cannot_escape_store() {
    for pointer in ["/config/digest", "/layers/0/digest"] {
        for digest in ["sha256:../../etc/passwd", "../refs", "sha256:/etc/passwd"] {
            for error in load_and_pull_errors(|| with_digest(pointer, digest)).await {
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
async fn rejects_blob_with_wrong_digest() {
    let mut built = image(&[empty_layer()]);
    let config = built.config_digest.clone();
    built.blobs.get_mut(&config).unwrap().push(b' ');
    let registry = Registry::with_image(built);
    let directory = tempfile::tempdir().unwrap();
    let images = store(directory.path());
    let error = images.pull(&registry.image(), &[]).await.unwrap_err().to_string();
    assert!(error.contains(&config), "{error}");
    assert!(!directory.path().join("blobs").join(&config).exists());
}
