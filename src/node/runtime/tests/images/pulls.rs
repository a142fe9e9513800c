//! Pull tests: authentication, mirrors and broken connections.

use crate::images::registry::{AuthMode, Registry, RegistryOptions};
use crate::images::store;
use crate::kit::{Image, busybox, hex, image, image_with_diff_ids};
use raftsman_runtime::interface::{Images as _, Mirror, PullSecret, Registries, RegistryHost, Tenant};
use raftsman_runtime::{ImageStore, ImageStoreConfig};
use std::path::Path;

pub fn private_registry(auth: AuthMode) -> Registry {
    Registry::serving(busybox(), RegistryOptions { auth, ..RegistryOptions::default() })
}

/// A pull secret with one `auths` entry for this registry.
pub fn secret(name: &str, registry: &Registry, entry: &str) -> PullSecret {
    let config = format!(r#"{{"auths":{{"http://{}":{entry}}}}}"#, registry.address).into_bytes();
    PullSecret { name: name.to_owned(), uid: name.to_owned(), config }
}

pub const VALID_AUTH: &str = r#"{"username":"me","password":"secret"}"#;
const INVALID_AUTH: &str = r#"{"auth":"bWU6d3Jvbmc="}"#;

#[tokio::test(flavor = "multi_thread")]
async fn private_image_requires_pull_secret() {
    for (auth, entry) in [
        (AuthMode::Password, VALID_AUTH),
        (AuthMode::Token, VALID_AUTH),
        (AuthMode::Token, r#"{"identitytoken":"me"}"#),
        (AuthMode::Token, r#"{"registrytoken":"good"}"#),
    ] {
        let registry = private_registry(auth);
        let directory = tempfile::tempdir().unwrap();
        let images = store(directory.path());
        let name = registry.image();

        let error = images.pull(&name, &[]).await.unwrap_err().to_string();
        for part in [name.as_str(), "401 Unauthorized", "(UNAUTHORIZED)", "imagePullSecrets"] {
            assert!(error.contains(part), "{part}: {error}");
        }

        let good = [secret("default/good", &registry, entry)];
        let pulled = images.pull(&name, &good).await.unwrap();
        assert_eq!(images.resolve(&name, &good).await.unwrap().as_ref(), Some(&pulled));
        assert_eq!(images.resolve(&name, &[]).await.unwrap(), None);
        assert_eq!(images.resolve(&pulled.id, &[]).await.unwrap(), None);
        assert!(images.pull(&name, &[]).await.is_err(), "a second pull without credentials also fails");
        assert_eq!(images.list().await.unwrap().len(), 1);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn tries_credentials_in_order() {
    let registry = private_registry(AuthMode::Token);
    let directory = tempfile::tempdir().unwrap();
    let images = store(directory.path());

    let bad = secret("default/old", &registry, INVALID_AUTH);
    let error = images.pull(&registry.image(), std::slice::from_ref(&bad)).await.unwrap_err().to_string();
    assert!(error.contains("incorrect username or password") && error.contains("default/old"), "{error}");

    let both = [bad, secret("default/new", &registry, VALID_AUTH)];
    images.pull(&registry.image(), &both).await.unwrap();
    assert!(
        images.resolve(&registry.image(), &both[..1]).await.unwrap().is_none(),
        "a rejected secret grants no access"
    );
    assert!(images.resolve(&registry.image(), &both[1..]).await.unwrap().is_some());
}

#[tokio::test(flavor = "multi_thread")]
async fn host_credentials_apply_to_all_pods() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("config.json");
    for by_file in [true, false] {
        let registry = private_registry(AuthMode::Password);
        let address = registry.address.to_string();
        std::fs::write(&file, format!(r#"{{"auths":{{"{address}":{VALID_AUTH}}}}}"#)).unwrap();
        let host = RegistryHost { username: "me".to_owned(), password: "secret".to_owned(), ..RegistryHost::default() };

        let registries = match by_file {
            true => Registries { credential_files: vec!["/none".into(), file.clone()], ..Registries::default() },
            false => Registries { hosts: [(address, host)].into(), ..Registries::default() },
        };
        let images = store_with(&directory.path().join(by_file.to_string()), registries);

        let pulled = images.pull(&registry.image(), &[]).await.unwrap();
        assert_eq!(images.resolve(&registry.image(), &[]).await.unwrap(), Some(pulled));
    }
}

fn store_with(root: &Path, registries: Registries) -> ImageStore {
    ImageStore::open(ImageStoreConfig { registries, ..ImageStoreConfig::at(root) }).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn digest_does_not_grant_access_to_private_image() {
    let registry = private_registry(AuthMode::Password);
    let other = busybox();
    let directory = tempfile::tempdir().unwrap();
    let images = store(directory.path());
    images.pull(&registry.image(), &[secret("default/good", &registry, VALID_AUTH)]).await.unwrap();

    // Registries that reference the image's digests but do not have the content.
    for missing in [other.config_digest.clone(), hex(&other.manifest)] {
        let mut blobs = other.blobs.clone();
        blobs.remove(&missing);
        let incomplete =
            Registry::with_image(Image { blobs, manifest: other.manifest.clone(), config_digest: String::new() });
        let error = images.pull(&incomplete.image(), &[]).await.unwrap_err().to_string();
        assert!(error.contains("404 Not Found"), "{error}");
    }

    assert_eq!(images.list().await.unwrap().len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn tries_mirrors_first() {
    let directory = tempfile::tempdir().unwrap();
    let registry = Registry::start();
    let mirror = Registry::start();
    let closed = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();

    let mirrors = |endpoints: Vec<String>| {
        let mirror = Mirror { endpoints, rewrite: vec![("^proxied/".to_owned(), "library/".to_owned())] };
        Registries { mirrors: [(registry.address.to_string(), mirror)].into(), ..Registries::default() }
    };

    let images = store_with(
        &directory.path().join("a"),
        mirrors(vec![format!("http://{closed}"), format!("http://{}", mirror.address)]),
    );
    let name = format!("{}/proxied/bb:1", registry.address);
    let pulled = images.pull(&name, &[]).await.unwrap();
    assert!(pulled.digest.starts_with(&format!("{}/proxied/bb@", registry.address)), "{}", pulled.digest);
    assert_eq!((registry.request(""), mirror.blob_requests()), (0, 3));
    assert_eq!(mirror.request(&format!("?ns={}", registry.address)), mirror.request(""));

    // Falls back to the registry if no mirror responds.
    let images = store_with(&directory.path().join("b"), mirrors(vec![format!("http://{closed}")]));
    images.pull(&registry.image(), &[]).await.unwrap();
    assert_eq!(registry.blob_requests(), 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn resumes_layer_after_broken_connection() {
    let cut = 100_000;
    let registry = Registry::serving(busybox(), RegistryOptions { cut_after: Some(cut), ..RegistryOptions::default() });
    let directory = tempfile::tempdir().unwrap();
    let images = store(directory.path());
    images.pull(&registry.image(), &[]).await.unwrap();
    let longest = busybox().blobs.values().map(Vec::len).max().unwrap();
    assert!(longest > 3 * cut);
    // Each connection makes progress.
    assert_eq!(registry.blob_requests(), 2 + longest.div_ceil(cut));
    assert_eq!(registry.request(&format!(" {}", 2 * cut)), 1);
    assert_eq!(std::fs::read_dir(directory.path().join("partial")).unwrap().count(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn resumes_partial_download_of_earlier_pull() {
    let directory = tempfile::tempdir().unwrap();
    let partial = directory.path().join("partial");
    let registry = Registry::with_image(busybox());
    let images = store(directory.path());

    let longest = busybox().blobs.into_iter().max_by_key(|(_, bytes)| bytes.len()).unwrap();
    std::fs::write(partial.join(&longest.0), &longest.1[..1000]).unwrap();
    images.pull(&registry.image(), &[]).await.unwrap();
    assert_eq!(registry.request(" 1000"), 1);

    // A corrupt partial file is downloaded again from the start.
    images.remove(&registry.image()).await.unwrap();
    std::fs::write(partial.join(&longest.0), vec![0; 1000]).unwrap();
    images.pull(&registry.image(), &[]).await.unwrap();
    assert_eq!((registry.request(" 1000"), registry.request(&format!("{} 0", longest.0))), (2, 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn downloads_layers_in_parallel() {
    let layer_barrier = Some(std::sync::Barrier::new(2));
    let registry = Registry::serving(busybox(), RegistryOptions { layer_barrier, ..RegistryOptions::default() });
    let directory = tempfile::tempdir().unwrap();
    let images = store(directory.path());
    let image = registry.image();
    let pull = tokio::time::timeout(std::time::Duration::from_secs(60), images.pull(&image, &[]));
    pull.await.expect("layers were not requested concurrently").unwrap();
    assert_eq!(registry.blob_requests(), 3, "no download was retried");
}

#[tokio::test(flavor = "multi_thread")]
async fn credentials_do_not_follow_redirects() {
    // A CDN, and a registry that issues its own tokens.
    for auth in [AuthMode::Open, AuthMode::Anonymous] {
        let other = private_registry(auth);
        let options =
            RegistryOptions { auth: AuthMode::Token, redirect: Some(other.address), ..RegistryOptions::default() };
        let registry = Registry::serving(busybox(), options);
        let directory = tempfile::tempdir().unwrap();

        store(directory.path())
            .pull(&registry.image(), &[secret("default/good", &registry, VALID_AUTH)])
            .await
            .unwrap();
        assert!(other.blob_requests() > 0 && registry.request("Bearer good") > 0);
        assert_eq!([other.request("Bearer good"), other.request("Basic"), registry.request("Bearer public")], [0; 3]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tenant_pulls_from_a_host_only_if_it_is_listed() {
    let registry = Registry::start();
    let tenant = Tenant { namespace: "team".to_owned(), is_cluster_address: std::sync::Arc::new(|_| false) };
    let directory = tempfile::tempdir().unwrap();

    let error = store(directory.path()).for_tenant(tenant.clone()).pull(&registry.image(), &[]).await.unwrap_err();
    assert!(error.to_string().contains("inside the cluster"), "{error}");
    assert_eq!(registry.tag_requests(), 0);

    let mut config = ImageStoreConfig::at(directory.path());
    config.registries.plain_http.push(registry.address.to_string());
    ImageStore::open(config).unwrap().for_tenant(tenant).pull(&registry.image(), &[]).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tenant_gets_no_private_layer_by_its_digest() {
    // Empty archives of different lengths.
    let layers = [vec![0_u8; 1024], vec![0_u8; 2048]];
    let diff_ids = layers.each_ref().map(|layer| format!("sha256:{}", hex(layer)));

    let directory = tempfile::tempdir().unwrap();
    let private =
        Registry::serving(image(&layers), RegistryOptions { auth: AuthMode::Password, ..RegistryOptions::default() });
    store(directory.path()).pull(&private.image(), &[secret("default/good", &private, VALID_AUTH)]).await.unwrap();

    let pull = async |offered: Image| {
        let registry = Registry::with_image(offered);
        let tenant = Tenant { namespace: "team".to_owned(), is_cluster_address: std::sync::Arc::new(|_| false) };
        let registries = Registries { plain_http: vec![registry.address.to_string()], ..Registries::default() };

        store_with(directory.path(), registries).for_tenant(tenant).pull(&registry.image(), &[]).await
    };

    let mut without_layers = image(&layers);
    without_layers.blobs.retain(|_, blob| blob.starts_with(b"{"));
    for (offered, reason) in [
        (without_layers, "404 Not Found"),
        (image_with_diff_ids(&[vec![0; 4096]], &diff_ids[..1]), "does not unpack to"),
        (image(&[diff_ids.join(" ").into_bytes()]), "not a tar archive"),
    ] {
        let error = pull(offered).await.unwrap_err().to_string();
        assert!(error.contains(reason), "{reason}: {error}");
    }

    pull(image(&layers)).await.unwrap();
}
