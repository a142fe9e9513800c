//! A master does not start with a `backup.dir` that has neither a passphrase nor consent to do without.

use super::Rule;
use crate::check::upgrade::report::{Entry, Problem};
use crate::check::upgrade::snapshot::Snapshot;
use serde_json::Value;

pub(super) const RULE: Rule = Rule { reads: &[], judge };

const REMEDY: &str = "Set `backup.passphraseFile`. To keep backups unencrypted, add `backup.allowUnencrypted: true` together with \
                      the new binary, because 0.2.0 rejects it, and pass --ignore-findings.";

fn judge(snapshot: &Snapshot) -> Vec<Entry> {
    let mut entries = Vec::new();

    for (master, config) in &snapshot.master_configs {
        let problem = match config {
            Ok(config) if is_unprotected(&config["backup"]) => {
                Problem::finding("writes unencrypted backups to `backup.dir`, and would not start", REMEDY)
            }
            Ok(_) => continue,
            Err(error) => {
                let text = format!(
                    "would not start with `backup.dir` and no passphrase; failed to read its settings: {error}"
                );
                Problem::unknown(text, REMEDY)
            }
        };

        entries.push(problem.about(format!("master {master}")));
    }

    entries
}

fn is_unprotected(backup: &Value) -> bool {
    backup["enabled"] != false && !backup["dir"].is_null() && backup["passphraseFile"].is_null()
}
