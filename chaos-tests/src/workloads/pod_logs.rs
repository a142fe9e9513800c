//! A host directory that the pods of all nodes write their logs to. The nodes share one machine.

use crate::record::PodLogLine;
use anyhow::{Context, Result};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

#[derive(Debug, Clone)]
pub struct PodLogDir(PathBuf);

impl PodLogDir {
    /// Creates the directory if necessary.
    pub fn new(dir: &Path) -> Result<Self> {
        std::fs::create_dir_all(dir).with_context(|| dir.display().to_string())?;
        Ok(Self(dir.to_owned()))
    }

    pub fn dir(&self) -> &Path {
        &self.0
    }

    /// The directory's own name, which differs between runs on the same cluster.
    pub fn name(&self) -> &str {
        self.0.file_name().and_then(|name| name.to_str()).unwrap_or_default()
    }

    /// All lines, by file name. `offset` is the machine's uptime at the start of the run.
    pub fn read(&self, offset: Duration) -> BTreeMap<String, Vec<PodLogLine>> {
        let files = std::fs::read_dir(&self.0).into_iter().flatten().flatten();
        let read = |entry: std::fs::DirEntry| {
            // A killed writer may leave a torn last line, which is skipped.
            let text = String::from_utf8_lossy(&std::fs::read(entry.path()).unwrap_or_default()).into_owned();
            let lines = text.lines().filter_map(|line| parse(line, offset)).collect();
            (entry.file_name().to_string_lossy().into_owned(), lines)
        };
        files.map(read).collect()
    }
}

/// Parses `UPTIME NODE INSTANCE MESSAGE`.
fn parse(line: &str, offset: Duration) -> Option<PodLogLine> {
    let mut fields = line.splitn(4, ' ');
    let at: f64 = fields.next()?.parse().ok()?;
    let at = Duration::try_from_secs_f64(at).ok()?.saturating_sub(offset);
    let node = fields.next()?.to_owned();
    let instance = fields.next()?.to_owned();
    Some(PodLogLine { at, node, instance, message: fields.next().unwrap_or_default().to_owned() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_lines_and_skips_torn_ones() {
        let line = parse("12.50 n1 abc begin 3", Duration::from_secs(10));
        let message = "begin 3".to_owned();
        let at = Duration::from_millis(2500);
        assert_eq!(line, Some(PodLogLine { at, node: "n1".to_owned(), instance: "abc".to_owned(), message }));
        assert_eq!(parse("12.5", Duration::ZERO), None);
        assert_eq!(parse("x n1 abc", Duration::ZERO), None);
    }
}
