//! `raftsman backup`.

use crate::backup::PassphraseOptions;
use crate::backup::download::{Download, spawn_download};
use crate::backup::s3::{Found, Location, S3Options, strip_scheme};
use crate::backup::show::{counts, summary};
use crate::backup::volumes::{self, FileVolumes, Request};
use crate::masters::ClusterChoice;
use anyhow::{Context, bail};
use clap::Args;
use raftsman_backup::{
    BackupError, Item, Passphrase, Reader, Totals, Writer, WrittenBackup, verify_checksums, write_file,
};
use raftsman_client::output::escape;
use std::fs::File;
use std::io::{BufReader, BufWriter};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

/// Words that are meant as a subcommand, or as standard output, rather than as the name of a new file.
const NOT_FILE_NAMES: [&str; 13] =
    ["-", "check", "create", "delete", "help", "info", "list", "ls", "restore", "save", "show", "status", "verify"];

const KEY_FILE_HINT: &str =
    "the backup is encrypted (the passphrase file of a default backup is its master's backup.key or disk.key)";

/// `raftsman backup`.
#[derive(Debug, Args)]
pub struct BackupOptions {
    #[command(flatten)]
    choice: ClusterChoice,
    /// Path of the backup file, s3://BUCKET/KEY or s3://BUCKET/PREFIX
    #[arg(value_name = "FILE", required_unless_present_any = ["volumes", "forget_claim"])]
    file: Option<PathBuf>,
    /// Back up the data of volumes now, and write no file; with --list, show all copies of volumes
    #[arg(long, conflicts_with_all = ["file", "check", "with_keys", "encrypt", "allow_unencrypted", "overwrite"])]
    volumes: bool,
    /// Do not back up the data of volumes first; the file then refers to their earlier copies
    #[arg(long, conflicts_with_all = ["check", "list", "volumes"])]
    no_volumes: bool,
    /// Delete the remaining copies of a deleted claim, which retention never does
    #[arg(long, value_name = "CLAIM", conflicts_with_all = ["file", "check", "list", "volumes"])]
    forget_claim: Option<String>,
    /// Include the cluster's CA and token signing keys; implies encryption
    #[arg(long, conflicts_with_all = ["check", "list"])]
    with_keys: bool,
    /// Encrypt the file; --passphrase-file implies it
    #[arg(long, conflicts_with_all = ["check", "list"])]
    encrypt: bool,
    /// Upload to S3 without encryption, although a backup contains all Secrets
    #[arg(long, conflicts_with_all = ["check", "list"])]
    allow_unencrypted: bool,
    /// Replace an existing file
    #[arg(long, conflicts_with_all = ["check", "list"])]
    overwrite: bool,
    /// Verify an existing backup instead of creating one
    #[arg(long)]
    check: bool,
    /// Show the object counts per resource of an existing backup, or the backups below an S3 prefix
    #[arg(long, conflicts_with = "check")]
    list: bool,
    #[command(flatten)]
    passphrase: PassphraseOptions,
    #[command(flatten)]
    s3: S3Options,
}

impl BackupOptions {
    fn encrypts(&self) -> bool {
        self.with_keys || self.encrypt || self.passphrase.has_file()
    }
}

/// Creates, verifies or lists a backup.
pub async fn run(options: &BackupOptions) -> anyhow::Result<ExitCode> {
    let Some(file) = &options.file else {
        let cluster = options.choice.open().await?;
        return match &options.forget_claim {
            Some(claim) => volumes::forget(&cluster, claim).await,
            None if options.list => volumes::list(&cluster).await,
            None => volumes::back_up(&cluster).await,
        };
    };

    let result = if options.check || options.list { inspect(options, file).await } else { create(options, file).await };
    result.with_context(|| file.display().to_string())
}

async fn inspect(options: &BackupOptions, file: &Path) -> anyhow::Result<ExitCode> {
    let inspect_file = |path: &Path, name: &str| {
        if options.check { check(path, name, &options.passphrase) } else { list(path, &options.passphrase) }
    };

    let Some(location) = Location::parse(file, &options.s3, None)? else {
        return inspect_file(file, &file.to_string_lossy());
    };

    match location.find().await? {
        Found::Backups(entries) if options.list => {
            raftsman_client::out!("{}", location.table(&entries));
            Ok(ExitCode::SUCCESS)
        }
        lookup => {
            let downloaded = location.download(lookup).await?;
            inspect_file(downloaded.file.path(), &escape(&downloaded.url))
        }
    }
}

