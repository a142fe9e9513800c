//! `raftsman encryption`: shows the state of encryption at rest and rotates the keys.

use crate::members::CommonFlags;
use clap::{Args, Subcommand};
use http::Method;
use raftsman_client::output::{columns, pluralize};
use serde::Deserialize;
use serde_json::{Value, json};
use std::process::ExitCode;

const PATH: &str = "/raftsman/v1/encryption";

/// Subcommands of `raftsman encryption`.
#[derive(Debug, Subcommand)]
pub enum EncryptionCommand {
    /// Show which resources each master encrypts on disk, with which key, and how much still uses an older key
    Status(EncryptionOptions),
    /// Generate a new key on each master, re-encrypt in the background, then drop the old key
    Rotate(EncryptionOptions),
}

/// Flags shared by both subcommands.
#[derive(Debug, Args)]
pub struct EncryptionOptions {
    #[command(flatten)]
    common: CommonFlags,
}

/// One master's encryption status.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct MasterEncryption {
    name: String,
    key: Option<String>,
    resources: Vec<String>,
    unknown_resources: Vec<String>,
    /// Why encryption is off, if it is.
    off: Option<String>,
    /// Data still to be re-encrypted with the current key.
    left: Option<Remaining>,
    error: Option<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Remaining {
    objects: u64,
    files: u64,
}

impl MasterEncryption {
    fn state(&self) -> String {
        match (&self.error, &self.off, &self.left) {
            (Some(error), ..) => format!("unknown: {error}"),
            (_, Some(reason), _) => format!("not encrypted: {reason}"),
            (.., Some(left)) => {
                let parts = [(left.objects, "object", "state"), (left.files, "file", "log")];
                let parts = parts.iter().filter(|(number, ..)| *number > 0);
                let parts: Vec<String> = parts
                    .map(|(number, noun, location)| format!("{} of the {location}", pluralize(*number, noun)))
                    .collect();

                let parts = if parts.is_empty() { "almost nothing".to_owned() } else { parts.join(" and ") };
                format!("re-encrypting: {parts} left")
            }
            _ if self.resources.iter().all(|resource| self.unknown_resources.contains(resource)) => {
                "not encrypted: `encryption.resources` names no existing resource".to_owned()
            }
            _ => "fully encrypted with this key".to_owned(),
        }
    }

    /// Warns about settings that are probably mistakes.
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

fn rows(response: &Value) -> Vec<MasterEncryption> {
    let all = response["masters"].as_array().into_iter().flatten();
    all.filter_map(|row| serde_json::from_value(row.clone()).ok()).collect()
}

fn table(rows: &[MasterEncryption]) -> String {
    let mut lines = vec![["MASTER", "KEY", "RESOURCES", "STATE"].map(str::to_owned)];
    for row in rows {
        let resources = if row.resources.is_empty() { "-".to_owned() } else { row.resources.join(",") };
        lines.push([row.name.clone(), row.key.clone().unwrap_or_else(|| "-".to_owned()), resources, row.state()]);
    }
    let mut text = columns(&lines);
    text.extend(rows.iter().map(MasterEncryption::warnings));
    text
}

/// Runs `raftsman encryption`.
///
/// # Errors
/// Fails if the server is unreachable or returns an error.
pub async fn run(command: EncryptionCommand) -> anyhow::Result<ExitCode> {
    let (options, rotate) = match command {
        EncryptionCommand::Status(options) => (options, false),
        EncryptionCommand::Rotate(options) => (options, true),
    };

    let cluster = options.common.choice.open().await?;
    let response = if rotate {
        cluster.write(Method::POST, PATH, "application/json", &json!({})).await?
    } else {
        cluster.read(PATH).await?
    };

    let rows = rows(&response);
    let failed = rotate && rows.iter().any(|row| row.error.is_some());
    if !options.common.print_if_json(&response)? {
        raftsman_client::out!("{}", table(&rows));
        if failed {
            eprintln!("Masters in state unknown may still have their old key: rotate again once they are healthy.");
        } else if rotate {
            raftsman_client::outln!("\n`raftsman encryption status` shows the progress.");
        }
    }

    Ok(if failed { ExitCode::FAILURE } else { ExitCode::SUCCESS })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_resource_is_not_reported_as_encrypted() {
        let row = json!({ "name": "m1", "key": "00ff", "resources": ["secret"], "unknownResources": ["secret"] });
        let output = table(&rows(&json!({ "masters": [row] })));
        assert!(!output.contains("fully encrypted"), "{output}");
        assert!(
            output.contains("m1: there is no resource secret;") && output.contains("m1: Secrets are not"),
            "{output}"
        );
    }

    #[test]
    fn shows_progress_of_each_master() {
        let response = json!({ "masters": [
            { "name": "m1", "id": 1, "key": "00ff", "file": "/x/disk.key", "resources": ["secrets", "configmaps"], "left": null },
            { "name": "m2", "id": 2, "key": "01ff", "resources": ["secrets"], "left": { "objects": 1, "files": 3 } },
            { "name": "m3", "id": 3, "key": "02ff", "resources": ["secrets"], "off": "it begins later" },
            { "name": "m4", "id": 4, "error": "no answer within 5 s" },
            { "name": "m5", "id": 5, "key": "03ff", "resources": ["secrets"], "left": { "objects": 0, "files": 0 } },
        ]});
        let output = table(&rows(&response));
        let expected = "MASTER   KEY    RESOURCES            STATE\nm1       00ff   secrets,configmaps   fully encrypted with this key\nm2       01ff   secrets              re-encrypting: 1 object of the state and 3 files of the log left\nm3       02ff   secrets              not encrypted: it begins later\nm4       -      -                    unknown: no answer within 5 s\nm5       03ff   secrets              re-encrypting: almost nothing left\n";
        assert_eq!(output, expected);
    }
}
