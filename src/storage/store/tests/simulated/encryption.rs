//! Tests of encryption at rest while members crash, lose their disks and rotate keys.

use super::{form_cluster, leader};
use raftsman_state::{Body, Key, Meta, Op, Outcome, Resource, Txn};
use raftsman_store::sim::{self, Client, Crash, DiskFaults, SimRng, World};
use raftsman_store::{EncryptionConfig, KeyStore, MemoryKeyStore};
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// Occurs in every Secret and nowhere else.
const SECRET_TEXT: &str = "nobody-may-read-this";

/// Occurs in every ConfigMap, as a control that the search finds plaintext.
const PUBLIC_TEXT: &str = "everybody-may-read-this";

type Keys = BTreeMap<u64, Arc<MemoryKeyStore>>;

/// Keys that can be unavailable, in which case a member that has encrypted nothing starts without encryption.
struct OptionalKeys {
    keys: Arc<MemoryKeyStore>,
    is_available: Arc<AtomicBool>,
}

impl KeyStore for OptionalKeys {
    fn name(&self) -> String {
        self.keys.name()
    }

    fn read(&self) -> io::Result<Option<String>> {
        if self.is_available.load(Ordering::Relaxed) { self.keys.read() } else { Err(io::Error::other("unavailable")) }
    }

    fn write(&self, text: &str) -> io::Result<()> {
        self.keys.write(text)
    }
}

/// A member encrypts if `has_keys` is set when it starts.
fn world(seed: u64, has_keys: Arc<AtomicBool>) -> (Arc<World>, Keys) {
    let keys: Keys = (1..=3).map(|id| (id, Arc::default())).collect();
    let member_keys = keys.clone();
    let world = World::new(seed, 3, move |config| {
        config.snapshot_every = 60;

        let keys = OptionalKeys { keys: member_keys[&config.member].clone(), is_available: has_keys.clone() };
        config.encryption = Some(EncryptionConfig { keys: Arc::new(keys), resources: vec!["secrets".into()] });
    });
    (Arc::new(world), keys)
}

fn put(resource: &str, name: &str, text: &str) -> Txn {
    let key = Key::new(&Resource::from(resource), "default", name);
    let body = Body::plain(format!("{{\"text\":\"{text} {}\"}}", "x".repeat(700)));
    Txn { ops: vec![Op::Put { key, meta: Arc::new(Meta::default()), body }], ..Txn::default() }
}

/// Starts stopped members until all are ready, and returns the leader.
async fn start_all(world: &World, context: &str) -> Client {
    let start = sim::elapsed();
    loop {
        for id in world.machines() {
            let _ = world.start(id).await;
        }

        let clients: Vec<Client> = world.machines().into_iter().filter_map(|id| world.client(id)).collect();
        if clients.len() == 3
            && clients.iter().all(|client| client.health().ready)
            && let Some(leader) = leader(world)
        {
            return leader;
        }

        assert!(sim::elapsed() - start < Duration::from_secs(600), "{context}: not all members became ready");
        sim::sleep(Duration::from_millis(20)).await;
    }
}

/// Waits until all of a member's data is encrypted with its newest key.
async fn wait_for_reencryption(world: &World, id: u64, context: &str) -> Client {
    let start = sim::elapsed();
    loop {
        start_all(world, context).await;
        let status = world.client(id).map(|client| (client.encryption_status(), client));
        match status {
            Some((status, client)) if status.off.is_none() && status.left.is_none() => return client,
            status => {
                let status = status.map(|(status, _)| status);
                assert!(sim::elapsed() - start < Duration::from_secs(300), "{context}: member {id}: {status:?}");
            }
        }

        sim::sleep(Duration::from_millis(100)).await;
    }
}

/// Waits until no member's files contain a Secret in plaintext.
async fn assert_encrypted(world: &World, keys: &Keys, context: &str) {
    let start = sim::elapsed();
    for (id, keys) in keys {
        loop {
            let files = world.files_containing(*id, SECRET_TEXT.as_bytes());
            if files.is_empty() {
                break;
            }
            // An abandoned snapshot is kept for a minute.
            assert!(sim::elapsed() - start < Duration::from_secs(120), "{context}: member {id}: {files:?}");
            sim::sleep(Duration::from_secs(1)).await;
        }

        assert!(
            !world.files_containing(*id, PUBLIC_TEXT.as_bytes()).is_empty(),
            "{context}: the control text was not found on member {id}"
        );
        assert_eq!(keys.count(), 1, "{context}: member {id}");
    }
}

