use super::*;
use crate::local::POLL_INTERVAL;
use std::os::unix::fs::PermissionsExt as _;

#[tokio::test]
async fn follower_writes_encrypted_backups_by_default_that_survive_key_rotation() {
    let f = Fixture::new().await;
    f.store.set_leadership(FOLLOWER);
    f.put("secrets", "s", "0123-plain-text".into()).await;
    f.write(&format!("backups/{}.77.part", name("0000")), "abandoned");
    let mut local = f.backups(Value::Null).local.unwrap();
    local.run_once().await.unwrap();
    let before_rotation = ScheduledBackups::passphrases(&f.config(Value::Null));
    f.write("pki/disk.key", "rotated");
    f.advance(HOUR);
    local.run_once().await.unwrap();
    assert_eq!(f.files(), [name("0000"), name("0100")]);

    let paths = [name("0000"), name("0100")].map(|name| f.path("backups").join(name));
    let opened_with = |passphrases: &[Passphrase]| paths.each_ref().map(|path| keys_in(path, passphrases));
    assert_eq!(opened_with(&[]), [None, None]);
    assert_eq!(opened_with(&before_rotation), [Some(3), None]);
    assert_eq!(opened_with(&ScheduledBackups::passphrases(&f.config(Value::Null))), [Some(3), Some(3)]);
    for path in paths.iter().chain([&f.path("pki/backup.key")]) {
        assert_eq!(std::fs::metadata(path).unwrap().permissions().mode() & 0o777, 0o600);
        assert!(!String::from_utf8_lossy(&std::fs::read(path).unwrap()).contains("plain-text"));
    }
    // The disk key alone opens the backups since its rotation.
    std::fs::remove_file(f.path("pki/backup.key")).unwrap();
    assert_eq!(opened_with(&ScheduledBackups::passphrases(&f.config(Value::Null))), [None, Some(3)]);
}

#[tokio::test]
async fn backup_key_lies_beside_a_relocated_disk_key() {
    let f = Fixture::new().await;
    let mut config = f.config(Value::Null);
    config.encryption.key_file = Some(f.path("elsewhere/disk.key"));
    let key = KeyFile::new(&config).current().unwrap();
    assert!(f.path("elsewhere/backup.key").exists() && !f.path("pki/backup.key").exists());
    assert_eq!(ScheduledBackups::passphrases(&config), [key]);
}

#[tokio::test]
async fn restart_writes_a_backup_only_if_the_key_has_changed() {
    let f = Fixture::new().await;
    for disk_key in ["first", "first", "second"] {
        f.write("pki/disk.key", disk_key);
        f.backups(json!({ "every": "6h" })).local.unwrap().run_once().await.unwrap();
        f.advance(HOUR);
    }
    assert_eq!(f.files(), [name("0000"), name("0200")]);
}

#[tokio::test]
async fn disabled_backups_start_no_task() {
    let backups = Fixture::new().await.backups(json!({ "enabled": false }));
    assert!(backups.status().ages().is_empty() && backups.spawn().is_empty());
}

#[tokio::test(start_paused = true)]
async fn configured_directory_follows_the_schedule_and_keeps_other_files() {
    let f = Fixture::new().await;
    f.write("backups/raftsman-c-mine.backup", "by hand");
    f.write("backups/raftsman-other-20200101T000000Z.backup", "");
    f.write("backups/raftsman-c-20200101T000000Z.backup.7.part", "");

    let tasks = f.backups(json!({ "every": "1h", "keep": 2, "dir": f.path("backups") })).spawn();
    tokio::time::sleep(HOUR * 7 / 2).await;
    let others = ["raftsman-c-mine.backup", "raftsman-other-20200101T000000Z.backup"].map(str::to_owned);
    assert_eq!(f.files(), [[name("0200"), name("0300")], others].concat());
    assert_eq!(keys_in(&f.path("backups").join(name("0300")), &[]), Some(0));

    let before = f.files();
    drop(tasks);
    tokio::time::sleep(HOUR * 2).await;
    assert_eq!(f.files(), before);
}

