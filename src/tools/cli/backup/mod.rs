//! `raftsman backup`: saves the whole cluster to a file and inspects such files, also in S3. Also holds the options of `restore`
//! and `recover`.

mod command;
mod download;
mod offline;
mod passphrase;
mod s3;
mod show;
mod status;
#[cfg(test)]
mod tests;

pub use command::{BackupOptions, open, run, unlock};
pub use offline::{RecoverOptions, RestoreOptions, UnlockedBackup, read_keys, write_keys};
pub use passphrase::{PASSPHRASE_ENV, PassphraseOptions};
pub use show::summary;
pub(crate) use status::status_text;
