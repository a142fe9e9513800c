//! `--cascade` and DeleteOptions.

use clap::ValueEnum;
use serde_json::{Value, json};

/// How to handle an object's dependents (`propagationPolicy` of DeleteOptions).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub enum Cascade {
    /// Delete the dependents after the object
    #[default]
    #[value(alias = "true")]
    Background,
    /// Delete the dependents first
    Foreground,
    /// Keep the dependents
    #[value(alias = "false")]
    Orphan,
}

/// How an object is deleted.
#[derive(Debug, Clone, Copy)]
pub struct Deletion<'a> {
    pub cascade: Cascade,
    /// In seconds. As in kubectl, 0 is sent as 1 without `force`, so that the node confirms.
    pub grace: Option<i64>,
    pub force: bool,
    pub dry_run: bool,
    /// Adds a precondition, so a retry cannot delete a new object with the same name.
    pub uid: Option<&'a str>,
}

impl Deletion<'_> {
    /// The request's DeleteOptions.
    pub fn body(self) -> Value {
        let policy = match self.cascade {
            Cascade::Background => "Background",
            Cascade::Foreground => "Foreground",
            Cascade::Orphan => "Orphan",
        };

        let mut body = json!({"apiVersion": "v1", "kind": "DeleteOptions", "propagationPolicy": policy});
        if let Some(seconds) = self.grace {
            body["gracePeriodSeconds"] = json!(if self.force { seconds } else { seconds.max(1) });
        }
        if let Some(uid) = self.uid {
            body["preconditions"] = json!({ "uid": uid });
        }
        if self.dry_run {
            body["dryRun"] = json!(["All"]);
        }

        body
    }
}
