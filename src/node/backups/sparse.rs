//! Restores the files that are largely zeros, with holes.
//!
//! restic 0.14 allocates and writes every byte, so a sparse file may not fit on the disk that it came from. It does cut
//! zeros into chunks that are all alike, however, and can find the files that have this chunk. Those are written here, from
//! `restic dump`, and excluded from `restic restore`.

use crate::error::JobError;
use crate::on_path;
use crate::scan::MIN_HOLE_BYTES;
use crate::workspace::{VOLUME, Workspace};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use raftsman_proto::v1::JobVolume;
use raftsman_restic::{Process, ResticError};
use serde::Deserialize;
use std::collections::{BTreeMap, HashMap};
use std::fs::{self, File, FileTimes, Permissions};
use std::io::{self, Read};
use std::os::unix::fs::{FileExt as _, PermissionsExt as _, fchown};
use std::path::{Component, Path, PathBuf};
use std::time::SystemTime;
use tokio::io::{AsyncBufRead, AsyncBufReadExt as _, BufReader};
use tokio_util::io::SyncIoBridge;

/// restic's smallest chunk.
const ZERO_CHUNK_BYTES: usize = 512 << 10;
/// The zeros at both ends of a hole share their chunks with data.
const MIN_ZERO_CHUNKS: u64 = MIN_HOLE_BYTES / ZERO_CHUNK_BYTES as u64 - 2;
/// Each file takes a run of restic, and an argument of another. The files with the most zeros come first.
const MAX_FILES: usize = 2_000;

const BLOCK_BYTES: usize = 4096;
const BUFFER_BYTES: u64 = 1 << 20;

/// Go's bits of a file mode, and those of Unix: setuid, setgid and sticky.
const SPECIAL_MODE_BITS: [(u32, u32); 3] = [(1 << 23, 0o4000), (1 << 22, 0o2000), (1 << 20, 0o1000)];

/// An element of `restic find --json --blob`, which has one for each use of the chunk.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
struct Match {
    path: String,
    parent_tree: String,
}

