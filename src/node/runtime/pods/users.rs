//! Resolves a container's user and groups from `runAsUser`, the image's `User`, and its passwd and group files.

use crate::images::merged;
use crate::interface::{RuntimeError, Security};
use std::fs::File;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

/// Largest `/etc/passwd` or `/etc/group`, in bytes.
const MAX_ACCOUNT_FILE: u64 = 10 << 20;
/// Largest user or group id, as in Kubernetes and runc. To setresuid(2), `u32::MAX` means "stay root".
const MAX_ID: u32 = i32::MAX as u32;

/// A resolved user.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct User {
    pub uid: u32,
    /// Primary group.
    pub gid: u32,
    /// Supplementary groups, the primary one first.
    pub groups: Vec<u32>,
    pub home: String,
}

/// An image's account files.
#[derive(Debug, Clone, Default)]
pub(crate) struct Accounts {
    /// `/etc/passwd`.
    pub passwd: String,
    /// `/etc/group`.
    pub group: String,
}

impl Accounts {
    /// Reads the files from unpacked layers, topmost first. A missing file reads as empty.
    pub(crate) fn read(layers: &[PathBuf]) -> io::Result<Self> {
        Ok(Self { passwd: read(layers, "/etc/passwd")?, group: read(layers, "/etc/group")? })
    }
}

