use super::*;
use raftsman_backup::{Manifest, Totals};
use raftsman_s3_mock::{BUCKET, Fault, MockS3};

#[test]
fn a_passphrase_comes_from_a_files_first_line() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("p");
    std::fs::write(&path, "correct horse\nsomething else\n").unwrap();
    let options =
        <TestCli as clap::Parser>::try_parse_from(["raftsman", "--passphrase-file", path.to_str().unwrap()]).unwrap();

    assert_eq!(
        options.passphrase.for_existing_backup().unwrap(),
        raftsman_backup::Passphrase::new("correct horse").unwrap()
    );

    std::fs::write(&path, "\n").unwrap();
    let error = format!("{:#}", options.passphrase.for_existing_backup().unwrap_err());
    assert!(error.contains("empty") && error.contains(path.to_str().unwrap()), "{error}");
}

#[derive(clap::Parser)]
struct TestCli {
    #[command(flatten)]
    passphrase: PassphraseOptions,
}

#[test]
fn summary_shows_cluster_time_and_size() {
    let manifest = Manifest {
        cluster: "prod".to_owned(),
        cluster_id: "c-1".to_owned(),
        revision: 77,
        time: 0,
        counts: [("pods".to_owned(), 3)].into(),
        ..Manifest::default()
    };
    let text = summary(&manifest, Totals { objects: 3, bytes: 30, keys: 0 }, 99, false);
    for part in ["prod (c-1)", "1970-01-01T00:00:00Z", "77 (epoch 0)", "3 of 1 resources", "99 bytes, not encrypted"] {
        assert!(text.contains(part), "{part}: {text}");
    }
}

#[derive(clap::Parser)]
struct BackupCli {
    #[command(flatten)]
    options: BackupOptions,
}

async fn backup(args: &[&str]) -> anyhow::Result<std::process::ExitCode> {
    run(&<BackupCli as clap::Parser>::try_parse_from(["backup"].iter().chain(args))?.options).await
}

#[tokio::test]
async fn rejects_verb_or_device_as_file_name() {
    let dir = tempfile::tempdir().unwrap();
    let socket = dir.path().join("socket");
    let _listener = std::os::unix::net::UnixListener::bind(&socket).unwrap();
    for (file, reason) in [("list", "--list FILE"), ("-", "./-"), (socket.to_str().unwrap(), "not a regular file")] {
        let error = format!("{:#}", backup(&[file, "--overwrite", "--kubeconfig", "/nonexistent"]).await.unwrap_err());
        assert!(error.contains(reason), "{error}");
    }
}

/// The passphrase is read before the cluster is contacted, and only for a backup that is to be encrypted.
#[tokio::test]
async fn a_passphrase_file_implies_encryption() {
    let args = ["new.backup", "--passphrase-file", "/nonexistent/p", "--kubeconfig", "/nonexistent"];
    let error = format!("{:#}", backup(&args).await.unwrap_err());
    assert!(error.contains("passphrase file /nonexistent/p"), "{error}");
}

#[test]
fn a_passphrase_file_of_several_lines_opens_manual_and_scheduled_backups() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("p");
    let path = dir.path().join("b");
    std::fs::write(&file, "first\nsecond\n").unwrap();
    let line =
        <TestCli as clap::Parser>::try_parse_from(["raftsman", "--passphrase-file", file.to_str().unwrap()]).unwrap();

    for (used, opens) in [("first", true), ("first\nsecond\n", true), ("second", false)] {
        let passphrase = raftsman_backup::Passphrase::new(used).unwrap();
        let writer = raftsman_backup::Writer::begin(Vec::new(), &Manifest::default(), Some(&passphrase)).unwrap();
        std::fs::write(&path, writer.finish().unwrap().0).unwrap();
        assert_eq!(open(&path, &line.passphrase).is_ok(), opens, "{used:?}");
    }
}

#[test]
fn every_key_of_a_masters_key_file_is_tried() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("backup.key");
    let path = dir.path().join("b");
    let mut keyring = raftsman_backup::Keyring::default();
    std::fs::write(&path, content(1, Some(&keyring.current().unwrap()))).unwrap();
    keyring.follow("rotated");
    std::fs::write(&file, keyring.to_text()).unwrap();
    let line =
        <TestCli as clap::Parser>::try_parse_from(["raftsman", "--passphrase-file", file.to_str().unwrap()]).unwrap();
    assert!(open(&path, &line.passphrase).unwrap().is_encrypted());
}

#[test]
fn every_key_of_a_disk_key_file_is_tried() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("disk.key");
    let path = dir.path().join("b");
    let [new, old, other] = ["A", "B", "C"].map(|letter| format!("{}=", letter.repeat(43)));
    std::fs::write(&file, format!("# comment\n{new}\n{old}\n")).unwrap();
    let line =
        <TestCli as clap::Parser>::try_parse_from(["raftsman", "--passphrase-file", file.to_str().unwrap()]).unwrap();

    for (disk_key, opens) in [(new, true), (old, true), (other, false)] {
        let mut keyring = raftsman_backup::Keyring::default();
        keyring.follow(&disk_key);
        std::fs::write(&path, content(1, Some(&keyring.current().unwrap()))).unwrap();
        assert_eq!(open(&path, &line.passphrase).is_ok(), opens, "{disk_key}");
    }
}

