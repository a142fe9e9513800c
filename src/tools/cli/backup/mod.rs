//! `raftsman backup`: saves the whole cluster to a file and inspects such files, also in S3. Also holds the restore of volumes,
//! and the options of `restore` and `recover`.

mod claim;
mod command;
mod download;
mod offline;
mod passphrase;
mod restores;
mod s3;
mod show;
mod status;
#[cfg(test)]
mod tests;
mod volumes;

pub use command::{BackupOptions, open, run, unlock};
pub use offline::{RecoverOptions, RestoreOptions, UnlockedBackup, read_keys, write_keys};
pub use passphrase::{PASSPHRASE_ENV, PassphraseOptions};
pub use show::summary;
pub(crate) use status::status_text;
pub(crate) use volumes::size as format_size;
