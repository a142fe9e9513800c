//! Options of `restore` and `recover`. The commands work on a master's data directory, and are implemented outside this
//! crate.

use crate::backup::PassphraseOptions;
use crate::backup::claim::VolumeOptions;
use crate::backup::command::{open_buffered, unlock_with};
use crate::backup::s3::{Downloaded, Location, S3Options};
use anyhow::{Context, bail};
use clap::Args;
use raftsman_backup::{Item, KeyFile, Passphrase, Reader};
use raftsman_client::output::escape;
use raftsman_config::BackupConfig;
use std::fs::File;
use std::io::BufReader;
use std::path::{Path, PathBuf};

/// `raftsman restore`.
#[derive(Debug, Args)]
pub struct RestoreOptions {
    /// Path of the backup file, s3://BUCKET/KEY, or s3://BUCKET/PREFIX for the newest good backup below it
    #[arg(value_name = "FILE", required_unless_present_any = ["claim", "volumes"], conflicts_with_all = ["claim", "volumes"])]
    file: Option<PathBuf>,
    /// Configuration of the new cluster's first master; run this command on its host. Its `backup` section and keys
    /// supply the passphrase and the S3 settings by default
    #[arg(long, value_name = "FILE", required_unless_present_any = ["keys_to", "claim", "volumes"], conflicts_with_all = ["claim", "volumes"])]
    pub config: Option<PathBuf>,
    /// Extract the backup's keys to this directory, so that `raftsman pki issue` can issue host certificates
    #[arg(long, value_name = "DIR", conflicts_with_all = ["claim", "volumes"])]
    pub keys_to: Option<PathBuf>,
    /// Passphrase of the backup
    #[command(flatten)]
    pub passphrase: PassphraseOptions,
    #[command(flatten)]
    s3: S3Options,
    #[command(flatten)]
    pub volume: VolumeOptions,
}

/// A backup on this host whose passphrase is known.
pub struct UnlockedBackup {
    /// The path or URL, for messages.
    name: String,
    path: PathBuf,
    passphrase: Option<Passphrase>,
    /// It names copies of volumes.
    pub has_volumes: bool,
    /// Removes the file when dropped.
    _download: Option<Downloaded>,
}

impl UnlockedBackup {
    /// # Errors
    ///
    /// Fails if the backup cannot be read.
    pub fn open(&self) -> anyhow::Result<Reader<BufReader<File>>> {
        Reader::open(open_buffered(&self.path)?, self.passphrase.as_ref()).with_context(|| self.name.clone())
    }
}

/// `raftsman recover`.
#[derive(Debug, Args)]
pub struct RecoverOptions {
    /// Configuration of the surviving master; run this command on its host
    #[arg(long, value_name = "FILE")]
    pub config: PathBuf,
    /// Perform the recovery; without this flag, only show what would be done
    #[arg(long)]
    pub yes: bool,
}

impl RestoreOptions {
    /// Downloads the backup if it is in S3, and finds its passphrase. `config` and `passphrases` are those of the host
    /// that is being restored.
    ///
    /// # Errors
    ///
    /// Fails if the backup cannot be found, read or decrypted.
    pub async fn unlock(
        &self,
        config: Option<&BackupConfig>,
        passphrases: Vec<Passphrase>,
    ) -> anyhow::Result<UnlockedBackup> {
        let file = self.file.as_ref().context("specify the backup to restore")?;
        let download = self.download(file, config).await.with_context(|| file.display().to_string())?;
        let (name, path) = match &download {
            Some(download) => (download.url.clone(), download.file.path().to_owned()),
            None => (file.display().to_string(), file.clone()),
        };

        let (reader, passphrase) = unlock_with(&path, &self.passphrase, passphrases).with_context(|| name.clone())?;
        if download.is_some() {
            let expects_encryption =
                self.passphrase.is_given() || config.is_some_and(|config| config.passphrase_file.is_some());
            if expects_encryption && !reader.is_encrypted() {
                bail!(
                    "{name}: the backup is not encrypted, although a passphrase is given or configured, so anyone who can \
                     write to the bucket may have put it there; if you trust it, download it and restore the file"
                );
            }
            raftsman_client::outln!("using {}", escape(&name));
        }

        let has_volumes = reader.manifest().counts.contains_key(raftsman_backup::volumes::COPIES);
        Ok(UnlockedBackup { name, path, passphrase, has_volumes, _download: download })
    }

    async fn download(&self, file: &Path, config: Option<&BackupConfig>) -> anyhow::Result<Option<Downloaded>> {
        let defaults = config.and_then(|config| config.s3.as_ref());
        let Some(location) = Location::parse(file, &self.s3, defaults)? else { return Ok(None) };
        location.download(location.find().await?).await.map(Some)
    }

    /// With `--keys-to`, writes the backup's keys and the cluster ID to that directory.
    ///
    /// # Errors
    ///
    /// Fails if the backup has no keys, or the directory already has keys or is not writable.
    pub fn extract_keys(&self, backup: &UnlockedBackup) -> anyhow::Result<()> {
        let Some(dir) = &self.keys_to else { return Ok(()) };

        let mut reader = backup.open()?;
        let keys = read_keys(&mut reader)?;
        if keys.is_empty() {
            bail!("{}: the backup contains no keys; it was created without --with-keys or a passphrase", backup.name);
        }

        // Verify the whole file before using any of it.
        reader.drain().with_context(|| backup.name.clone())?;
        write_keys(dir, &keys)?;
        raftsman_pki::write_public(&dir.join("cluster-id"), &format!("{}\n", reader.manifest().cluster_id))?;

        raftsman_client::outln!(
            "keys of cluster {} ({}): {}",
            reader.manifest().cluster,
            reader.manifest().cluster_id,
            dir.display()
        );

        Ok(())
    }
}

/// Reads the keys at the start of a backup.
///
/// # Errors
///
/// Fails if the backup is corrupt.
pub fn read_keys(reader: &mut Reader<BufReader<File>>) -> anyhow::Result<Vec<KeyFile>> {
    let mut keys = Vec::new();
    for _ in 0..reader.manifest().keys.len() {
        match reader.next_item()? {
            Some(Item::Key(file)) => keys.push(file),
            _ => bail!("the backup lacks keys that its manifest lists"),
        }
    }
    Ok(keys)
}

/// Writes keys and certificates into a directory that has none.
///
/// # Errors
///
/// Fails if a file already exists, a name is not a plain file name, or writing fails.
pub fn write_keys(dir: &Path, keys: &[KeyFile]) -> anyhow::Result<()> {
    for file in keys {
        let plain = Path::new(&file.name).file_name().is_some_and(|name| name == file.name.as_str());
        if !plain {
            bail!("the backup contains a key with the invalid file name {:?}", file.name);
        }
        if dir.join(&file.name).exists() {
            bail!("{} already exists; refusing to overwrite it", dir.join(&file.name).display());
        }
    }

    // Write the CA certificate last: its presence marks the set as complete.
    for file in keys.iter().filter(|file| file.name != "ca.crt") {
        raftsman_pki::write_key_file(&dir.join(&file.name), &file.content)?;
    }
    for file in keys.iter().filter(|file| file.name == "ca.crt") {
        raftsman_pki::write_public(&dir.join(&file.name), &file.content)?;
    }

    Ok(())
}
