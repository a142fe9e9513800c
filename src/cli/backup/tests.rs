use super::*;
use raftsman_backup::{Manifest, Totals};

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
    let (file, path) = (dir.path().join("p"), dir.path().join("b"));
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