async fn create(options: &BackupOptions, file: &Path) -> anyhow::Result<ExitCode> {
    if let Some(location) = Location::parse(file, &options.s3, None)? {
        return upload(options, &location).await;
    }

    if NOT_FILE_NAMES.iter().any(|word| file.as_os_str() == *word) {
        bail!(
            "`raftsman backup` takes the name of a file, and has no subcommands: --list FILE shows a backup, --check FILE \
             verifies it, `raftsman restore` restores it. For a new file of this name, write ./{}",
            file.display()
        );
    }
    // The new file is renamed into place, which would replace a device such as /dev/stdout.
    if std::fs::metadata(file).is_ok_and(|metadata| !metadata.is_file())
        || file.starts_with("/dev/fd")
        || file == Path::new("/dev/stdout")
    {
        bail!("not a regular file; specify the file to write the backup to");
    }
    if file.exists() && !options.overwrite {
        bail!("the file already exists; --overwrite replaces it once the new backup is complete");
    }

    let code = write(options, file.to_owned()).await?;
    raftsman_client::outln!("\n{}: written and verified", file.display());

    Ok(code)
}

async fn upload(options: &BackupOptions, location: &Location) -> anyhow::Result<ExitCode> {
    if !options.encrypts() && !options.allow_unencrypted {
        bail!("a backup contains all Secrets; encrypt it with --passphrase-file, or pass --allow-unencrypted");
    }

    let key = location.new_key();
    if !options.overwrite && location.exists(&key).await? {
        bail!("the object already exists; --overwrite replaces it once the new backup is complete");
    }

    let staged =
        tempfile::NamedTempFile::with_prefix("raftsman-backup-").context("failed to create a file in TMPDIR")?;
    let code = write(options, staged.path().to_owned()).await?;

    let url = location.upload(&key, staged.path()).await?;
    raftsman_client::outln!("\n{}: verified and uploaded", escape(&url));

    Ok(code)
}

/// Saves a backup of the cluster in `file`, and prints its summary. The exit code says whether its volumes are good.
async fn write(options: &BackupOptions, file: PathBuf) -> anyhow::Result<ExitCode> {
    let encrypted = options.encrypts();
    if !encrypted && std::env::var_os(super::PASSPHRASE_ENV).is_some() {
        eprintln!("Warning: {} is set, but the backup is encrypted only with --encrypt", super::PASSPHRASE_ENV);
    }
    let passphrase = encrypted.then(|| options.passphrase.for_new_backup()).transpose()?;

    let cluster = options.choice.open().await?;
    // First, because the file then has the records of the new copies.
    let volume_request = if options.no_volumes { Request::Skipped } else { volumes::request_for_file(&cluster).await };

    let path = if options.with_keys { "/raftsman/v1/backup?keys=true" } else { "/raftsman/v1/backup" };
    let request = http::Request::get(path).body(Vec::new()).context("request")?;
    let download = spawn_download(cluster.send(request).await?.into_body());

    let written = tokio::task::spawn_blocking(move || save(&file, download, passphrase.as_ref())).await?;
    let (written, volumes) = written.map_err(|error| match error {
        BackupError::Truncated { .. } => anyhow::anyhow!("the backup stream from the master ended early; try again"),
        other => other.into(),
    })?;

    raftsman_client::out!("{}", summary(&written.manifest, written.totals, written.bytes, encrypted));
    Ok(volumes.report_new(&written.manifest, &volume_request))
}

