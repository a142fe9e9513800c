//! `delete --interactive`: lists the objects and asks for confirmation.

use crate::delete::{Candidate, fetch_uid};
use raftsman_client::connect::{ClientError, Cluster};
use raftsman_client::output::ErrorReporter;
use std::io::BufRead;

/// Looks up each candidate's UID and drops missing ones, so that an object that takes the name after the prompt is not
/// deleted.
pub(super) async fn pin_uids(
    cluster: &Cluster,
    candidates: Vec<Candidate>,
    ignore_not_found: bool,
    errors: &mut ErrorReporter,
) -> Result<Vec<Candidate>, ClientError> {
    let mut pinned = Vec::new();
    for mut candidate in candidates {
        if candidate.uid.is_none() {
            match fetch_uid(cluster, &candidate.resource.object_path(&candidate.namespace, &candidate.name)).await {
                Ok(uid) => candidate.uid = uid,
                Err(error) if ignore_not_found && error.code() == Some(404) => continue,
                Err(error @ ClientError::Connect(_)) => return Err(error),
                Err(error) => {
                    errors.report(&error.into());
                    continue;
                }
            }
        }

        pinned.push(candidate);
    }

    Ok(pinned)
}

/// Asks for confirmation. Only `y` or `Y` confirms.
pub(super) fn prompt(candidates: &[Candidate], mut input: impl BufRead) -> bool {
    raftsman_client::outln!("You are about to delete the following {} resource(s):", candidates.len());
    for candidate in candidates {
        raftsman_client::outln!("{}", candidate.resource.qualified(&candidate.name));
    }
    raftsman_client::out!("Do you want to continue? (y/N): ");
    let mut line = String::new();
    input.read_line(&mut line).is_ok() && line.trim().eq_ignore_ascii_case("y")
}
