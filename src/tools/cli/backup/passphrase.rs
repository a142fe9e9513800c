//! Reads a passphrase from a file, the environment, or a terminal prompt.

use anyhow::{Context, bail};
use clap::Args;
use raftsman_backup::{Keyring, Passphrase};
use rustix::termios::{LocalModes, OptionalActions, Termios, tcgetattr, tcsetattr};
use std::io::{BufRead, IsTerminal, Write};
use std::path::{Path, PathBuf};

pub const PASSPHRASE_ENV: &str = "RAFTSMAN_PASSPHRASE";

/// Source of the passphrase; the default is to prompt.
#[derive(Debug, Clone, Default, Args)]
pub struct PassphraseOptions {
    /// File that contains the passphrase [default: $RAFTSMAN_PASSPHRASE, or prompt]
    #[arg(long, value_name = "FILE")]
    passphrase_file: Option<PathBuf>,
}

impl PassphraseOptions {
    pub(super) fn has_file(&self) -> bool {
        self.passphrase_file.is_some()
    }

    /// Whether a file or the environment supplies the passphrase, so that no prompt is needed.
    pub fn is_given(&self) -> bool {
        self.has_file() || std::env::var_os(PASSPHRASE_ENV).is_some()
    }

    /// The passphrases to try on an existing backup. `raftsman backup` uses the first line of a passphrase file, and
    /// scheduled backups use all of it. A master's `backup.key` and `disk.key` have one key per line.
    pub(super) fn candidates(&self) -> anyhow::Result<Vec<Passphrase>> {
        let whole = self.passphrase_file.as_ref().and_then(|path| std::fs::read(path).ok());
        let Some(whole) = whole else { return Ok(vec![self.for_existing_backup()?]) };
        let mut all: Vec<Passphrase> = [first_line(&whole), &whole].into_iter().flat_map(Passphrase::new).collect();
        all.dedup();
        let text = String::from_utf8_lossy(&whole);
        for keyring in [Keyring::parse(&text), Keyring::from_disk_keys(&text)] {
            all.extend(keyring.passphrases());
        }
        if all.is_empty() { Ok(vec![self.for_existing_backup()?]) } else { Ok(all) }
    }

    /// The passphrase from the file or the environment, if any.
    fn provided(&self) -> anyhow::Result<Option<Passphrase>> {
        if let Some(path) = &self.passphrase_file {
            return from_file(path).map(Some);
        }
        match std::env::var_os(PASSPHRASE_ENV) {
            Some(text) => {
                let text = std::os::unix::ffi::OsStringExt::into_vec(text);
                Ok(Some(Passphrase::new(text).with_context(|| format!("variable {PASSPHRASE_ENV}"))?))
            }
            None => Ok(None),
        }
    }

    /// Prompts once if no passphrase is provided.
    pub fn for_existing_backup(&self) -> anyhow::Result<Passphrase> {
        match self.provided()? {
            Some(passphrase) => Ok(passphrase),
            None => prompt_passphrase("Passphrase of the backup: "),
        }
    }

    /// Prompts twice, for confirmation, if no passphrase is provided.
    pub fn for_new_backup(&self) -> anyhow::Result<Passphrase> {
        if let Some(passphrase) = self.provided()? {
            return Ok(passphrase);
        }
        let first = prompt_passphrase("Passphrase for the backup: ")?;
        if prompt_passphrase("Repeat the passphrase: ")? != first {
            bail!("the two passphrases differ; nothing was written");
        }
        Ok(first)
    }
}

fn from_file(path: &Path) -> anyhow::Result<Passphrase> {
    let text = std::fs::read(path).with_context(|| format!("passphrase file {}", path.display()))?;
    Passphrase::new(first_line(&text)).with_context(|| format!("passphrase file {}", path.display()))
}

fn first_line(text: &[u8]) -> &[u8] {
    text.split(|byte| *byte == b'\n').next().unwrap_or_default()
}

fn prompt_passphrase(prompt: &str) -> anyhow::Result<Passphrase> {
    let input = std::io::stdin();
    if !input.is_terminal() {
        bail!(
            "a passphrase is needed and there is no terminal to prompt on: use --passphrase-file FILE or set {PASSPHRASE_ENV}"
        );
    }

    let mut err = std::io::stderr();
    write!(err, "{prompt}").and_then(|()| err.flush()).context("failed to prompt for the passphrase")?;

    let guard = EchoGuard::disable_echo()?;
    let mut line = String::new();
    let read = input.lock().read_line(&mut line);
    drop(guard);
    // The typed newline was not echoed.
    let _ = writeln!(err);

    read.context("failed to read the passphrase")?;
    Ok(Passphrase::new(line)?)
}

/// Disables terminal echo until dropped.
struct EchoGuard(Termios);

impl EchoGuard {
    fn disable_echo() -> anyhow::Result<Self> {
        let input = std::io::stdin();
        let before = tcgetattr(&input).context("terminal settings")?;
        let mut silent = before.clone();
        silent.local_modes.remove(LocalModes::ECHO);
        tcsetattr(&input, OptionalActions::Flush, &silent).context("terminal settings")?;
        Ok(Self(before))
    }
}

impl Drop for EchoGuard {
    fn drop(&mut self) {
        // Nothing can be done about a terminal that is gone.
        let _ = tcsetattr(std::io::stdin(), OptionalActions::Flush, &self.0);
    }
}