#[tokio::test]
async fn shared_directory_gets_one_backup_per_interval() {
    let mut f = Fixture::new().await;
    let config = json!({ "every": "1h", "keep": 5, "dir": f.path("backups") });
    let mut leader = f.backups(config.clone()).local.unwrap();
    f.create_cluster().await;
    f.store.set_leadership(FOLLOWER);
    let mut follower = f.backups(config).local.unwrap();
    assert_eq!(follower.run_once().await.unwrap(), POLL_INTERVAL);
    leader.run_once().await.unwrap();
    f.advance(POLL_INTERVAL);
    follower.run_once().await.unwrap();
    assert_eq!(f.files(), [name("0000")]);

    // The follower waits for a backup in progress, and writes its own if the leader's does not appear.
    f.advance(HOUR - POLL_INTERVAL);
    let partial = format!("{}.1.part", name("0100"));
    f.write(&format!("backups/{partial}"), "");
    for _ in 0..12 {
        follower.run_once().await.unwrap();
        f.advance(POLL_INTERVAL);
    }
    assert_eq!(f.files(), [name("0000"), partial, name("0111")]);
}

#[tokio::test(start_paused = true)]
async fn master_without_quorum_neither_writes_nor_deletes_and_becomes_overdue() {
    let f = Fixture::new().await;
    let mut local = f.backups(json!({ "every": "1h" })).local.unwrap();
    for _ in 0..2 {
        local.run_once().await.unwrap();
        f.advance(HOUR);
    }

    f.store.block_reads(true);
    let backups = f.backups(json!({ "every": "1h", "keep": 1 }));
    let status = backups.status();
    let _tasks = backups.spawn();
    tokio::time::sleep(HOUR).await;
    assert_eq!(f.files(), [name("0000"), name("0100")]);

    let metrics = status.metrics();
    assert!(metrics.contains("raftsman_backup_age_seconds{destination=\"local\"} 7200\n"), "{metrics}");
    assert!(metrics.contains("raftsman_backup_overdue{destination=\"local\"} 1\n"), "{metrics}");

    f.store.block_reads(false);
    tokio::time::sleep(POLL_INTERVAL).await;
    assert!(f.files().len() == 1 && !status.ages()[0].overdue);
}

#[tokio::test]
async fn new_cluster_keeps_the_backups_of_an_earlier_one() {
    let mut f = Fixture::new().await;
    let config = json!({ "every": "1h", "keep": 1 });
    f.backups(config.clone()).local.unwrap().run_once().await.unwrap();
    f.advance(HOUR / 2);
    f.create_cluster().await;
    for _ in 0..3 {
        f.backups(config.clone()).local.unwrap().run_once().await.unwrap();
        f.advance(HOUR);
    }
    assert_eq!(f.files(), [name("0000"), name("0230")]);
}

#[tokio::test]
async fn cluster_created_with_a_clock_in_the_past_keeps_the_backups_of_an_earlier_one() {
    let mut f = Fixture::new().await;
    let config = json!({ "every": "1h", "keep": 1 });

    f.advance(HOUR * 2);
    f.create_cluster().await;
    f.backups(config.clone()).local.unwrap().run_once().await.unwrap();

    *f.clock.advanced.lock() = HOUR / 2;
    f.create_cluster().await;
    for _ in 0..4 {
        f.backups(config.clone()).local.unwrap().run_once().await.unwrap();
        f.advance(HOUR);
    }

    assert_eq!(f.files(), [name("0200"), name("0330")]);
}

#[tokio::test]
async fn restored_cluster_does_not_count_the_backup_of_an_empty_one() {
    let mut f = Fixture::new().await;
    let original = f.store.clone();
    f.advance(HOUR);
    f.create_cluster().await;
    let config = json!({ "every": "6h" });
    f.backups(config.clone()).local.unwrap().run_once().await.unwrap();
    f.advance(HOUR);
    f.store = original;
    f.backups(config).local.unwrap().run_once().await.unwrap();
    assert_eq!(f.files(), [name("0100"), name("0200")]);
}

#[tokio::test]
async fn changed_keys_make_a_backup_due() {
    let f = Fixture::new().await;
    let start = || f.backups(json!({ "every": "6h" })).local.unwrap();

    // A master that has just joined.
    std::fs::remove_file(f.path("pki/ca.key")).unwrap();
    let mut local = start();
    local.run_once().await.unwrap();

    for file in ["pki/ca.key", "pki/sa.key", "passphrase", "pki/disk.key"] {
        f.advance(HOUR);
        f.write(file, "changed");
        local.run_once().await.unwrap();
    }

    f.advance(HOUR);
    f.write("pki/sa.key", "changed before a restart");
    start().run_once().await.unwrap();
    assert_eq!(f.files(), ["0000", "0100", "0200", "0400", "0500"].map(name));
}