#[derive(Deserialize)]
struct Tree {
    nodes: Vec<TreeNode>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
struct TreeNode {
    /// With Go's escapes. A name that needs any matches no path, and its file is left to restic.
    name: String,
    mode: u32,
    uid: u32,
    gid: u32,
    mtime: String,
    inode: u64,
    device_id: u64,
    links: u64,
    extended_attributes: Vec<Attribute>,
}

#[derive(Debug, Clone, Deserialize)]
struct Attribute {
    name: String,
    /// In Base64.
    value: Option<String>,
}

/// Writes these files below `root`, which has no others yet, and returns their paths in the snapshot.
pub(crate) async fn restore(workspace: &Workspace, volume: &JobVolume, root: &Path) -> Result<Vec<String>, JobError> {
    let restic = |arguments: &[&str]| -> Result<Process, JobError> {
        Ok(Process::spawn(workspace.restic(0, volume, None)?.arg("--no-lock").args(arguments))?)
    };

    let zero_chunk = raftsman_restic::file_id(&vec![0; ZERO_CHUNK_BYTES]);
    let mut find = restic(&["find", "--json", "--snapshot", &volume.snapshot, "--blob", &zero_chunk])?;
    let counts = count_matches(BufReader::new(&mut find.stdout)).await.map_err(ResticError::from)?;
    find.finish().await?;

    let mut trees = HashMap::<String, Tree>::new();
    let mut first_links = HashMap::<(u64, u64), PathBuf>::new();
    let mut written = Vec::new();
    for Match { path, parent_tree } in largest(counts) {
        if !trees.contains_key(&parent_tree) {
            let json = restic(&["cat", "blob", &parent_tree])?.finish().await?.stdout;
            trees.insert(parent_tree.clone(), serde_json::from_slice(&json).map_err(|_| JobError::Output("cat"))?);
        }

        let name = path.rsplit('/').next().unwrap_or_default();
        let node = trees.get(&parent_tree).and_then(|tree| tree.nodes.iter().find(|node| node.name == name));
        let Some(node) = node.cloned() else { continue };

        let target = root.join(path[VOLUME.len()..].trim_start_matches('/'));
        on_path(&target, |target| fs::create_dir_all(target.parent().unwrap_or(target))).await?;

        let identity = (node.device_id, node.inode);
        match first_links.get(&identity).filter(|_| node.links > 1).cloned() {
            Some(first) => on_path(&target, move |target| fs::hard_link(first, target)).await?,
            None => {
                write_file(restic(&["dump", &volume.snapshot, &path])?, &target, node).await?;
                first_links.insert(identity, target);
            }
        }
        written.push(path);
    }

    Ok(written)
}

/// The argument that makes `restic restore` skip exactly this path.
pub(crate) fn exclusion(path: &str) -> String {
    let mut pattern = String::new();
    for character in path.chars() {
        if matches!(character, '\\' | '*' | '?' | '[' | ']') {
            pattern.push('\\');
        }
        pattern.push(character);
    }

    // The flag takes one pattern, not a list, so a comma needs no quotes.
    format!("--exclude={pattern}")
}

/// Reads a JSON array element by element: a hole of a terabyte has two million.
async fn count_matches(mut json: impl AsyncBufRead + Unpin) -> io::Result<BTreeMap<Match, u64>> {
    let mut counts = BTreeMap::new();
    let mut element = Vec::new();
    while json.read_until(b'}', &mut element).await? > 0 {
        let Some(start) = element.iter().position(|byte| *byte == b'{') else { continue };
        match serde_json::from_slice::<Match>(&element[start..]) {
            Ok(found) => *counts.entry(found).or_default() += 1,
            // The brace was part of a path.
            Err(error) if error.is_eof() => continue,
            Err(error) => return Err(error.into()),
        }
        element.clear();
    }

    Ok(counts)
}

fn largest(counts: BTreeMap<Match, u64>) -> Vec<Match> {
    let is_candidate = |(found, count): &(Match, u64)| *count >= MIN_ZERO_CHUNKS && is_in_volume(&found.path);
    let mut files: Vec<(Match, u64)> = counts.into_iter().filter(is_candidate).collect();
    files.sort_by_key(|(_, count)| std::cmp::Reverse(*count));

    files.into_iter().take(MAX_FILES).map(|(found, _)| found).collect()
}

/// JSON has the replacement character for bytes that are not UTF-8, so such a path is not the file's.
fn is_in_volume(path: &str) -> bool {
    let is_plain = |rest: &Path| rest.components().all(|part| matches!(part, Component::Normal(_)));
    path.starts_with(VOLUME)
        && Path::new(path).strip_prefix(VOLUME).is_ok_and(is_plain)
        && !path.contains(char::REPLACEMENT_CHARACTER)
}

async fn write_file(mut dump: Process, target: &Path, node: TreeNode) -> Result<(), JobError> {
    let (mut pipe, content) = tokio::io::duplex(BUFFER_BYTES as usize);
    let content = SyncIoBridge::new(content);
    let write = on_path(target, move |target| {
        let file = File::create_new(target)?;
        write_with_holes(content, &file)?;
        set_metadata(&file, target, &node)
    });

    let read = async move {
        tokio::io::copy_buf(&mut BufReader::with_capacity(BUFFER_BYTES as usize, &mut dump.stdout), &mut pipe).await?;
        drop(pipe);
        dump.finish().await
    };

    match tokio::join!(write, read) {
        // A full disk also breaks the pipe.
        (Err(error), _) => Err(error),
        (Ok(()), dumped) => dumped.map(drop).map_err(JobError::from),
    }
}

fn write_with_holes(mut content: impl Read, file: &File) -> io::Result<()> {
    let is_zero = |block: &[u8]| block == &[0; BLOCK_BYTES][..block.len()];
    let mut buffer = Vec::new();
    let mut offset = 0;

    while content.by_ref().take(BUFFER_BYTES).read_to_end(&mut buffer)? > 0 {
        let kinds: Vec<bool> = buffer.chunks(BLOCK_BYTES).map(is_zero).collect();
        let mut rest = &buffer[..];
        for run in kinds.chunk_by(|a, b| a == b) {
            let (bytes, after) = rest.split_at(rest.len().min(run.len() * BLOCK_BYTES));
            if !run[0] {
                file.write_all_at(bytes, offset)?;
            }
            offset += bytes.len() as u64;
            rest = after;
        }
        buffer.clear();
    }

    file.set_len(offset)
}

/// In restic's order: a change of owner would clear setuid bits and capabilities.
fn set_metadata(file: &File, path: &Path, node: &TreeNode) -> io::Result<()> {
    fchown(file, Some(node.uid), Some(node.gid))?;

    let special = SPECIAL_MODE_BITS.iter().filter(|(go, _)| node.mode & go != 0).map(|(_, unix)| unix).sum::<u32>();
    file.set_permissions(Permissions::from_mode((node.mode & 0o777) | special))?;

    let modified: SystemTime = node.mtime.parse::<jiff::Timestamp>().map_err(io::Error::other)?.into();
    file.set_times(FileTimes::new().set_accessed(modified).set_modified(modified))?;

    for Attribute { name, value } in &node.extended_attributes {
        let value = BASE64_STANDARD.decode(value.as_deref().unwrap_or_default()).map_err(io::Error::other)?;
        raftsman_sys::set_xattr(path, name, &value)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;
    use std::os::unix::fs::MetadataExt as _;

    #[tokio::test]
    async fn files_with_many_zero_chunks_are_chosen_if_their_path_is_in_the_volume() {
        let uses =
            [("/volume/a}{b", 7), ("/volume/few", 5), ("/volume/most", 9), ("/volume/../x", 9), ("/volumes/x", 9)];
        let matches = uses.iter().flat_map(|(path, count)| vec![json!({ "path": path, "parent_tree": "t" }); *count]);
        let output = format!("{}\n", json!(matches.collect::<Vec<_>>()));

        let chosen = largest(count_matches(output.as_bytes()).await.unwrap());

        assert_eq!(chosen.iter().map(|found| &found.path).collect::<Vec<_>>(), ["/volume/most", "/volume/a}{b"]);
        assert!(count_matches(&b"[]\n"[..]).await.unwrap().is_empty());
    }

    #[test]
    fn zeros_take_no_space() {
        let mut content = vec![0; (5 << 20) + 17];
        for position in [0, (1 << 20) - 1, 1 << 20, 3 << 20] {
            content[position] = 1;
        }

        let file = tempfile::NamedTempFile::new().unwrap();
        write_with_holes(&content[..], file.as_file()).unwrap();

        assert!(fs::read(file.path()).unwrap() == content);
        assert!(file.as_file().metadata().unwrap().blocks() * 512 < 1 << 20);
    }

    #[test]
    fn an_exclusion_has_no_wildcards() {
        assert_eq!(exclusion("/volume/*/a[1]?"), r"--exclude=/volume/\*/a\[1\]\?");
    }
}