fn read(layers: &[PathBuf], path: &str) -> io::Result<String> {
    let resolved = merged::resolve(layers, Path::new(path))?.file;
    let Some((file, metadata)) = resolved.filter(|(_, metadata)| metadata.is_file()) else { return Ok(String::new()) };
    if metadata.len() > MAX_ACCOUNT_FILE {
        return Err(io::Error::other(format!("the image's {path} is larger than {MAX_ACCOUNT_FILE} bytes")));
    }

    let mut bytes = Vec::new();
    File::open(file)?.read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

fn entries(text: &str) -> impl Iterator<Item = Vec<&str>> {
    text.lines().map(|line| line.splitn(8, ':').collect())
}

/// Resolves the user. A user missing from the image is a `Transient` error, so the container waits, as with containerd.
pub(crate) fn resolve(security: &Security, image_user: &str, accounts: &Accounts) -> Result<User, RuntimeError> {
    let (name, group) = match image_user.split_once(':') {
        Some((name, group)) => (name, Some(group)),
        None => (image_user, None),
    };

    check_non_root(security, name)?;

    let requested = match security.run_as_user {
        Some(uid) => uid.to_string(),
        None if name.is_empty() => "0".to_owned(),
        None => name.to_owned(),
    };
    let by_name = entries(&accounts.passwd).find(|fields| fields.first() == Some(&requested.as_str()));
    let uid = match (&by_name, requested.parse::<u32>()) {
        (Some(fields), Err(_)) => fields.get(2).and_then(|uid| uid.parse().ok()),
        (_, Ok(uid)) => Some(uid),
        (None, Err(_)) => None,
    };
    let uid = uid.ok_or_else(|| {
        RuntimeError::Transient(format!("user \"{requested}\" is not in the image's /etc/passwd; set runAsUser"))
    })?;

    let text = uid.to_string();
    let account = by_name.or_else(|| entries(&accounts.passwd).find(|fields| fields.get(2) == Some(&text.as_str())));
    let account = account.unwrap_or_default();

    let group = if security.run_as_user.is_some() { None } else { group };
    let gid = match (security.run_as_group, group) {
        (Some(gid), _) => gid,
        (None, Some(group)) => group_id(group, accounts)?,
        (None, None) => account.get(3).and_then(|gid| gid.parse().ok()).unwrap_or(0),
    };

    let mut groups = security.supplemental_groups.clone();
    if let Some(login) = account.first().filter(|login| !login.is_empty() && !security.strict_groups) {
        let member = entries(&accounts.group)
            .filter(|fields| fields.get(3).is_some_and(|members| members.split(',').any(|name| name == *login)));
        groups.extend(member.filter_map(|fields| fields.get(2)?.parse::<u32>().ok()));
    }
    groups.sort_unstable();
    groups.dedup();

    // As a supplementary group it survives a set-group-id program, so permissions that deny the group still hold.
    groups.retain(|group| *group != gid);
    groups.insert(0, gid);

    if let Some(id) = groups.iter().chain([&uid]).find(|id| **id > MAX_ID) {
        return Err(RuntimeError::Transient(format!(
            "the image's user or group id {id} is larger than {MAX_ID}; set runAsUser and runAsGroup"
        )));
    }

    let home = account.get(5).filter(|home| !home.is_empty()).copied();
    Ok(User { uid, gid, groups, home: home.unwrap_or(if uid == 0 { "/root" } else { "/" }).to_owned() })
}

/// Enforces `runAsNonRoot`, as the kubelet's `verifyRunAsNonRoot` does. It does not read the image's files, so it accepts only
/// a numeric user.
fn check_non_root(security: &Security, image_user: &str) -> Result<(), RuntimeError> {
    if !security.run_as_non_root {
        return Ok(());
    }

    let image_uid = if image_user.is_empty() { Ok(0) } else { image_user.parse::<i64>() };
    let reason = match (security.run_as_user, image_uid) {
        (Some(0), _) => "container's runAsUser breaks non-root policy".to_owned(),
        (Some(_), _) => return Ok(()),
        (None, Ok(0)) => "container has runAsNonRoot and image will run as root".to_owned(),
        (None, Ok(uid)) if (1..=i64::from(MAX_ID)).contains(&uid) => return Ok(()),
        (None, Ok(uid)) => format!("container has runAsNonRoot and image has an invalid user id ({uid})"),
        (None, Err(_)) => format!(
            "container has runAsNonRoot and image has non-numeric user ({image_user}), cannot verify user is non-root"
        ),
    };

    Err(RuntimeError::RunsAsRoot(format!("{reason}; set runAsUser to an ID other than 0")))
}

fn group_id(group: &str, accounts: &Accounts) -> Result<u32, RuntimeError> {
    if let Ok(gid) = group.parse() {
        return Ok(gid);
    }
    let by_name = entries(&accounts.group).find(|fields| fields.first() == Some(&group));
    by_name.and_then(|fields| fields.get(2)?.parse().ok()).ok_or_else(|| {
        RuntimeError::Transient(format!("group \"{group}\" is not in the image's /etc/group; set runAsGroup"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn accounts() -> Accounts {
        Accounts {
            passwd: "root:x:0:0:root:/root:/bin/sh\nmysql:x:101:102::/var/lib/mysql:/bin/false\n".to_owned(),
            group: "root:x:0:\nssl:x:50:mysql,other\nmysql:x:102:\n".to_owned(),
        }
    }

    #[test]
    fn names_numbers_and_groups() {
        for (image, expected) in [
            ("", (0, 0, vec![0], "/root")),
            ("mysql", (101, 102, vec![102, 50], "/var/lib/mysql")),
            ("101", (101, 102, vec![102, 50], "/var/lib/mysql")),
            ("mysql:ssl", (101, 50, vec![50], "/var/lib/mysql")),
            ("7:8", (7, 8, vec![8], "/")),
        ] {
            let user = resolve(&Security::default(), image, &accounts()).unwrap();
            let expected = User { uid: expected.0, gid: expected.1, groups: expected.2, home: expected.3.to_owned() };
            assert_eq!(user, expected, "{image}");
        }
    }

    #[test]
    fn security_context_wins() {
        let security = Security {
            run_as_user: Some(101),
            run_as_group: Some(9),
            supplemental_groups: vec![77],
            ..Security::default()
        };
        let user = resolve(&security, "root:root", &accounts()).unwrap();
        assert_eq!((user.uid, user.gid, user.groups), (101, 9, vec![9, 50, 77]));
        let strict = resolve(&Security { strict_groups: true, ..security }, "root:root", &accounts()).unwrap();
        assert_eq!((strict.uid, strict.gid, strict.groups), (101, 9, vec![9, 77]));
    }

    #[test]
    fn rejects_unknown_user_and_root_with_run_as_non_root() {
        let unknown = resolve(&Security::default(), "nobody-here", &accounts()).unwrap_err();
        assert!(unknown.to_string().contains("nobody-here") && unknown.to_string().contains("runAsUser"));
        let root = Security { run_as_non_root: true, ..Security::default() };
        assert!(matches!(resolve(&root, "", &accounts()), Err(RuntimeError::RunsAsRoot(_))));
        assert!(resolve(&root, "101", &accounts()).is_ok());
    }

    #[test]
    fn run_as_non_root_needs_a_numeric_user() {
        for (run_as_user, image_user, expected) in [
            (None, "mysql", Some("image has non-numeric user (mysql), cannot verify user is non-root")),
            (None, "mysql:102", Some("non-numeric user (mysql)")),
            (None, "root", Some("non-numeric user (root)")),
            (None, "0:102", Some("image will run as root")),
            (None, "4294967295", Some("invalid user id (4294967295)")),
            (Some(0), "101", Some("runAsUser breaks non-root policy")),
            (None, "101:mysql", None),
            (Some(101), "mysql", None),
        ] {
            let security = Security { run_as_non_root: true, run_as_user, ..Security::default() };

            match (resolve(&security, image_user, &accounts()), expected) {
                (Ok(user), None) => assert_eq!(user.uid, 101),
                (Err(RuntimeError::RunsAsRoot(reason)), Some(expected)) => {
                    assert!(reason.contains(expected), "{reason}")
                }
                (result, _) => panic!("{run_as_user:?}, {image_user}: {result:?}"),
            }
        }
    }

    #[test]
    fn rejects_u32_max_id() {
        let security = Security::default();
        let accounts = Accounts { passwd: "app:x:4294967295:1::/:/bin/sh\n".to_owned(), group: String::new() };
        for user in ["4294967295", "app", "1:4294967295"] {
            assert!(resolve(&security, user, &accounts).unwrap_err().to_string().contains("4294967295"), "{user}");
        }
    }

    #[test]
    fn account_files_may_be_links_or_latin1_but_not_huge() {
        let layer = tempfile::tempdir().unwrap();
        let layers = [layer.path().to_owned()];
        std::fs::create_dir(layer.path().join("etc")).unwrap();
        std::fs::write(layer.path().join("accounts"), b"app:x:7:8:Ren\xe9:/app:/bin/sh\n").unwrap();
        std::os::unix::fs::symlink("/accounts", layer.path().join("etc/passwd")).unwrap();
        assert_eq!(resolve(&Security::default(), "app", &Accounts::read(&layers).unwrap()).unwrap().uid, 7);
        File::create(layer.path().join("etc/group")).unwrap().set_len(MAX_ACCOUNT_FILE + 1).unwrap();
        assert!(Accounts::read(&layers).unwrap_err().to_string().contains("/etc/group is larger"));
    }
}
