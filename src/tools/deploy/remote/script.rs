//! POSIX shell scripts in which every value is quoted.

use std::path::Path;

/// Precedes a script's output, which a login shell's start-up files may have written to as well.
const OUTPUT_MARKER: &str = "raftsman-output-begins\n";

/// `printf` is built into the shell, so a file's content appears in no command line.
const PRELUDE: &str = r#"set -eu
umask 077
export LC_ALL=C PATH="$PATH:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
put() {
  new=${1%/*}/.${1##*/}.new
  mkdir -p "${1%/*}"
  printf %s "$3" >"$new"
  chmod "$2" "$new"
  sync "$new"
  mv -f "$new" "$1"
  sync "${1%/*}"
}
"#;

/// Makes `text` one shell word.
pub fn quote(text: &str) -> String {
    format!("'{}'", text.replace('\'', r"'\''"))
}

/// Code can only be literal; values enter through variables and files.
#[derive(Clone, Default)]
pub struct Script(String);

impl Script {
    pub fn code(&mut self, code: &'static str) -> &mut Self {
        self.line(code)
    }

    pub fn set(&mut self, variable: &'static str, value: &str) -> &mut Self {
        self.line(&format!("{variable}={}", quote(value)))
    }

    pub fn set_path(&mut self, variable: &'static str, path: &Path) -> &mut Self {
        self.set(variable, &path.to_string_lossy())
    }

    /// Replaces a file atomically and durably.
    pub fn put(&mut self, path: &Path, mode: u32, content: &str) -> &mut Self {
        self.line(&format!("put {} {mode:o} {}", quote(&path.to_string_lossy()), quote(content)))
    }

    fn line(&mut self, line: &str) -> &mut Self {
        self.0.push_str(line);
        self.0.push('\n');
        self
    }

    /// The input for `sh -s`. The shell reads a whole block before it runs any of it, so a script that is cut off by a
    /// lost connection does nothing.
    pub fn text(&self) -> String {
        format!("{PRELUDE}{{\necho {OUTPUT_MARKER}{}}} </dev/null\n", self.0)
    }

    /// The part of `stdout` that the script wrote.
    pub fn own_output(stdout: &str) -> Option<&str> {
        stdout.split_once(OUTPUT_MARKER).map(|(_, output)| output)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::process::Command;

    fn run(text: &str) -> String {
        String::from_utf8(Command::new("sh").args(["-c", text]).output().unwrap().stdout).unwrap()
    }

    #[test]
    fn values_stay_text() {
        let dir = tempfile::tempdir().unwrap();
        let text = "it's $(echo a) `echo b` \\n %s \"\n}\n";
        let path = dir.path().join("a 'b'/$c");
        let script = Script::default().set("value", text).put(&path, 0o600, text).code(r#"printf %s "$value""#).text();
        assert_eq!(Script::own_output(&run(&script)), Some(text));
        assert_eq!(std::fs::read_to_string(path).unwrap(), text);
    }

    #[test]
    fn truncated_script_does_nothing() {
        let script = Script::default().code("echo one").code("echo two").text();
        assert_eq!(run(script.split_once("echo two").unwrap().0), "");
    }
}
