//! `fileKeyRef`: variables that an earlier container wrote to a file in an emptyDir, as `NAME='value'`.
//!
//! Mirrors Kubernetes' `pkg/kubelet/util/env/env_util.go`.

use super::error::{EnvFileError, EnvSyntaxError, SpecError};
use k8s_openapi::api::core::v1::{Container, FileKeySelector};
use std::collections::BTreeMap;

/// The existing files that a container's `fileKeyRef`s refer to.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct EnvFiles {
    /// File contents, keyed by volume and path.
    pub texts: BTreeMap<(String, String), String>,
}

impl EnvFiles {
    /// Returns the container's `fileKeyRef` selectors.
    pub fn selectors(container: &Container) -> impl Iterator<Item = &FileKeySelector> {
        container.env.iter().flatten().filter_map(|variable| variable.value_from.as_ref()?.file_key_ref.as_ref())
    }

    /// Returns `None` if the key is optional and missing. As in the kubelet, an empty value counts as missing.
    pub(super) fn value(&self, selector: &FileKeySelector) -> Result<Option<String>, SpecError> {
        let FileKeySelector { volume_name, path, key, optional } = selector;
        let failed = |source| SpecError::EnvFile { volume: volume_name.clone(), path: path.clone(), source };

        let text = self.texts.get(&(volume_name.clone(), path.clone()));
        let assigned = text.map(|text| find(text, key)).transpose();
        let assigned = assigned.map_err(|error| failed(EnvFileError::Syntax(error)))?.flatten();

        match assigned.filter(|value| !value.is_empty()) {
            None if *optional == Some(true) => Ok(None),
            None if text.is_none() => Err(failed(EnvFileError::NotFound)),
            None => Err(failed(EnvFileError::MissingKey { key: key.clone() })),
            value => Ok(value),
        }
    }
}

/// Finds the first value of `key`.
fn find(text: &str, key: &str) -> Result<Option<String>, EnvSyntaxError> {
    let mut lines = text.strip_prefix('\u{feff}').unwrap_or(text).lines().zip(1_usize..);
    while let Some((line, number)) = lines.next() {
        let invalid = |reason| EnvSyntaxError { line: number, reason };
        let line = line.trim_start();
        if line.is_empty() || line.starts_with('#') {
            continue;
        }

        let (name, rest) = line.split_once('=').ok_or_else(|| invalid("missing ="))?;
        if name.is_empty() || name.ends_with([' ', '\t']) {
            return Err(invalid("expected a name directly before ="));
        }

        let mut value = Vec::new();
        // As in a shell, a space after `=` makes the value empty.
        if !rest.starts_with([' ', '\t']) {
            let mut rest = rest.strip_prefix('\'').ok_or_else(|| invalid("the value is not in single quotes"))?;
            let (last, after) = loop {
                if let Some(end) = rest.split_once('\'') {
                    break end;
                }
                value.push(rest);
                (rest, _) = lines.next().ok_or_else(|| invalid("the quote is not closed"))?;
            };
            value.push(last);
            if after.trim_start().chars().next().is_some_and(|next| next != '#') {
                return Err(invalid("unexpected text after the closing quote"));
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
    use rand::{RngExt as _, SeedableRng as _};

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
    fn errors_give_line_number_without_content() {
        for (line, reason) in [
            ("hush", "missing ="),
            ("A ='hush'", "expected a name directly before ="),
            ("A=\"hush\"", "the value is not in single quotes"),
            ("A='hush\n", "the quote is not closed"),
            ("A='x'hush", "unexpected text after the closing quote"),
        ] {
            let error = find(&format!("B='1'\n{line}"), "A").unwrap_err();
            assert_eq!(error.to_string(), format!("line 2: {reason}; write NAME='value'"));
        }
    }

    #[test]
    fn quoted_values_round_trip() {
        let mut random = StdRng::seed_from_u64(1);
        let letters = ['A', '=', '#', ' ', '\t', '\n', '"', '\\', 'é'];
        for _ in 0..1000 {
            let [before, value]: [String; 2] = std::array::from_fn(|_| {
                (0..random.random_range(0..12)).map(|_| letters[random.random_range(0..letters.len())]).collect()
            });
            assert_eq!(find(&format!("B='{before}'\nA='{value}'\n"), "A"), Ok(Some(value)));
        }
    }
}
