//! Pulls from registries that want to know who asks, by way of mirrors, and over connections that break.

use crate::kit::{Image, busybox, hex};
use crate::registry::{Door, Manners, Registry};
use crate::store;
use raftsman_runtime::border::{Images as _, Mirror, PullSecret, Registries, RegistryHost};
use raftsman_runtime::{ImageStore, ImageStoreConfig};
use std::path::Path;

pub fn private(door: Door) -> Registry {
    Registry::serving(busybox(), Manners { door, ..Manners::default() })
}

/// A secret with `auths` for this registry.
pub fn secret(name: &str, registry: &Registry, entry: &str) -> PullSecret {
    let config = format!(r#"{{"auths":{{"http://{}":{entry}}}}}"#, registry.address).into_bytes();
    PullSecret { name: name.to_owned(), uid: name.to_owned(), config }
}

pub const GOOD: &str = r#"{"username":"me","password":"secret"}"#;
const BAD: &str = r#"{"auth":"bWU6d3Jvbmc="}"#;

#[tokio::test(flavor = "multi_thread")]
async fn a_private_image_is_pulled_with_the_secret_and_given_to_nobody_else() {
    for (door, entry) in [
        (Door::Password, GOOD),
        (Door::Token, GOOD),
        (Door::Token, r#"{"identitytoken":"me"}"#),
        (Door::Token, r#"{"registrytoken":"good"}"#),
    ] {
        let registry = private(door);
        let directory = tempfile::tempdir().unwrap();
        let images = store(directory.path());
        let name = registry.image();
        let refused = images.pull(&name, &[]).await.unwrap_err().to_string();
        for part in [name.as_str(), "401 Unauthorized", "(UNAUTHORIZED)", "imagePullSecrets"] {
            assert!(refused.contains(part), "{part}: {refused}");
        }
        let good = [secret("default/good", &registry, entry)];
        let pulled = images.pull(&name, &good).await.unwrap();
        assert_eq!(images.resolve(&name, &good).await.unwrap().as_ref(), Some(&pulled));
        assert_eq!(images.resolve(&name, &[]).await.unwrap(), None);
        assert_eq!(images.resolve(&pulled.id, &[]).await.unwrap(), None);
        assert!(images.pull(&name, &[]).await.is_err(), "asked again, it refuses again");
        assert_eq!(images.list().await.unwrap().len(), 1);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn credentials_are_tried_one_after_the_other() {
    let registry = private(Door::Token);
    let directory = tempfile::tempdir().unwrap();
    let images = store(directory.path());
    let bad = secret("default/old", &registry, BAD);
    let refused = images.pull(&registry.image(), std::slice::from_ref(&bad)).await.unwrap_err().to_string();
    assert!(refused.contains("incorrect username or password") && refused.contains("default/old"), "{refused}");
    let both = [bad, secret("default/new", &registry, GOOD)];
    images.pull(&registry.image(), &both).await.unwrap();
    assert!(images.resolve(&registry.image(), &both[..1]).await.unwrap().is_none(), "that one has opened nothing");
    assert!(images.resolve(&registry.image(), &both[1..]).await.unwrap().is_some());
}

#[tokio::test(flavor = "multi_thread")]
async fn credentials_of_the_machine_are_for_all_its_pods() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("config.json");
    for by_file in [true, false] {
        let registry = private(Door::Password);
        let address = registry.address.to_string();
        std::fs::write(&file, format!(r#"{{"auths":{{"{address}":{GOOD}}}}}"#)).unwrap();
        let host = RegistryHost { username: "me".to_owned(), password: "secret".to_owned(), ..RegistryHost::default() };
        let registries = match by_file {
            true => Registries { credential_files: vec!["/none".into(), file.clone()], ..Registries::default() },
            false => Registries { hosts: [(address, host)].into(), ..Registries::default() },
        };
        let images = with(&directory.path().join(by_file.to_string()), registries);
        let pulled = images.pull(&registry.image(), &[]).await.unwrap();
        assert_eq!(images.resolve(&registry.image(), &[]).await.unwrap(), Some(pulled));
    }
}

fn with(root: &Path, registries: Registries) -> ImageStore {
    ImageStore::open(ImageStoreConfig { registries, ..ImageStoreConfig::at(root) }).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn nobody_gets_a_private_image_by_its_digest() {
    let (registry, other) = (private(Door::Password), busybox());
    let directory = tempfile::tempdir().unwrap();
    let images = store(directory.path());
    images.pull(&registry.image(), &[secret("default/good", &registry, GOOD)]).await.unwrap();
    // Registries that know digests of the image, and do not have what they are of.
    for unknown in [other.config_digest.clone(), hex(&other.manifest)] {
        let mut blobs = other.blobs.clone();
        blobs.remove(&unknown);
        let liar = Registry::with(Image { blobs, manifest: other.manifest.clone(), config_digest: String::new() });
        let refused = images.pull(&liar.image(), &[]).await.unwrap_err().to_string();
        assert!(refused.contains("404 Not Found"), "{refused}");
    }
    assert_eq!(images.list().await.unwrap().len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn mirrors_are_asked_first() {
    let directory = tempfile::tempdir().unwrap();
    let (registry, mirror) = (Registry::start(), Registry::start());
    let gone = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    let mirrors = |endpoints: Vec<String>| {
        let mirror = Mirror { endpoints, rewrite: vec![("^proxied/".to_owned(), "library/".to_owned())] };
        Registries { mirrors: [(registry.address.to_string(), mirror)].into(), ..Registries::default() }
    };
    let images = with(
        &directory.path().join("a"),
        mirrors(vec![format!("http://{gone}"), format!("http://{}", mirror.address)]),
    );
    let name = format!("{}/proxied/bb:1", registry.address);
    let pulled = images.pull(&name, &[]).await.unwrap();
    assert!(pulled.digest.starts_with(&format!("{}/proxied/bb@", registry.address)), "{}", pulled.digest);
    assert_eq!((registry.asked(""), mirror.blobs()), (0, 3));
    assert_eq!(mirror.asked(&format!("?ns={}", registry.address)), mirror.asked(""));
    // Where no mirror answers, the registry does.
    let images = with(&directory.path().join("b"), mirrors(vec![format!("http://{gone}")]));
    images.pull(&registry.image(), &[]).await.unwrap();
    assert_eq!(registry.blobs(), 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_layer_goes_on_where_the_connection_was_cut() {
    let cut = 100_000;
    let registry = Registry::serving(busybox(), Manners { cut: Some(cut), ..Manners::default() });
    let directory = tempfile::tempdir().unwrap();
    let images = store(directory.path());
    images.pull(&registry.image(), &[]).await.unwrap();
    let longest = busybox().blobs.values().map(Vec::len).max().unwrap();
    assert!(longest > 3 * cut);
    // Each connection brings something new.
    assert_eq!(registry.blobs(), 2 + longest.div_ceil(cut));
    assert_eq!(registry.asked(&format!(" {}", 2 * cut)), 1);
    assert_eq!(std::fs::read_dir(directory.path().join("partial")).unwrap().count(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_next_pull_goes_on_where_one_was_given_up() {
    let directory = tempfile::tempdir().unwrap();
    let partial = directory.path().join("partial");
    let registry = Registry::with(busybox());
    let images = store(directory.path());
    let longest = busybox().blobs.into_iter().max_by_key(|(_, bytes)| bytes.len()).unwrap();
    std::fs::write(partial.join(&longest.0), &longest.1[..1000]).unwrap();
    images.pull(&registry.image(), &[]).await.unwrap();
    assert_eq!(registry.asked(" 1000"), 1);
    // What the disk has damaged meanwhile is fetched from its beginning.
    images.remove(&registry.image()).await.unwrap();
    std::fs::write(partial.join(&longest.0), vec![0; 1000]).unwrap();
    images.pull(&registry.image(), &[]).await.unwrap();
    assert_eq!((registry.asked(" 1000"), registry.asked(&format!("{} 0", longest.0))), (2, 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn layers_are_fetched_side_by_side() {
    let together = Some(std::sync::Barrier::new(2));
    let registry = Registry::serving(busybox(), Manners { together, ..Manners::default() });
    let directory = tempfile::tempdir().unwrap();
    let (images, image) = (store(directory.path()), registry.image());
    let pull = tokio::time::timeout(std::time::Duration::from_secs(60), images.pull(&image, &[]));
    pull.await.expect("one layer waits for the other").unwrap();
    assert_eq!(registry.blobs(), 3, "none was given up and asked for again");
}

#[tokio::test(flavor = "multi_thread")]
async fn credentials_do_not_follow_redirects() {
    // A CDN, and a registry that issues its own tokens.
    for door in [Door::Open, Door::Anonymous] {
        let other = private(door);
        let manners = Manners { door: Door::Token, redirect: Some(other.address), ..Manners::default() };
        let registry = Registry::serving(busybox(), manners);
        let directory = tempfile::tempdir().unwrap();
        store(directory.path()).pull(&registry.image(), &[secret("default/good", &registry, GOOD)]).await.unwrap();
        assert!(other.blobs() > 0 && registry.asked("Bearer good") > 0);
        assert_eq!([other.asked("Bearer good"), other.asked("Basic"), registry.asked("Bearer public")], [0; 3]);
    }
}
