//! `--edit`: an object goes through the user's editor before it is made.

use crate::manifest::{self, Document};
use crate::yaml;
use anyhow::{Context, bail};
use serde_json::Value;
use std::io::{IsTerminal as _, Write as _};
use std::path::Path;
use std::process::Command;
use tempfile::NamedTempFile;

const HEAD: &str = "\
# Change the object below and save it, and it will be made. Lines that begin with # do not count; where there is no
# other line, nothing is made. If it cannot be read, this file comes back and says why.
#
";

/// The user's editor, and the form in which it gets objects.
pub(super) struct Editor {
    /// A shell's line, behind which the file's path goes.
    pub(super) command: String,
    pub(super) json: bool,
    /// Lines end as on Windows.
    pub(super) crlf: bool,
}

/// What the user wants to be made.
pub(super) struct Saved {
    /// None: nothing.
    pub(super) documents: Vec<Document>,
    /// With their text, for when they cannot be made.
    pub(super) file: Option<NamedTempFile>,
}

impl Editor {
    /// The one that `KUBE_EDITOR` or `EDITOR` names, else vi.
    pub(super) fn of_the_user(json: bool, crlf: bool) -> Self {
        let mut named = ["KUBE_EDITOR", "EDITOR"].into_iter().filter_map(|name| std::env::var(name).ok());
        let command = named.find(|command| !command.trim().is_empty()).unwrap_or_else(|| "vi".to_owned());
        Self { command, json, crlf }
    }

    /// Opens the editor with the object, again and again until what is saved can be read.
    ///
    /// # Errors
    /// The editor fails, or what cannot be read comes back unchanged.
    pub(super) fn edit(&self, document: &Document) -> anyhow::Result<Saved> {
        let mut text = self.written(&document.value)?;
        let mut wrong: Option<String> = None;
        loop {
            let file = self.open(&text, wrong.as_deref())?;
            let saved = std::fs::read_to_string(file.path()).context("what the editor saved")?.replace("\r\n", "\n");
            let found: Result<Vec<Document>, _> = manifest::parse("the edited file", &saved).into_iter().collect();
            match found {
                Ok(documents) => {
                    let cancelled = match &documents[..] {
                        [] => "saved file was empty",
                        [same] if same.value == document.value => "no changes made",
                        _ => return Ok(Saved { documents, file: Some(file) }),
                    };
                    eprintln!("Edit cancelled, {cancelled}.");
                    return Ok(Saved { documents: Vec::new(), file: None });
                }
                Err(error) => {
                    let rest: String = saved.split_inclusive('\n').skip_while(|line| line.starts_with('#')).collect();
                    if wrong.is_some() && rest == text {
                        bail!("Edit cancelled, no valid changes were saved: {error}\n{}", keep(file));
                    }
                    eprintln!("error: {}", crate::output::escape(&error.to_string()));
                    (text, wrong) = (rest, Some(error.to_string()));
                }
            }
        }
    }

    fn written(&self, value: &Value) -> anyhow::Result<String> {
        Ok(if self.json { format!("{}\n", serde_json::to_string_pretty(value)?) } else { yaml::write(value) })
    }

    /// The file as the user has left it.
    fn open(&self, text: &str, wrong: Option<&str>) -> anyhow::Result<NamedTempFile> {
        let suffix = if self.json { ".json" } else { ".yaml" };
        let file = tempfile::Builder::new().prefix("raftsman-edit-").suffix(suffix).tempfile();
        let mut file = file.context("a file for the editor")?;
        // JSON has no comments.
        let head = if self.json { String::new() } else { HEAD.to_owned() + &wrong.map(comment).unwrap_or_default() };
        let whole = head + text;
        let whole = if self.crlf { whole.replace('\n', "\r\n") } else { whole };
        file.write_all(whole.as_bytes()).with_context(|| file.path().display().to_string())?;
        self.launch(file.path())?;
        Ok(file)
    }

    fn launch(&self, path: &Path) -> anyhow::Result<()> {
        let mut shell = Command::new("sh");
        shell.arg("-c").arg(format!("{} \"$1\"", self.command)).arg("sh").arg(path);
        // Our own input may have been the manifest.
        if !std::io::stdin().is_terminal()
            && let Ok(terminal) = std::fs::File::open("/dev/tty")
        {
            shell.stdin(terminal);
        }
        let status = shell.status().context("sh, to start the editor")?;
        if !status.success() {
            bail!("the editor {:?} failed ({status}): KUBE_EDITOR or EDITOR can name another one", self.command);
        }
        Ok(())
    }
}

/// Leaves the file where it is; where that is.
pub(super) fn keep(file: NamedTempFile) -> String {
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
    #![allow(clippy::unwrap_used)]
    use super::*;

    /// What comes of an editor that runs this on the file.
    fn edited(command: &str, json: bool, crlf: bool) -> anyhow::Result<Vec<Value>> {
        let text = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: a}\ndata: {k: one}\n";
        let document = manifest::parse("x", text).remove(0).unwrap();
        let editor = Editor { command: command.to_owned(), json, crlf };
        Ok(editor.edit(&document)?.documents.into_iter().map(|document| document.value).collect())
    }

    #[test]
    fn what_is_saved_is_made() {
        for (json, crlf) in [(false, false), (true, false), (false, true)] {
            let changed = edited("sed -i s/one/two/", json, crlf).unwrap();
            assert_eq!((changed.len(), &changed[0]["data"]["k"]), (1, &"two".into()), "{json} {crlf}");
        }
        let twice = "f() { sed s/one/two/ \"$1\" >\"$1.x\"; echo --- | cat - \"$1.x\" >>\"$1\"; rm \"$1.x\"; }; f";
        let twice = edited(twice, false, false);
        assert_eq!(twice.unwrap().len(), 2);
        let has_returns = "grep -q \"$(printf '\\r')\"";
        assert!(edited(has_returns, false, true).is_ok() && edited(has_returns, false, false).is_err());
    }

    #[test]
    fn who_changes_nothing_or_empties_the_file_makes_nothing() {
        for command in ["true", "sed -i s/^#.*/#/", "sed -i '/^[^#]/d'"] {
            assert!(edited(command, false, false).unwrap().is_empty(), "{command}");
        }
    }

    #[test]
    fn what_cannot_be_read_comes_back_with_the_reason() {
        // The first time it breaks the object, and the second time it mends it, having read why.
        let mends = "f() { if grep -q '^# .*metadata.name' \"$1\"; then sed -i 's/nome/name/; s/one/two/' \"$1\"; \
                     else sed -i s/name/nome/ \"$1\"; fi; }; f";
        assert_eq!(edited(mends, false, false).unwrap()[0]["data"]["k"], "two");
        let error = edited("sed -i s/name/nome/", false, false).unwrap_err().to_string();
        assert!(error.contains("no valid changes") && error.contains("metadata.name"), "{error}");
        let kept = error.rsplit(' ').next().unwrap();
        assert!(std::fs::read_to_string(kept).unwrap().contains("nome: a"));
        std::fs::remove_file(kept).unwrap();
        assert!(edited("exit 3;", false, false).unwrap_err().to_string().contains("EDITOR"));
    }
}
