//! `/logs/`: the files and directories below the host's log directory.
//!
//! A pod that mounts that directory can create symlinks and FIFOs in it, so what a path resolves to is checked on the
//! open descriptor, before anything is read.

use crate::http_server::{Body, TEXT, buffered, streamed, text};
use futures::TryStreamExt as _;
use http::header::{HeaderValue, LOCATION};
use http::{Response, StatusCode};
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::Frame;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, percent_encode};
use raftsman_util::panic_guard::try_catch_blocking;
use std::ffi::OsStr;
use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind};
use std::os::fd::AsRawFd as _;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Component, Path, PathBuf};
use tokio::io::AsyncReadExt as _;
use tokio_util::io::ReaderStream;

/// Encoded names are safe in URLs and in HTML.
const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_');
const CHUNK_SIZE: usize = 32 << 10;
/// The directories that the node creates in `logDir`.
const POD_LOG_DIRECTORIES: [&str; 2] = ["containers", "pods"];

enum Entry {
    /// With its length when it was opened. A log that keeps growing would otherwise never end.
    File(File, u64),
    /// A listing, as HTML.
    Directory(String),
}

/// `path` is percent-encoded, and empty or starts with a slash.
pub(super) async fn respond(root: PathBuf, path: &str) -> Response<Body> {
    let relative: Vec<u8> = percent_decode_str(path.trim_start_matches('/')).collect();
    let opened = try_catch_blocking(move || open(&root, Path::new(OsStr::from_bytes(&relative)))).await;

    match opened.unwrap_or_else(|_| Err(io::Error::other("internal error"))) {
        Ok(Entry::File(file, length)) => {
            let chunks = ReaderStream::with_capacity(tokio::fs::File::from_std(file).take(length), CHUNK_SIZE);
            streamed(StatusCode::OK, TEXT, StreamBody::new(chunks.map_ok(Frame::data)).boxed_unsync())
        }
        Ok(Entry::Directory(page)) if path.ends_with('/') => buffered(StatusCode::OK, "text/html; charset=utf-8", page),
        Ok(Entry::Directory(_)) => add_trailing_slash(path),
        Err(error) => {
            let status = match error.kind() {
                ErrorKind::NotFound | ErrorKind::NotADirectory => StatusCode::NOT_FOUND,
                ErrorKind::PermissionDenied => StatusCode::FORBIDDEN,
                ErrorKind::InvalidInput | ErrorKind::InvalidFilename => StatusCode::BAD_REQUEST,
                _ => StatusCode::INTERNAL_SERVER_ERROR,
            };
            text(status, &format!("/logs{path}: {error}"))
        }
    }
}

/// The location is relative, so that it also works through the node proxy.
fn add_trailing_slash(path: &str) -> Response<Body> {
    let name = path.rsplit_once('/').map_or("logs", |(_, name)| name);
    let mut response = text(StatusCode::MOVED_PERMANENTLY, "");
    if let Ok(location) = HeaderValue::from_bytes(format!("./{name}/").as_bytes()) {
        response.headers_mut().insert(LOCATION, location);
    }
    response
}

fn open(root: &Path, relative: &Path) -> io::Result<Entry> {
    let outside = || io::Error::new(ErrorKind::PermissionDenied, "the path leads out of the log directory");
    if !relative.components().all(|part| matches!(part, Component::Normal(_) | Component::CurDir)) {
        return Err(outside());
    }

    // Any other `logDir` may be the root of a data disk, with keys and volumes next to the pods' logs.
    let is_system_log_dir = root.ends_with("var/log");
    let root = root.canonicalize()?;
    let is_served = |path: &Path| match is_system_log_dir {
        true => path.starts_with(&root),
        false => path == root || POD_LOG_DIRECTORIES.iter().any(|name| path.starts_with(root.join(name))),
    };
    if !is_served(&root.join(relative)) {
        return Err(outside());
    }

    // `O_PATH` neither blocks on a FIFO nor opens a device. With musl, `custom_flags` may mask it as an access mode.
    let flags = libc::O_PATH | libc::O_NONBLOCK | libc::O_NOCTTY;
    let handle = OpenOptions::new().read(true).custom_flags(flags).open(root.join(relative))?;
    let pinned = PathBuf::from(format!("/proc/self/fd/{}", handle.as_raw_fd()));

    // The kernel names a file of another mount namespace by its path there, so the name must lead to the same file.
    let resolved = fs::read_link(&pinned)?;
    let metadata = handle.metadata()?;
    if !is_served(&resolved) || !is_same_file(&resolved, &metadata) {
        return Err(outside());
    }

    if metadata.is_dir() {
        listing(&pinned, &|name| is_served(&resolved.join(name))).map(Entry::Directory)
    } else if metadata.is_file() {
        Ok(Entry::File(File::open(&pinned)?, metadata.len()))
    } else {
        Err(io::Error::new(ErrorKind::PermissionDenied, "not a regular file or a directory"))
    }
}

