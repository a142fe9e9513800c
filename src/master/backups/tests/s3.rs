use super::*;
use raftsman_s3_mock::{BUCKET, Fault, MockS3};

async fn start() -> (Fixture, MockS3, Value) {
    let f = Fixture::new().await;
    let mock = MockS3::on_loopback().unwrap();
    f.write("credentials", &raftsman_s3_mock::credentials());
    let s3 = json!({
        "bucket": BUCKET, "prefix": "p", "endpoint": mock.endpoint(), "region": "us-east-1", "keep": 2,
        "credentialsFile": f.path("credentials"), "allowUnencrypted": true,
    });
    (f, mock, json!({ "every": "1h", "s3": s3 }))
}

/// The file names of the objects, sorted by key.
fn names(mock: &MockS3) -> Vec<String> {
    mock.keys().iter().map(|key| key.rsplit('/').next().unwrap().to_owned()).collect()
}

async fn run_hourly(f: &Fixture, s3: &mut S3Backups, times: usize) {
    for _ in 0..times {
        assert_eq!(s3.run_once().await.unwrap(), HOUR);
        f.advance(HOUR);
    }
}

async fn wait_until(condition: impl Fn() -> bool) {
    let poll = async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), poll).await.unwrap();
}

#[tokio::test]
async fn retention_deletes_only_backups_of_the_same_series() {
    let (mut f, mock, config) = start().await;
    run_hourly(&f, &mut f.backups(config.clone()).s3.unwrap(), 3).await;
    assert_eq!(names(&mock), [name("0100"), name("0200")]);
    let series = mock.keys()[0].replace(&name("0100"), "");
    for other in [format!("{series}notes"), format!("{series}copy/{}", name("0000")), format!("p/{}", name("0000"))] {
        mock.put(&other, "foreign");
    }
    run_hourly(&f, &mut f.backups(config.clone()).s3.unwrap(), 1).await;
    let before = mock.keys();
    assert_eq!(before.len(), 5);

    // An empty cluster with the same configuration.
    f.create_cluster().await;
    run_hourly(&f, &mut f.backups(config).s3.unwrap(), 3).await;
    assert!(mock.keys().len() == 7 && before.iter().all(|key| mock.get(key).is_some()), "{:?}", mock.keys());
}

#[tokio::test]
async fn unverified_upload_displaces_nothing() {
    let (f, mock, config) = start().await;
    let mut s3 = f.backups(config).s3.unwrap();
    run_hourly(&f, &mut s3, 2).await;

    mock.inject(Some(Fault::TruncateUploads));
    assert!(s3.run_once().await.unwrap_err().to_string().contains("read back differently"));
    assert_eq!(names(&mock), [name("0000"), name("0100")]);

    // An upload that cannot be read back may be intact. It stays, and is verified later.
    mock.inject(Some(Fault::InterruptDownloads));
    assert!(s3.run_once().await.unwrap_err().to_string().contains("failed to verify"));
    assert_eq!(names(&mock).len(), 3);

    mock.inject(None);
    s3.run_once().await.unwrap();
    assert_eq!(names(&mock), [name("0100"), name("0200")]);
}

#[tokio::test]
async fn new_leader_replaces_a_damaged_backup_and_continues_the_schedule() {
    let (f, mock, config) = start().await;
    run_hourly(&f, &mut f.backups(config.clone()).s3.unwrap(), 1).await;
    mock.put(&mock.keys()[0].replace(&name("0000"), &name("0059")), "damaged");
    f.backups(config.clone()).s3.unwrap().run_once().await.unwrap();
    f.advance(HOUR / 4);
    assert_eq!(f.backups(config).s3.unwrap().run_once().await.unwrap(), HOUR * 3 / 4);
    assert_eq!(names(&mock), [name("0000"), name("0100")]);
}

#[tokio::test]
async fn uploads_nothing_without_its_passphrase_and_a_large_backup_in_parts() {
    let (f, mock, mut config) = start().await;

    let xorshift =
        std::iter::successors(Some(1_u64), |x| Some(x ^ (x << 13)).map(|x| x ^ (x >> 7)).map(|x| x ^ (x << 17)));
    let noise: Vec<[u8; 8]> = xorshift.take(raftsman_s3::PART_BYTES / 8).map(u64::to_le_bytes).collect();
    for (index, chunk) in noise.concat().chunks(1 << 20).enumerate() {
        f.put("secrets", &index.to_string(), chunk.to_vec()).await;
    }

    config["passphraseFile"] = json!(f.path("later"));
    let mut s3 = f.backups(config).s3.unwrap();
    assert!(s3.run_once().await.unwrap_err().to_string().contains("backup.passphraseFile") && mock.keys().is_empty());

    f.write("later", "secret");
    s3.run_once().await.unwrap();
    let object = mock.get(&mock.keys()[0]).unwrap();
    assert!(object.len() > raftsman_s3::PART_BYTES);
    assert!(raftsman_backup::verify_checksums(&object[..]).unwrap().encrypted);
}

#[tokio::test]
async fn rotated_token_key_makes_one_upload_due() {
    let (f, mock, mut config) = start().await;
    config["passphraseFile"] = json!(f.path("passphrase"));
    let mut s3 = f.backups(config).s3.unwrap();
    for key in ["first", "second", "second"] {
        f.write("pki/sa.key", key);
        s3.run_once().await.unwrap();
        f.advance(HOUR / 4);
    }
    assert_eq!(names(&mock), [name("0000"), name("0015")]);
}

#[tokio::test]
async fn hanging_store_does_not_delay_local_backups() {
    let (f, mock, config) = start().await;
    mock.inject(Some(Fault::Hang));
    let backups = f.backups(config);
    let status = backups.status();
    let _tasks = backups.spawn();
    wait_until(|| mock.requests() > 0 && status.ages()[0].age_seconds.is_some()).await;
    f.advance(HOUR);
    let overdue: Vec<_> = status.ages().iter().map(|age| (age.destination, age.overdue)).collect();
    assert_eq!(overdue, [("local", false), ("s3", true)]);
}

#[tokio::test]
async fn only_the_leader_uploads_and_reports() {
    let (f, mock, config) = start().await;
    f.store.set_leadership(FOLLOWER);
    let backups = f.backups(config);
    let status = backups.status();
    let _tasks = backups.spawn();
    wait_until(|| status.ages()[0].age_seconds.is_some()).await;
    assert_eq!((mock.requests(), status.ages().len()), (0, 1));
    f.store.set_leadership(Leadership { leading: Some(1), ..FOLLOWER });
    wait_until(|| status.ages().get(1).is_some_and(|s3| s3.age_seconds.is_some())).await;
    f.store.set_leadership(FOLLOWER);
    wait_until(|| status.ages().len() == 1).await;
}
