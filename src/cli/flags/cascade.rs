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

/// Builds DeleteOptions. As in kubectl, a grace period of 0 is sent as 1 without `force`, so that the node confirms.
/// `uid` adds a precondition, so a retry cannot delete a new object with the same name.
pub fn delete_options(cascade: Cascade, grace: Option<i64>, force: bool, dry_run: bool, uid: Option<&str>) -> Value {
    let policy = match cascade {
        Cascade::Background => "Background",
        Cascade::Foreground => "Foreground",
        Cascade::Orphan => "Orphan",
    };

    let mut body = json!({"apiVersion": "v1", "kind": "DeleteOptions", "propagationPolicy": policy});
    if let Some(seconds) = grace {
        body["gracePeriodSeconds"] = json!(if force { seconds } else { seconds.max(1) });
    }
    if let Some(uid) = uid {
        body["preconditions"] = json!({ "uid": uid });
    }
    if dry_run {
        body["dryRun"] = json!(["All"]);
    }

    body
}
