//! Extra environment variables for a host's process, applied by `up` and by `host start`, `restart`, `replace` and
//! `add`.
//!
//! They are read at every start from the optional file `HOST.env` next to the host's directory
//! (`/var/lib/raftsman/NAME/m1.env`), so a replaced host keeps them. Lines are `KEY=VALUE`, with the value taken
//! verbatim to the end of the line. Empty lines and lines starting with `#` are ignored.

use anyhow::{Context, bail};
use std::path::{Path, PathBuf};

/// The environment file of the host with this directory.
pub fn environment_file(dir: &Path) -> PathBuf {
    let mut path = dir.as_os_str().to_owned();
    path.push(".env");
    PathBuf::from(path)
}

/// Reads the variables; a missing file has none.
pub(super) fn read(file: &Path) -> anyhow::Result<Vec<(String, String)>> {
    match std::fs::read_to_string(file) {
        Ok(text) => parse(&text).with_context(|| file.display().to_string()),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(Vec::new()),
        Err(error) => Err(error).with_context(|| file.display().to_string()),
    }
}

fn parse(text: &str) -> anyhow::Result<Vec<(String, String)>> {
    let mut variables = Vec::new();
    for (index, line) in text.lines().enumerate().filter(|(_, line)| !line.trim().is_empty() && !line.starts_with('#'))
    {
        match line.split_once('=') {
            Some((key, value)) if is_valid_name(key) && !value.contains('\0') => {
                variables.push((key.to_owned(), value.to_owned()))
            }
            _ => bail!("line {}: {line:?} is not KEY=VALUE", index + 1),
        }
    }
    Ok(variables)
}

/// Whether `key` is a valid shell variable name.
fn is_valid_name(key: &str) -> bool {
    let is_name_char = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'_';
    !key.is_empty() && key.bytes().all(is_name_char) && !key.starts_with(|first: char| first.is_ascii_digit())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_key_value_lines() {
        assert_eq!(environment_file(Path::new("/x/m1")), Path::new("/x/m1.env"));
        let variables = parse("# why\nA=1\n\nB_2= x=y \nC=\n").unwrap();
        let pair = |key: &str, value: &str| (key.to_owned(), value.to_owned());
        assert_eq!(variables, [pair("A", "1"), pair("B_2", " x=y "), pair("C", "")]);
        for invalid in ["A", "=1", "A B=1", "1A=1"] {
            let error = parse(&format!("X=1\n{invalid}")).unwrap_err().to_string();
            assert!(error.starts_with("line 2: "), "{error}");
        }
        assert!(read(Path::new("/nonexistent/m1.env")).unwrap().is_empty());
    }
}
