//! The audit log file, rotated by size and pruned by age and count.

use jiff::Timestamp;
use jiff::tz::TimeZone;
use raftsman_apimachinery::time;
use raftsman_config::AuditLogConfig;
use std::ffi::OsStr;
use std::fs::{DirBuilder, File, OpenOptions};
use std::io::{self, BufWriter, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

/// The UTC timestamp between the stem and the extension of a rotated file.
const TIMESTAMP_FORMAT: &str = "%Y-%m-%dT%H-%M-%S.%3f";
const SECS_PER_DAY: i64 = 24 * 3600;

pub(super) struct LogFile {
    config: AuditLogConfig,
    open: Option<(BufWriter<File>, u64)>,
}

/// What surrounds the timestamp in the names of rotated files.
struct BackupAffixes {
    prefix: String,
    suffix: String,
}

impl BackupAffixes {
    fn of(path: &Path) -> Self {
        let text = |part: Option<&OsStr>| part.map(|part| part.to_string_lossy().into_owned()).unwrap_or_default();
        let extension = text(path.extension());
        let suffix = if extension.is_empty() { extension } else { format!(".{extension}") };

        Self { prefix: format!("{}-", text(path.file_stem())), suffix }
    }
}

/// Selects the rotated files to delete among the files in the log's directory.
fn expired_backups<'a>(config: &AuditLogConfig, names: &'a [String], now: Timestamp) -> Vec<&'a str> {
    let BackupAffixes { prefix, suffix } = BackupAffixes::of(&config.path);
    let parse = |file: &'a String| {
        let stamp = file.strip_prefix(&prefix)?.strip_suffix(&suffix)?;
        let time = jiff::civil::DateTime::strptime(TIMESTAMP_FORMAT, stamp).ok()?.to_zoned(TimeZone::UTC).ok()?;
        Some((time.timestamp(), file.as_str()))
    };
    let mut rotated: Vec<(Timestamp, &str)> = names.iter().filter_map(parse).collect();
    rotated.sort_by(|a, b| b.cmp(a));

    let is_kept = |index: usize, time: Timestamp| {
        let age = now.as_second().saturating_sub(time.as_second());
        (config.max_backups == 0 || index < config.max_backups as usize)
            && (config.max_age == 0 || age <= i64::from(config.max_age) * SECS_PER_DAY)
    };
    rotated
        .iter()
        .enumerate()
        .filter(|(index, (time, _))| !is_kept(*index, *time))
        .map(|(_, (_, name))| *name)
        .collect()
}

impl LogFile {
    /// Opens or creates the file.
    ///
    /// # Errors
    /// The file is not writable.
    pub(super) fn open(config: &AuditLogConfig) -> io::Result<Self> {
        let mut log = Self { config: config.clone(), open: None };
        log.file()?;
        Ok(log)
    }

    fn directory(&self) -> &Path {
        self.config.path.parent().unwrap_or(Path::new("/"))
    }

    fn file(&mut self) -> io::Result<&mut (BufWriter<File>, u64)> {
        if self.open.is_none() {
            DirBuilder::new().recursive(true).mode(0o700).create(self.directory())?;
            let file = OpenOptions::new().create(true).append(true).mode(0o600).open(&self.config.path)?;
            let size = file.metadata()?.len();
            self.open = Some((BufWriter::new(file), size));
        }
        self.open.as_mut().ok_or_else(|| io::Error::other("the audit log is not open"))
    }

    /// Appends a line.
    ///
    /// # Errors
    /// The write failed. The file is reopened for the next line.
    pub(super) fn write(&mut self, line: &str) -> io::Result<()> {
        let max_bytes = u64::from(self.config.max_size) << 20;
        let line_bytes = line.len() as u64 + 1;
        let (_, size) = self.file()?;
        if max_bytes > 0 && *size > 0 && size.saturating_add(line_bytes) > max_bytes {
            self.rotate(time::from_system(SystemTime::now()))?;
        }
        let (file, size) = self.file()?;
        *size += line_bytes;
        let written = file.write_all(line.as_bytes()).and_then(|()| file.write_all(b"\n"));
        written.inspect_err(|_| self.open = None)
    }

    /// # Errors
    /// The buffered lines cannot be written.
    pub(super) fn flush(&mut self) -> io::Result<()> {
        let flushed = self.open.as_mut().map_or(Ok(()), |(file, _)| file.flush());
        flushed.inspect_err(|_| self.open = None)
    }

    fn rotate(&mut self, now: Timestamp) -> io::Result<()> {
        self.flush()?;
        self.open = None;

        let BackupAffixes { prefix, suffix } = BackupAffixes::of(&self.config.path);
        let stamp = now.strftime(TIMESTAMP_FORMAT);
        std::fs::rename(&self.config.path, self.directory().join(format!("{prefix}{stamp}{suffix}")))?;

        let entries = std::fs::read_dir(self.directory())?;
        let names: Vec<String> = entries.filter_map(|entry| entry.ok()?.file_name().into_string().ok()).collect();
        for old in expired_backups(&self.config, &names, now) {
            let old: PathBuf = self.directory().join(old);
            if let Err(error) = std::fs::remove_file(&old) {
                tracing::warn!(file = %old.display(), %error, "failed to remove an old audit log");
            }
        }

        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(path: &Path, size: u32, age: u32, backups: u32) -> AuditLogConfig {
        AuditLogConfig { path: path.to_owned(), max_size: size, max_age: age, max_backups: backups }
    }

    #[test]
    fn prunes_backups_by_age_and_count() {
        let names = [
            "audit-2026-01-01T00-00-00.000.log",
            "audit-2026-01-03T00-00-00.000.log",
            "audit-2026-01-02T00-00-00.000.log",
            "audit.log",
            "audit-notes.log",
            "other-2020-01-01T00-00-00.000.log",
        ]
        .map(str::to_owned);
        let now: Timestamp = "2026-01-03T12:00:00Z".parse().unwrap();
        let expired =
            |age: u32, backups: u32| expired_backups(&config(Path::new("/l/audit.log"), 1, age, backups), &names, now);

        assert_eq!(expired(0, 0), Vec::<&str>::new());
        assert_eq!(expired(0, 2), ["audit-2026-01-01T00-00-00.000.log"]);
        assert_eq!(expired(1, 0), ["audit-2026-01-02T00-00-00.000.log", "audit-2026-01-01T00-00-00.000.log"]);
        assert_eq!(expired(u32::MAX, u32::MAX), Vec::<&str>::new());
    }

    #[test]
    fn rotates_large_file() {
        use std::os::unix::fs::PermissionsExt as _;
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("new/audit.log");
        let mut log = LogFile::open(&config(&path, 1, 0, 1)).unwrap();

        let line = "x".repeat(700_000);
        for _ in 0..3 {
            log.write(&line).unwrap();
            std::thread::sleep(std::time::Duration::from_millis(2));
        }
        log.flush().unwrap();

        assert_eq!(std::fs::read_to_string(&path).unwrap().len(), 700_001);
        let files = std::fs::read_dir(path.parent().unwrap()).unwrap().count();
        assert_eq!(files, 2, "one backup should have been removed");
        assert_eq!(std::fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);

        drop(log);
        LogFile::open(&config(&path, 0, 0, 0)).unwrap().write("more").unwrap();
        assert!(std::fs::read_to_string(&path).unwrap().ends_with("x\nmore\n"));

        assert!(LogFile::open(&config(Path::new("/dev/null/x"), 0, 0, 0)).is_err());
    }
}
