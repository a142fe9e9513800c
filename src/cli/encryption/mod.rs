//! `raftsman encryption`: what masters encrypt on their disks, and new keys for that.

use crate::members::Common;
use crate::output::columns;
use clap::{Args, Subcommand};
use http::Method;
use serde::Deserialize;
use serde_json::{Value, json};
use std::process::ExitCode;

/// Where it is read and changed.
const PATH: &str = "/raftsman/v1/encryption";

/// What to do about it.
#[derive(Debug, Subcommand)]
pub enum EncryptionCommand {
    /// Show what each master encrypts on its disk, with which key, and how much is still under an earlier one
    Status(EncryptionOptions),
    /// Give each master a new key; everything is written again with it in the background, then the old one goes
    Rotate(EncryptionOptions),
}

/// Flags of both.
#[derive(Debug, Args)]
pub struct EncryptionOptions {
    #[command(flatten)]
    common: Common,
}

/// What a master says.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Row {
    name: String,
    key: Option<String>,
    resources: Vec<String>,
    unknown_resources: Vec<String>,
    off: Option<String>,
    left: Option<Left>,
    error: Option<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Left {
    objects: u64,
    files: u64,
}

impl Row {
    fn state(&self) -> String {
        match (&self.error, &self.off, &self.left) {
            (Some(error), ..) => format!("unknown: {error}"),
            (_, Some(why), _) => format!("not encrypted: {why}"),
            (.., Some(left)) => {
                let parts = [(left.objects, "object", "state"), (left.files, "file", "log")];
                let parts = parts.iter().filter(|(number, ..)| *number > 0);
                let parts: Vec<String> =
                    parts.map(|(number, what, of)| format!("{} of the {of}", count(*number, what))).collect();
                let parts = if parts.is_empty() { "little".to_owned() } else { parts.join(" and ") };
                format!("being written again: {parts} to go")
            }
            _ if self.resources.iter().all(|resource| self.unknown_resources.contains(resource)) => {
                "not encrypted: `encryption.resources` names no existing resource".to_owned()
            }
            _ => "all is under this key".to_owned(),
        }
    }

    /// What its configuration is unlikely to mean.
    fn warnings(&self) -> String {
        let mut text = String::new();
        let name = &self.name;
        for resource in &self.unknown_resources {
            text.push_str(&format!(
                "{name}: there is no resource {resource}; `encryption.resources` takes plural names, such as secrets or \
                 widgets.example.com\n"
            ));
        }
        if self.error.is_none() && !self.resources.iter().any(|resource| resource == "secrets") {
            text.push_str(&format!("{name}: Secrets are not encrypted; add secrets to `encryption.resources`\n"));
        }
        text
    }
}

fn count(number: u64, what: &str) -> String {
    format!("{number} {what}{}", if number == 1 { "" } else { "s" })
}

fn rows(answer: &Value) -> Vec<Row> {
    let all = answer["masters"].as_array().into_iter().flatten();
    all.filter_map(|row| serde_json::from_value(row.clone()).ok()).collect()
}

fn table(rows: &[Row]) -> String {
    let mut lines = vec![["MASTER", "KEY", "RESOURCES", "STATE"].map(str::to_owned)];
    for row in rows {
        let resources = if row.resources.is_empty() { "-".to_owned() } else { row.resources.join(",") };
        lines.push([row.name.clone(), row.key.clone().unwrap_or_else(|| "-".to_owned()), resources, row.state()]);
    }
    let mut text = columns(&lines);
    text.extend(rows.iter().map(Row::warnings));
    text
}

/// Runs it.
///
/// # Errors
/// The server's refusal, or that it cannot be reached.
pub async fn run(command: EncryptionCommand) -> anyhow::Result<ExitCode> {
    let (options, rotate) = match command {
        EncryptionCommand::Status(options) => (options, false),
        EncryptionCommand::Rotate(options) => (options, true),
    };
    let cluster = options.common.choice.open().await?;
    let answer = if rotate {
        cluster.write(Method::POST, PATH, "application/json", &json!({})).await?
    } else {
        cluster.read(PATH).await?
    };
    let rows = rows(&answer);
    let failed = rotate && rows.iter().any(|row| row.error.is_some());
    if !options.common.json(&answer)? {
        crate::out!("{}", table(&rows));
        if failed {
            eprintln!("Those that are unknown may have their old key: do it again when they are well.");
        } else if rotate {
            crate::outln!("\n`raftsman encryption status` shows how far they are.");
        }
    }
    Ok(if failed { ExitCode::FAILURE } else { ExitCode::SUCCESS })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn a_resource_that_does_not_exist_is_not_called_encrypted() {
        let row = json!({ "name": "m1", "key": "00ff", "resources": ["secret"], "unknownResources": ["secret"] });
        let shown = table(&rows(&json!({ "masters": [row] })));
        assert!(!shown.contains("all is under"), "{shown}");
        assert!(shown.contains("m1: there is no resource secret;") && shown.contains("m1: Secrets are not"), "{shown}");
    }

    #[test]
    fn each_master_says_how_far_it_is() {
        let answer = json!({ "masters": [
            { "name": "m1", "id": 1, "key": "00ff", "file": "/x/disk.key", "resources": ["secrets", "configmaps"], "left": null },
            { "name": "m2", "id": 2, "key": "01ff", "resources": ["secrets"], "left": { "objects": 1, "files": 3 } },
            { "name": "m3", "id": 3, "key": "02ff", "resources": ["secrets"], "off": "it begins later" },
            { "name": "m4", "id": 4, "error": "no answer within 5 s" },
            { "name": "m5", "id": 5, "key": "03ff", "resources": ["secrets"], "left": { "objects": 0, "files": 0 } },
        ]});
        let shown = table(&rows(&answer));
        let expected = "\
MASTER   KEY    RESOURCES            STATE
m1       00ff   secrets,configmaps   all is under this key
m2       01ff   secrets              being written again: 1 object of the state and 3 files of the log to go
m3       02ff   secrets              not encrypted: it begins later
m4       -      -                    unknown: no answer within 5 s
m5       03ff   secrets              being written again: little to go
";
        assert_eq!(shown, expected);
    }
}