/// Verifies the download block by block while writing it in its final form.
fn save(
    path: &Path,
    download: Download,
    passphrase: Option<&Passphrase>,
) -> Result<(WrittenBackup, FileVolumes), BackupError> {
    let mut reader = Reader::open(download, None)?;
    let manifest = reader.manifest().clone();
    let mut volumes = FileVolumes::default();

    let written = write_file(path, passphrase, |out: BufWriter<File>| {
        let mut writer = Writer::begin(out, &manifest, passphrase)?;
        while let Some(item) = reader.next_item()? {
            match item {
                Item::Key(file) => writer.add_key(&file)?,
                Item::Object(record) => {
                    volumes.note(&record);
                    writer.add_object(&record)?;
                }
            }
        }
        writer.finish()
    })?;

    Ok((written, volumes))
}

pub(super) fn open_buffered(path: &Path) -> anyhow::Result<BufReader<File>> {
    if strip_scheme(path).is_some() {
        bail!("this command reads only files; download the backup first");
    }
    if path.is_dir() {
        bail!("this is a directory; specify one of the backup files in it");
    }
    Ok(BufReader::with_capacity(1 << 20, File::open(path).context("failed to open the backup")?))
}

/// Opens a backup, asking for a passphrase only if it is encrypted.
///
/// # Errors
///
/// Fails if the file is unreadable, is not a backup, or the passphrase is wrong.
pub fn open(path: &Path, passphrase: &PassphraseOptions) -> anyhow::Result<Reader<BufReader<File>>> {
    Ok(unlock(path, passphrase)?.0)
}

/// Like [`open`], but also returns the passphrase that worked.
///
/// # Errors
///
/// As for [`open`].
pub fn unlock(
    path: &Path,
    options: &PassphraseOptions,
) -> anyhow::Result<(Reader<BufReader<File>>, Option<Passphrase>)> {
    unlock_with(path, options, Vec::new())
}

/// Like [`unlock`], but tries the `known` passphrases before it prompts.
pub(super) fn unlock_with(
    path: &Path,
    options: &PassphraseOptions,
    known: Vec<Passphrase>,
) -> anyhow::Result<(Reader<BufReader<File>>, Option<Passphrase>)> {
    match Reader::open(open_buffered(path)?, None) {
        Err(BackupError::NeedsPassphrase) => {}
        other => return Ok((other?, None)),
    }

    let try_each = |passphrases: Vec<Passphrase>| -> anyhow::Result<_> {
        for passphrase in passphrases {
            match Reader::open(open_buffered(path)?, Some(&passphrase)) {
                Err(BackupError::WrongPassphrase) => {}
                other => return Ok(Some((other?, Some(passphrase)))),
            }
        }
        Ok(None)
    };

    if !options.is_given()
        && let Some(unlocked) = try_each(known)?
    {
        return Ok(unlocked);
    }

    let candidates = options.candidates().context(KEY_FILE_HINT)?;
    try_each(candidates)?.ok_or_else(|| BackupError::WrongPassphrase.into())
}

fn check(path: &Path, name: &str, passphrase: &PassphraseOptions) -> anyhow::Result<ExitCode> {
    // Checksums first, because they need no passphrase.
    let outline = verify_checksums(open_buffered(path)?)?;
    if outline.encrypted && !passphrase.is_given() && !std::io::IsTerminal::is_terminal(&std::io::stdin()) {
        raftsman_client::outln!(
            "{name}: {} bytes in {} blocks, all checksums are valid; provide the passphrase to verify the contents too",
            outline.bytes,
            outline.blocks
        );
        return Ok(ExitCode::SUCCESS);
    }

    let mut reader = open(path, passphrase)?;
    let volumes = FileVolumes::read(&mut reader)?;
    let totals: Totals = reader.drain()?;

    raftsman_client::out!("{}", summary(reader.manifest(), totals, reader.bytes(), outline.encrypted));
    let code = volumes.report(reader.manifest());
    raftsman_client::outln!("\n{name}: verified");
    Ok(code)
}

fn list(path: &Path, passphrase: &PassphraseOptions) -> anyhow::Result<ExitCode> {
    let mut reader = open(path, passphrase)?;
    let volumes = FileVolumes::read(&mut reader)?;
    let totals = reader.drain()?;
    raftsman_client::out!("{}", summary(reader.manifest(), totals, reader.bytes(), reader.is_encrypted()));
    raftsman_client::out!("\n{}", counts(reader.manifest()));
    Ok(volumes.report(reader.manifest()))
}