fn content(revision: u64, passphrase: Option<&raftsman_backup::Passphrase>) -> Vec<u8> {
    let manifest = Manifest { revision, ..Manifest::default() };
    raftsman_backup::Writer::begin(Vec::new(), &manifest, passphrase).unwrap().finish().unwrap().0
}

#[derive(clap::Parser)]
struct RestoreCli {
    #[command(flatten)]
    options: RestoreOptions,
}

/// The revision of the backup that `raftsman restore s3://BUCKET/KEY` chooses.
async fn chosen(mock: &MockS3, key: &str, flags: &[&str]) -> Result<u64, String> {
    let credentials = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&credentials, raftsman_s3_mock::credentials()).unwrap();
    let line = format!(
        "restore s3://{BUCKET}/{key} --keys-to unused --s3-region us-east-1 --s3-endpoint {} --s3-credentials-file {}",
        mock.endpoint(),
        credentials.path().display()
    );
    let cli = <RestoreCli as clap::Parser>::try_parse_from(line.split(' ').chain(flags.iter().copied())).unwrap();
    let backup = cli.options.unlock(None, Vec::new()).await.map_err(|error| format!("{error:#}"))?;
    Ok(backup.open().unwrap().manifest().revision)
}

fn key(directory: &str, year: u32) -> String {
    format!("{directory}/raftsman-c-{year}0101T000000Z.backup")
}

#[tokio::test]
async fn a_prefix_means_the_newest_good_backup_of_one_cluster() {
    let mock = MockS3::on_loopback().unwrap();
    mock.put(&key("p/c-a/epoch-9", 2020), content(1, None));
    mock.put(&key("p/c-a/epoch-10", 2021), content(2, None));
    mock.put(&key("p/c-a/epoch-10", 2022), content(3, None)[..50].to_vec());
    mock.put(&key("p/c-a/epoch-10", 2999), content(4, None));
    mock.put(&key("p2/c-b/epoch-0", 2023), content(5, None));
    mock.put("p/manual", content(6, None));

    for (key, revision) in
        [("p", 2), ("p/", 2), ("p/c-a/epoch-9", 1), (&key("p/c-a/epoch-9", 2020), 1), ("p/manual", 6)]
    {
        assert_eq!(chosen(&mock, key, &[]).await, Ok(revision), "{key}");
    }

    for (key, reason) in [("", "s3://backups/p2/c-b/"), ("p/c", "no scheduled backups"), ("p/x.backup", "NoSuchKey")] {
        let error = chosen(&mock, key, &[]).await.unwrap_err();
        assert!(error.contains(reason), "{key}: {error}");
    }

    mock.inject(Some(Fault::InterruptDownloads));
    assert!(chosen(&mock, "p", &[]).await.unwrap_err().contains("request to"));
}

#[tokio::test]
async fn an_unencrypted_object_is_not_restored_in_place_of_an_encrypted_one() {
    let mock = MockS3::on_loopback().unwrap();
    mock.put(&key("c-a/epoch-0", 2020), content(1, None));
    let error = chosen(&mock, "", &["--passphrase-file", "/nonexistent"]).await.unwrap_err();
    assert!(error.contains("is not encrypted"), "{error}");
}

#[tokio::test]
async fn an_upload_neither_reveals_secrets_nor_replaces_an_object_unasked() {
    let mock = MockS3::on_loopback().unwrap();
    mock.put("a.backup", content(1, None));
    let credentials = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&credentials, raftsman_s3_mock::credentials()).unwrap();

    for (flag, reason) in [("--overwrite", "contains all Secrets"), ("--allow-unencrypted", "already exists")] {
        let line = format!(
            "s3://{BUCKET}/a.backup {flag} --kubeconfig /nonexistent --s3-region us-east-1 --s3-endpoint {} --s3-credentials-file {}",
            mock.endpoint(),
            credentials.path().display()
        );
        let error = format!("{:#}", backup(&line.split(' ').collect::<Vec<_>>()).await.unwrap_err());

        assert!(error.contains(reason), "{error}");
    }
}

#[tokio::test]
async fn an_upload_below_a_prefix_stores_the_whole_file() {
    let mock = MockS3::on_loopback().unwrap();
    let credentials = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&credentials, raftsman_s3_mock::credentials()).unwrap();

    let config = raftsman_config::S3Config {
        endpoint: Some(mock.endpoint()),
        credentials_file: Some(credentials.path().to_owned()),
        ..Default::default()
    };
    let url = std::path::PathBuf::from(format!("s3://{BUCKET}/prod"));
    let location = super::s3::Location::parse(&url, &Default::default(), Some(&config)).unwrap().unwrap();
    let key = location.new_key();
    assert!(key.starts_with("prod/"), "{key}");

    for length in [1, raftsman_s3::PART_BYTES] {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, vec![7_u8; length]).unwrap();

        location.upload(&key, file.path()).await.unwrap();
        assert_eq!(mock.get(&key).unwrap().len(), length);
    }
}
