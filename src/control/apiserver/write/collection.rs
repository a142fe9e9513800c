//! `deletecollection`: deletes the objects of a list.

use super::{Api, Caller, DeleteOptions, Target};
use futures::stream::{self, StreamExt};
use raftsman_apimachinery::status::Status;
use raftsman_state::Object;
use std::sync::Arc;

const MAX_CONCURRENT_DELETES: usize = 16;

/// Deletes objects of the target's kind. Those that have disappeared meanwhile are skipped.
///
/// # Errors
///
/// As [`Api::delete`]; stops at the first error.
pub(crate) async fn delete_all(
    api: &Api,
    caller: &Caller,
    target: &Target,
    objects: &[Arc<Object>],
    options: &DeleteOptions,
) -> Result<(), Status> {
    let items: Vec<Target> = objects
        .iter()
        .map(|object| Target::new(target.kind.clone(), object.key.namespace(), object.key.name()))
        .collect();
    let deletions = items.into_iter().map(|item| async move { api.delete(caller, &item, options).await });

    let mut results = stream::iter(deletions).buffered(MAX_CONCURRENT_DELETES);
    while let Some(result) = results.next().await {
        if let Err(error) = result
            && error.code != 404
        {
            return Err(error);
        }
    }

    Ok(())
}
