//! `create --edit`: opens each object in the user's editor before creating it.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/kubectl/pkg/cmd/util/editor/editoptions.go`.

use crate::manifest::{self, Document};
use anyhow::{Context, bail};
use raftsman_apimachinery::yaml;
use serde_json::Value;
use std::io::{IsTerminal as _, Write as _};
use std::path::Path;
use std::process::Command;
use tempfile::NamedTempFile;

const HEADER: &str = "# Edit the object below and save it to create it. Lines beginning with # are ignored, and an empty file\n# creates nothing. If the file is invalid, it is reopened with the error.\n#\n";

/// The user's editor and the format in which it receives objects.
pub(super) struct Editor {
    /// Shell command; the file's path is appended.
    pub(super) command: String,
    pub(super) json: bool,
    /// Use Windows line endings.
    pub(super) crlf: bool,
}

pub(super) struct EditResult {
    /// The objects to create. Empty if the edit was cancelled.
    pub(super) documents: Vec<Document>,
    /// The edited file, to keep if creation fails.
    pub(super) file: Option<NamedTempFile>,
}

impl Editor {
    /// Uses `KUBE_EDITOR`, then `EDITOR`, then vi.
    pub(super) fn from_env(json: bool, crlf: bool) -> Self {
        let mut candidates = ["KUBE_EDITOR", "EDITOR"].into_iter().filter_map(|name| std::env::var(name).ok());
        let command = candidates.find(|command| !command.trim().is_empty()).unwrap_or_else(|| "vi".to_owned());
        Self { command, json, crlf }
    }

    /// Opens the object in the editor, repeatedly until the saved file parses.
    ///
    /// # Errors
    /// Fails if the editor fails, or an invalid file is saved again unchanged.
    pub(super) fn edit(&self, document: &Document) -> anyhow::Result<EditResult> {
        let mut text = self.serialize(&document.value)?;
        let mut last_error: Option<String> = None;
        loop {
            let file = self.open(&text, last_error.as_deref())?;
            let saved =
                std::fs::read_to_string(file.path()).context("failed to read the edited file")?.replace("\r\n", "\n");

            let parsed: Result<Vec<Document>, _> = manifest::parse("the edited file", &saved).into_iter().collect();
            match parsed {
                Ok(documents) => {
                    let cancelled = match &documents[..] {
                        [] => "saved file was empty",
                        [same] if same.value == document.value => "no changes made",
                        _ => return Ok(EditResult { documents, file: Some(file) }),
                    };
                    eprintln!("Edit cancelled, {cancelled}.");
                    return Ok(EditResult { documents: Vec::new(), file: None });
                }
                Err(error) => {
                    let rest: String = saved.split_inclusive('\n').skip_while(|line| line.starts_with('#')).collect();
                    if last_error.is_some() && rest == text {
                        bail!("Edit cancelled, no valid changes were saved: {error}\n{}", keep_file(file));
                    }

                    eprintln!("error: {}", raftsman_client::output::escape(&error.to_string()));
                    text = rest;
                    last_error = Some(error.to_string());
                }
            }
        }
    }

    fn serialize(&self, value: &Value) -> anyhow::Result<String> {
        Ok(if self.json { format!("{}\n", serde_json::to_string_pretty(value)?) } else { yaml::write(value) })
    }

    /// Writes `text` to a temporary file, runs the editor on it, and returns the file.
    fn open(&self, text: &str, last_error: Option<&str>) -> anyhow::Result<NamedTempFile> {
        let suffix = if self.json { ".json" } else { ".yaml" };
        let file = tempfile::Builder::new().prefix("raftsman-edit-").suffix(suffix).tempfile();
        let mut file = file.context("failed to create a temporary file for the editor")?;
        // JSON has no comments.
        let header =
            if self.json { String::new() } else { HEADER.to_owned() + &last_error.map(comment).unwrap_or_default() };
        let content = header + text;
        let content = if self.crlf { content.replace('\n', "\r\n") } else { content };
        file.write_all(content.as_bytes()).with_context(|| file.path().display().to_string())?;
        self.launch(file.path())?;
        Ok(file)
    }

    fn launch(&self, path: &Path) -> anyhow::Result<()> {
        let mut shell = Command::new("sh");
        shell.arg("-c").arg(format!("{} \"$1\"", self.command)).arg("sh").arg(path);
        // Standard input may have been used for the manifest.
        if !std::io::stdin().is_terminal()
            && let Ok(terminal) = std::fs::File::open("/dev/tty")
        {
            shell.stdin(terminal);
        }

        let status = shell.status().context("failed to run sh to start the editor")?;
        if !status.success() {
            bail!("the editor {:?} failed ({status}): set KUBE_EDITOR or EDITOR to use another one", self.command);
        }

        Ok(())
    }
}

/// Persists the temporary file and returns a message with its path.
pub(super) fn keep_file(file: NamedTempFile) -> String {
    match file.keep() {
        Ok((_, path)) => format!("A copy of your changes has been stored to {}", path.display()),
        Err(error) => format!("Your changes could not be kept: {error}"),
    }
}

fn comment(text: &str) -> String {
    text.lines().map(|line| format!("# {line}\n")).collect::<String>() + "#\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Edits a config map with `command` as the editor.
    fn run_editor(command: &str, json: bool, crlf: bool) -> anyhow::Result<Vec<Value>> {
        let text = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: a}\ndata: {k: one}\n";
        let document = manifest::parse("x", text).remove(0).unwrap();
        let editor = Editor { command: command.to_owned(), json, crlf };
        Ok(editor.edit(&document)?.documents.into_iter().map(|document| document.value).collect())
    }

    #[test]
    fn returns_saved_objects() {
        for (json, crlf) in [(false, false), (true, false), (false, true)] {
            let changed = run_editor("sed -i s/one/two/", json, crlf).unwrap();
            assert_eq!((changed.len(), &changed[0]["data"]["k"]), (1, &"two".into()), "{json} {crlf}");
        }
        let twice = "f() { sed s/one/two/ \"$1\" >\"$1.x\"; echo --- | cat - \"$1.x\" >>\"$1\"; rm \"$1.x\"; }; f";
        let twice = run_editor(twice, false, false);
        assert_eq!(twice.unwrap().len(), 2);
        let has_returns = "grep -q \"$(printf '\\r')\"";
        assert!(run_editor(has_returns, false, true).is_ok() && run_editor(has_returns, false, false).is_err());
    }

    #[test]
    fn unchanged_or_empty_file_cancels() {
        for command in ["true", "sed -i s/^#.*/#/", "sed -i '/^[^#]/d'"] {
            assert!(run_editor(command, false, false).unwrap().is_empty(), "{command}");
        }
    }

    #[test]
    fn reopens_invalid_file_with_error() {
        // The first run breaks the object; the second sees the error comment and fixes it.
        let fixer = "f() { if grep -q '^# .*metadata.name' \"$1\"; then sed -i 's/nome/name/; s/one/two/' \"$1\"; \
                     else sed -i s/name/nome/ \"$1\"; fi; }; f";
        assert_eq!(run_editor(fixer, false, false).unwrap()[0]["data"]["k"], "two");
        let error = run_editor("sed -i s/name/nome/", false, false).unwrap_err().to_string();
        assert!(error.contains("no valid changes") && error.contains("metadata.name"), "{error}");
        let kept = error.rsplit(' ').next().unwrap();
        assert!(std::fs::read_to_string(kept).unwrap().contains("nome: a"));
        std::fs::remove_file(kept).unwrap();
        assert!(run_editor("exit 3;", false, false).unwrap_err().to_string().contains("EDITOR"));
    }
}
