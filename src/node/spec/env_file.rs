//! `fileKeyRef`: variables that an earlier container has left in a file of an emptyDir, as `NAME='value'`.

use super::SpecError;
use k8s_openapi::api::core::v1::{Container, FileKeySelector};
use std::collections::BTreeMap;

/// The files that a container's variables name, as far as they exist.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct EnvFiles {
    /// Their texts, by volume and path.
    pub texts: BTreeMap<(String, String), String>,
}

impl EnvFiles {
    /// What this container asks for.
    pub fn named(container: &Container) -> impl Iterator<Item = &FileKeySelector> {
        container.env.iter().flatten().filter_map(|variable| variable.value_from.as_ref()?.file_key_ref.as_ref())
    }

    /// `None`: optional and absent. The kubelet takes an empty value for absent.
    pub(super) fn value(&self, selector: &FileKeySelector) -> Result<Option<String>, SpecError> {
        let FileKeySelector { volume_name, path, key, optional } = selector;
        let failed = |why: String| SpecError(format!("file {path:?} of volume {volume_name:?}: {why}"));
        let text = self.texts.get(&(volume_name.clone(), path.clone()));
        let found = text.map(|text| find(text, key)).transpose().map_err(failed)?.flatten();
        match found.filter(|value| !value.is_empty()) {
            None if *optional == Some(true) => Ok(None),
            None if text.is_none() => Err(failed("not found".to_owned())),
            None => Err(failed(format!("environment variable key {key:?} not found"))),
            value => Ok(value),
        }
    }
}

/// The first value of this name. An error names the line and never shows it: it may hold a password.
fn find(text: &str, key: &str) -> Result<Option<String>, String> {
    let mut lines = text.strip_prefix('\u{feff}').unwrap_or(text).lines().zip(1_usize..);
    while let Some((line, number)) = lines.next() {
        let wrong = |why: &str| format!("line {number}: {why}; write NAME='value'");
        let line = line.trim_start();
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let (name, rest) = line.split_once('=').ok_or_else(|| wrong("it has no ="))?;
        if name.is_empty() || name.ends_with([' ', '\t']) {
            return Err(wrong("no name stands right before ="));
        }
        let mut value = Vec::new();
        // As in a shell, a space after `=` makes the value empty.
        if !rest.starts_with([' ', '\t']) {
            let mut rest = rest.strip_prefix('\'').ok_or_else(|| wrong("the value is not in single quotes"))?;
            let (last, after) = loop {
                if let Some(end) = rest.split_once('\'') {
                    break end;
                }
                value.push(rest);
                (rest, _) = lines.next().ok_or_else(|| wrong("the quote is not closed"))?;
            };
            value.push(last);
            if after.trim_start().chars().next().is_some_and(|next| next != '#') {
                return Err(wrong("something follows the closing quote"));
            }
        }
        if name == key {
            return Ok(Some(value.join("\n")));
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::rngs::StdRng;
    use rand::{Rng as _, SeedableRng as _};

    #[test]
    fn values_are_read_as_a_shell_reads_single_quotes() {
        for (text, value) in [
            ("A='1'", Some("1")),
            ("\u{feff}# note\r\n\r\n  A='1' # why\r\n", Some("1")),
            ("B='x\nA=\n'\nA='$B \\n # \"=\"'\nA='later'", Some("$B \\n # \"=\"")),
            ("A='one\n\n  two'", Some("one\n\n  two")),
            ("A= '1'", Some("")),
            ("AA='1'", None),
        ] {
            assert_eq!(find(text, "A"), Ok(value.map(str::to_owned)), "{text:?}");
        }
    }

    #[test]
    fn a_wrong_line_is_named_and_not_shown() {
        for (line, why) in [
            ("hush", "it has no ="),
            ("A ='hush'", "no name stands right before ="),
            ("A=\"hush\"", "the value is not in single quotes"),
            ("A='hush\n", "the quote is not closed"),
            ("A='x'hush", "something follows the closing quote"),
        ] {
            assert_eq!(find(&format!("B='1'\n{line}"), "A"), Err(format!("line 2: {why}; write NAME='value'")));
        }
    }

    #[test]
    fn what_is_written_in_quotes_is_read_back() {
        let (mut random, letters) = (StdRng::seed_from_u64(1), ['A', '=', '#', ' ', '\t', '\n', '"', '\\', 'é']);
        for _ in 0..1000 {
            let [before, value]: [String; 2] = std::array::from_fn(|_| {
                (0..random.random_range(0..12)).map(|_| letters[random.random_range(0..letters.len())]).collect()
            });
            assert_eq!(find(&format!("B='{before}'\nA='{value}'\n"), "A"), Ok(Some(value)));
        }
    }
}