fn is_same_file(path: &Path, opened: &fs::Metadata) -> bool {
    fs::symlink_metadata(path).is_ok_and(|named| (named.dev(), named.ino()) == (opened.dev(), opened.ino()))
}

fn listing(directory: &Path, is_listed: &dyn Fn(&OsStr) -> bool) -> io::Result<String> {
    let mut links = Vec::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        if !is_listed(&entry.file_name()) {
            continue;
        }

        let slash = if entry.file_type().is_ok_and(|kind| kind.is_dir()) { "/" } else { "" };
        let name = percent_encode(entry.file_name().as_bytes(), ENCODED).to_string();
        links.push(format!("<a href=\"{name}{slash}\">{name}{slash}</a>\n"));
    }

    links.sort();
    Ok(format!("<!doctype html>\n<pre>\n{}</pre>\n", links.concat()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::symlink;

    /// `var/log` with a few entries, next to the files `secret` and `log-other`.
    fn fixture() -> tempfile::TempDir {
        let dir = tempfile::tempdir().unwrap();
        let log = dir.path().join("var/log");
        fs::create_dir_all(log.join("pods")).unwrap();
        for (path, content) in [("secret", "no"), ("log-other", "no"), ("log/pods/0.log", "line\n"), ("log/<a b>", "x")]
        {
            fs::write(dir.path().join("var").join(path), content).unwrap();
        }

        symlink(log.join("pods/0.log"), log.join("inside")).unwrap();
        symlink(dir.path().join("var"), log.join("parent")).unwrap();
        symlink("../log-other", log.join("sibling")).unwrap();
        nix::unistd::mkfifo(&log.join("fifo"), nix::sys::stat::Mode::S_IRWXU).unwrap();
        dir
    }

    async fn get(dir: &tempfile::TempDir, path: &str) -> (u16, String) {
        get_below(dir.path().join("var/log"), path).await
    }

    async fn get_below(root: PathBuf, path: &str) -> (u16, String) {
        let (head, body) = respond(root, path).await.into_parts();
        (head.status.as_u16(), String::from_utf8(body.collect().await.unwrap().to_bytes().to_vec()).unwrap())
    }

    #[tokio::test]
    async fn serves_files_and_listings() {
        let dir = fixture();
        for (path, content) in [("/pods/0.log", "line\n"), ("/inside", "line\n"), ("/%3Ca%20b%3E", "x")] {
            assert_eq!(get(&dir, path).await, (200, content.to_owned()), "{path}");
        }
        let (code, page) = get(&dir, "/").await;
        assert!(code == 200 && page.contains(r#"<a href="pods/">"#) && !page.contains("<a b>"), "{page}");
        for (path, location) in [("", "./logs/"), ("/pods", "./pods/")] {
            assert_eq!(respond(dir.path().join("var/log"), path).await.headers()[LOCATION], location);
        }
    }

    #[tokio::test]
    async fn refuses_everything_outside_the_directory() {
        let dir = fixture();
        let absolute = format!("/%2F{}", dir.path().join("var/secret").display());
        for path in ["/../secret", "/%2e%2e%2fsecret", &absolute, "/parent/secret", "/parent/", "/sibling", "/fifo"] {
            assert_eq!(get(&dir, path).await.0, 403, "{path}");
        }
        assert_eq!((get(&dir, "/none").await.0, get(&dir, "/a%00").await.0), (404, 400));
    }

    #[tokio::test]
    async fn serves_only_pod_logs_of_another_directory() {
        let dir = fixture();
        let root = dir.path().join("data");
        fs::rename(dir.path().join("var/log"), &root).unwrap();
        fs::write(root.join("ca.key"), "no").unwrap();
        symlink("../ca.key", root.join("pods/link")).unwrap();

        for (path, code) in
            [("/pods/0.log", 200), ("/pods/", 200), ("/ca.key", 403), ("/none", 403), ("/pods/link", 403)]
        {
            assert_eq!(get_below(root.clone(), path).await.0, code, "{path}");
        }

        let (_, page) = get_below(root, "/").await;
        assert_eq!(page, "<!doctype html>\n<pre>\n<a href=\"pods/\">pods/</a>\n</pre>\n");
    }
}