#[test]
fn new_cluster_never_writes_plaintext_secrets() {
    sim::run(61, async {
        let (world, keys) = world(61, Arc::new(AtomicBool::new(true)));
        form_cluster(&world).await;

        let client = start_all(&world, "new").await;
        for n in 0..200 {
            client.propose(put("secrets", &format!("s{}", n % 20), SECRET_TEXT)).await.unwrap();
            client.propose(put("configmaps", &format!("c{}", n % 20), PUBLIC_TEXT)).await.unwrap();
            if n % 20 == 0 {
                (1..=3).for_each(|id| {
                    assert_eq!(world.files_containing(id, SECRET_TEXT.as_bytes()), Vec::<String>::new())
                });
            }
        }

        for id in 1..=3 {
            let status = world.client(id).unwrap().encryption_status();
            assert!(status.left.is_none() && status.key.is_some(), "unnecessary re-encryption: {status:?}");
        }

        // A wiped member gets its snapshot from a member with different keys.
        let wiped = (1..=3).find(|id| *id != client.member()).unwrap();
        world.wipe(wiped);
        world.start(wiped).await.unwrap();
        let view = wait_for_reencryption(&world, wiped, "wiped").await.read().await.unwrap();
        assert_eq!(view.list(&"secrets".into(), None).count(), 20);

        assert_encrypted(&world, &keys, "at the end").await;
    })
    .unwrap();
}

/// Starts without encryption, then randomly rotates keys, crashes members and wipes disks. Returns the number
/// of rotations.
fn run_random_faults(seed: u64) -> u64 {
    sim::run(seed, async move {
        let has_keys = Arc::new(AtomicBool::new(false));
        let (world, keys) = world(seed, has_keys.clone());
        let mut rng = SimRng::new(seed);
        let context = format!("seed {seed}");
        form_cluster(&world).await;

        let mut written: BTreeMap<String, String> = BTreeMap::new();
        let client = start_all(&world, &context).await;
        for n in 0..rng.range(0..150) {
            client.propose(put("secrets", &format!("s{}", n % 20), SECRET_TEXT)).await.unwrap();
        }

        has_keys.store(true, Ordering::Relaxed);
        (1..=3).for_each(|id| world.crash(id, Crash::Process));
        start_all(&world, &context).await;

        let mut rotations = 0;
        for step in 0..rng.range(20..120) {
            let id = rng.range(1..4);
            match rng.range(0..40) {
                0 | 1 => world.crash(id, if rng.percent(50) { Crash::Power } else { Crash::Process }),
                2 => world
                    .set_disk_faults(id, DiskFaults { power_loss_ppm: rng.range(1..3_000), ..DiskFaults::default() }),
                3 => {
                    // Let the other members catch up first.
                    start_all(&world, &context).await;
                    sim::sleep(Duration::from_secs(2)).await;
                    if world.running().len() == 3 {
                        world.wipe(id);
                    }
                }
                4 | 5 => {
                    if let Some(client) = world.client(id)
                        && client.rotate_key().await.is_ok()
                    {
                        rotations += 1;
                    }
                }
                6 => sim::sleep(Duration::from_millis(rng.range(1..3_000))).await,
                _ => {
                    let Some(client) = world.client(id) else { continue };
                    let name = format!("s{}", step % 20);
                    let text = format!("{SECRET_TEXT} {step}");
                    match client.propose(put("secrets", &name, &text)).await {
                        Ok(Outcome::Committed(_)) => {
                            written.insert(name, text);
                        }
                        // Unknown outcome: the write may still commit later.
                        _ => {
                            written.remove(&name);
                        }
                    }

                    let _ = client.propose(put("configmaps", "c", PUBLIC_TEXT)).await;
                }
            }

            if rng.percent(30) {
                start_all(&world, &context).await;
            }
        }

        (1..=3).for_each(|id| world.set_disk_faults(id, DiskFaults::default()));
        for id in 1..=3 {
            let client = wait_for_reencryption(&world, id, &context).await;
            let view = client.read().await.unwrap();
            for (name, text) in &written {
                let object = view.get(&Key::new(&"secrets".into(), "default", name));
                let object = object.unwrap_or_else(|| panic!("{context}: {name} is gone"));
                assert!(String::from_utf8_lossy(&object.json()).contains(text), "{context}: {name}");
            }
        }

        start_all(&world, &context).await.propose(put("configmaps", "c", PUBLIC_TEXT)).await.unwrap();
        sim::sleep(Duration::from_secs(1)).await;
        assert_encrypted(&world, &keys, &context).await;

        rotations
    })
    .unwrap()
}

#[test]
fn secrets_are_encrypted_despite_random_faults() {
    let rotations: u64 = (100..130).map(run_random_faults).sum();
    println!("{rotations} key rotations");
    assert!(rotations > 20);
}
