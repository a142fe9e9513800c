//! Writes the bundle's archive, which appears under its name only when it is complete.

use anyhow::{Context as _, ensure};
use flate2::Compression;
use flate2::write::GzEncoder;
use raftsman_apimachinery::format::dns_subdomain;
use raftsman_support::{HostReport, Scrubber};
use std::io;
use std::path::{Path, PathBuf};
use tempfile::NamedTempFile;

/// Before compression.
const MAX_BUNDLE_BYTES: usize = 512 << 20;

pub(super) struct Bundle {
    archive: tar::Builder<GzEncoder<NamedTempFile>>,
    path: PathBuf,
    /// The archive's top directory.
    name: String,
    bytes: usize,
    hosts: usize,
    problems: Vec<String>,
}

impl Bundle {
    pub fn create(path: &Path, name: String) -> anyhow::Result<Self> {
        ensure!(path.symlink_metadata().is_err(), "{} exists; remove it or choose another name", path.display());
        let directory = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
        // A temporary file has mode 0600.
        let file = NamedTempFile::new_in(directory).with_context(|| format!("failed to create {}", path.display()))?;
        let archive = tar::Builder::new(GzEncoder::new(file, Compression::default()));
        Ok(Self { archive, path: path.to_owned(), name, bytes: 0, hosts: 0, problems: Vec::new() })
    }

    /// Records why a part is missing.
    pub fn note_problem(&mut self, problem: &str) {
        self.problems.push(Scrubber::default().scrub(&problem.replace(char::is_control, " ")));
    }

    pub fn add(&mut self, path: &str, text: &str) -> io::Result<()> {
        if self.bytes + text.len() > MAX_BUNDLE_BYTES {
            let limit = MAX_BUNDLE_BYTES >> 20;
            self.note_problem(&format!("{path}: the bundle has reached {limit} MiB; select hosts with --hosts"));
            return Ok(());
        }
        self.bytes += text.len();
        self.append(path, text)
    }

    pub fn add_host(&mut self, name: &str, report: &HostReport) -> io::Result<()> {
        if !dns_subdomain(name).is_empty() {
            self.note_problem(&format!("host {name:?} is left out: its name is invalid"));
            return Ok(());
        }

        let HostReport { config, system, log, raft, metrics, problems } = report;
        let files = [
            ("config.yaml", config),
            ("system.txt", system),
            ("log", log),
            ("raft.json", raft),
            ("metrics.txt", metrics),
        ];
        for (file, text) in files.into_iter().filter(|(_, text)| !text.is_empty()) {
            self.add(&format!("hosts/{name}/{file}"), text)?;
        }

        problems.iter().for_each(|problem| self.note_problem(&format!("host {name}: {problem}")));
        self.hosts += 1;
        Ok(())
    }

    /// Returns the number of hosts in the bundle, and the problems.
    pub fn finish(mut self) -> anyhow::Result<(usize, Vec<String>)> {
        let failed = format!("failed to write {}", self.path.display());
        self.problems.sort();
        let text: String = self.problems.iter().flat_map(|problem| [problem.as_str(), "\n"]).collect();
        self.append("problems.txt", &text).context(failed.clone())?;
        let file = self.archive.into_inner().and_then(GzEncoder::finish).context(failed.clone())?;
        file.persist_noclobber(&self.path).map_err(|error| error.error).context(failed)?;
        Ok((self.hosts, self.problems))
    }

    fn append(&mut self, path: &str, text: &str) -> io::Result<()> {
        let mut header = tar::Header::new_gnu();
        header.set_size(text.len() as u64);
        header.set_mode(0o600);
        header.set_uid(0);
        header.set_gid(0);
        header.set_mtime(jiff::Timestamp::now().as_second().unsigned_abs());
        self.archive.append_data(&mut header, format!("{}/{path}", self.name), text.as_bytes())
    }
}
