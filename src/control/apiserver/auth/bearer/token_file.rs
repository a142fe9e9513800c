//! A static token file, like upstream's `--token-auth-file`. Changes apply from the next request on.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apiserver/pkg/authentication/token/tokenfile/tokenfile.go`.

use super::{TokenAuthenticator, TokenError};
use crate::auth::UserInfo;
use parking_lot::Mutex;
use raftsman_apimachinery::yaml;
use raftsman_state::View;
use sha2::{Digest as _, Sha256};
use std::collections::HashMap;
use std::fs::Metadata;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Users by their tokens' hashes.
type Users = HashMap<[u8; 32], UserInfo>;
/// Identifies a version of the file: inode, size and ctime. The ctime also changes when permissions are fixed.
type Stamp = [i64; 4];

pub(super) struct TokenFile {
    path: PathBuf,
    cache: Mutex<(Option<Stamp>, Arc<Users>)>,
}

fn stamp(file: &Metadata) -> Stamp {
    [file.ino().cast_signed(), file.size().cast_signed(), file.ctime(), file.ctime_nsec()]
}

/// Splits a CSV line. Whitespace around a field is dropped, also around its quotes.
fn split_fields(line: &str) -> Result<Vec<String>, &'static str> {
    let mut fields = Vec::new();
    let mut field = String::new();
    let mut quoted = false;
    let mut chars = line.chars().peekable();

    while let Some(next) = chars.next() {
        match next {
            '"' if quoted && chars.next_if_eq(&'"').is_some() => field.push('"'),
            '"' if quoted || field.trim().is_empty() => quoted = !quoted,
            ',' if !quoted => fields.push(std::mem::take(&mut field).trim().to_owned()),
            other => field.push(other),
        }
    }

    fields.push(field.trim().to_owned());
    if quoted { Err("a quote is not closed") } else { Ok(fields) }
}

/// Reads a line of token, user, uid and, in quotes, groups.
fn parse_line(line: &str) -> Result<(String, UserInfo), &'static str> {
    let fields = split_fields(line)?;
    let [token, name, uid, rest @ ..] = fields.as_slice() else {
        return Err("expected token, user name and uid, separated by commas");
    };
    if token.is_empty() || name.is_empty() {
        return Err("the token or the user name is empty");
    }
    let groups = rest.first().into_iter().flat_map(|groups| groups.split(',')).map(str::trim);
    let groups = groups.filter(|group| !group.is_empty()).map(str::to_owned);
    Ok((token.clone(), UserInfo { uid: uid.clone(), ..UserInfo::new(name, groups) }))
}

/// Reads the file. A malformed line affects only its own token: it neither locks others out nor keeps removed ones valid.
fn parse(path: &Path, text: &str) -> Users {
    let file = path.display();
    let mut users = Users::new();
    let lines = text.lines().map(str::trim).zip(1_usize..);
    for (text, line) in lines.filter(|(text, _)| !text.is_empty() && !text.starts_with('#')) {
        match parse_line(text) {
            Ok((token, user)) => {
                if users.insert(Sha256::digest(token).into(), user).is_some() {
                    tracing::warn!(%file, line, "duplicate token in the token file; the last one counts");
                }
            }
            Err(error) => tracing::error!(%file, line, error, "ignoring a malformed line of the token file"),
        }
    }

    users
}

impl TokenFile {
    /// Loads the file and logs any errors in it.
    pub(super) fn new(path: PathBuf) -> Self {
        // No file has this stamp.
        let file = Self { path, cache: Mutex::new((Some([-1; 4]), Arc::default())) };
        file.users();
        file
    }

    /// The users in the file as it is now; none if it cannot be read.
    fn users(&self) -> Arc<Users> {
        let stat = std::fs::metadata(&self.path).map(|file| stamp(&file));
        let mut cache = self.cache.lock();
        let current_stamp = stat.as_ref().ok().copied();
        if cache.0 == current_stamp {
            return cache.1.clone();
        }

        let bytes = stat.and_then(|_| std::fs::read(&self.path));
        let text = bytes.and_then(|bytes| yaml::decode_text(&bytes).map_err(std::io::Error::other));
        let users = match text {
            Ok(text) => parse(&self.path, &text),
            Err(error) => {
                let error = error.to_string();
                tracing::error!(file = %self.path.display(), error, "cannot read the token file; rejecting its tokens");
                Users::new()
            }
        };

        cache.1 = Arc::new(users);
        cache.0 = current_stamp;
        cache.1.clone()
    }
}

impl TokenAuthenticator for TokenFile {
    fn authenticate_token(&self, token: &str, _: &View, _: i64) -> Option<Result<UserInfo, TokenError>> {
        let hash: [u8; 32] = Sha256::digest(token).into();
        self.users().get(&hash).cloned().map(Ok)
    }
}