#[tokio::test]
async fn backups_without_the_keys_are_reported_and_displace_none_that_has_them() {
    let f = Fixture::new().await;
    let start = || f.backups(json!({ "every": "1h", "keep": 1 })).local.unwrap();
    let mut local = start();
    local.run_once().await.unwrap();

    std::fs::remove_file(f.path("pki/ca.key")).unwrap();
    f.advance(HOUR * 2);
    let message = local.run_once().await.unwrap_err().to_string();
    assert!(message.contains("pki/ca.key"), "{message}");
    assert_eq!(f.files(), ["0000", "0200"].map(name));

    // A restart changes nothing, and the objects are still backed up.
    let mut local = start();
    f.advance(HOUR * 2);
    assert!(local.run_once().await.is_err());
    assert_eq!(f.files(), ["0000", "0400"].map(name));

    f.write("pki/ca.key", "repaired");
    f.advance(HOUR * 2);
    local.run_once().await.unwrap();
    assert_eq!(f.files(), [name("0600")]);
}

#[tokio::test]
async fn earlier_disk_key_opens_a_backup_without_the_backup_key() {
    let f = Fixture::new().await;
    let [new, old] = ["A", "B"].map(|letter| format!("{}=\n", letter.repeat(43)));
    f.write("pki/disk.key", &old);
    f.backups(Value::Null).local.unwrap().run_once().await.unwrap();
    std::fs::remove_file(f.path("pki/backup.key")).unwrap();
    f.write("pki/disk.key", &[new, old].concat());
    let passphrases = ScheduledBackups::passphrases(&f.config(Value::Null));
    assert_eq!(keys_in(&f.path("backups").join(name("0000")), &passphrases), Some(3));
}

#[tokio::test]
async fn creation_time_in_the_future_does_not_cause_endless_backups() {
    let mut f = Fixture::new().await;
    f.advance(HOUR * 1000);
    f.create_cluster().await;
    *f.clock.advanced.lock() = Duration::ZERO;
    for _ in 0..4 {
        f.backups(json!({ "every": "1h", "keep": 1 })).local.unwrap().run_once().await.unwrap();
        f.advance(HOUR / 2);
    }
    assert_eq!(f.files(), [name("0100")]);
}

#[tokio::test(start_paused = true)]
async fn failed_backup_is_reported_deletes_nothing_and_is_retried() {
    let f = Fixture::new().await;
    f.write("passphrase", "");
    f.write(&format!("backups/{}", name("0000")), "the only one");
    f.advance(HOUR);

    let config = json!({ "every": "1h", "keep": 1, "dir": f.path("backups"), "passphraseFile": f.path("passphrase") });
    let _tasks = f.backups(config).spawn();
    tokio::time::sleep(POLL_INTERVAL / 2).await;
    assert_eq!(f.files(), [name("0000")]);
    assert!(f.tasks.warnings()[0].contains("backup.passphraseFile"));

    f.write("passphrase", "better\n");
    tokio::time::sleep(POLL_INTERVAL).await;
    assert_eq!((f.files(), f.tasks.warnings()), (vec![name("0101")], Vec::new()));
    let path = f.path("backups").join(name("0101"));
    assert_eq!((keys_in(&path, &[]), keys_in(&path, &[Passphrase::new("better").unwrap()])), (None, Some(3)));
}

#[tokio::test]
async fn backup_that_would_take_the_space_of_the_store_is_not_written() {
    let f = Fixture::new().await;

    // The previous backup, whose size predicts the next one's, is sparse and as large as the free space.
    let previous = format!("backups/{}", name("0000"));
    f.write(&previous, "");
    let free = raftsman_master_quota::DiskSpace::from_path(f.root.path()).unwrap().free;
    std::fs::File::options().write(true).open(f.path(&previous)).unwrap().set_len(free).unwrap();
    f.advance(HOUR);

    for config in [Value::Null, json!({ "dir": f.path("backups") })] {
        let error = f.backups(config).local.unwrap().run_once().await.unwrap_err().to_string();
        assert!(error.contains("MiB for the store"), "{error}");
    }
    assert_eq!(f.files(), [name("0000")]);
}

#[tokio::test(start_paused = true)]
async fn backups_wait_for_a_starting_master_but_not_for_ever() {
    let f = Fixture::new().await;
    f.store.set_health(raftsman_state::store::Health::default());
    let _tasks = f.backups(json!({ "every": "1h", "dir": f.path("backups") })).spawn();
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert!(f.files().is_empty());
    tokio::time::sleep(Duration::from_secs(10)).await;
    assert_eq!(f.files().len(), 1);
}
