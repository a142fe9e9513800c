//! Sets `BUILD_VERSION` for the binary, in the form that `raftsman_util::version` describes.
//!
//! Only the binary's own crate depends on the commit, so that a new commit recompiles no library.

use std::path::Path;
use std::process::Command;

/// The paths whose contents end up in the binary.
const SOURCES: [&str; 6] = ["Cargo.toml", "Cargo.lock", "src", "proto", "cluster-configs", "scripts"];

/// `git archive` replaces the placeholder with the commit; see .gitattributes.
const ARCHIVED_COMMIT: &str = "$Format:%H$";

const COMMIT_DIGITS: usize = 8;

fn main() {
    rerun_on_changes();

    let mut metadata = Vec::from_iter(commit());
    if has_uncommitted_changes() {
        metadata.push("dirty".to_owned());
    }
    if std::env::var("PROFILE").as_deref() != Ok("release") {
        metadata.push("trial".to_owned());
    }

    let release = env!("CARGO_PKG_VERSION");
    let separator = if metadata.is_empty() { "" } else { "+" };
    println!("cargo:rustc-env=BUILD_VERSION={release}{separator}{}", metadata.join("."));
}

fn rerun_on_changes() {
    // Tracked files only, because the directories also hold what tools download.
    let tracked = git(&[&["ls-files", "--"], &SOURCES[..]].concat()).unwrap_or_default();
    let references = git(&["rev-parse", "--git-path", "HEAD", "--git-path", "refs/heads"]).unwrap_or_default();

    // Cargo takes a missing path for a change, in every build.
    let paths = tracked.lines().chain(references.lines()).chain(["Cargo.toml"]);
    for path in paths.filter(|path| Path::new(path).exists()) {
        println!("cargo:rerun-if-changed={path}");
    }
}

fn commit() -> Option<String> {
    let commit = git(&["rev-parse", "HEAD"]).unwrap_or_else(|| ARCHIVED_COMMIT.to_owned());
    let prefix = commit.get(..COMMIT_DIGITS)?;

    prefix.bytes().all(|digit| digit.is_ascii_hexdigit()).then(|| prefix.to_owned())
}

fn has_uncommitted_changes() -> bool {
    let status = git(&[&["status", "--porcelain", "--untracked-files=no", "--"], &SOURCES[..]].concat());
    status.is_some_and(|changes| !changes.is_empty())
}

/// Runs git on this package's own repository, never on one in a parent directory.
fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(["--git-dir=.git", "--no-optional-locks"]).args(arguments).output().ok()?;

    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
}
