//! `deletecollection`: deletes all objects that match the selectors.

use super::{Api, Caller, DeleteOptions, Target};
use crate::read::Filter;
use futures::stream::{self, StreamExt};
use raftsman_apimachinery::status::Status;
use raftsman_state::Object;
use std::sync::Arc;

const MAX_CONCURRENT_DELETES: usize = 16;

/// Label and field selectors in their query form; empty selects everything.
#[derive(Debug, Clone, Default)]
pub struct Selection {
    /// `labelSelector`.
    pub labels: String,
    /// `fieldSelector`.
    pub fields: String,
}

impl Api {
    /// Deletes the matching objects in the target's namespace (all namespaces if it is empty) and returns them. Objects
    /// that disappear meanwhile are skipped.
    ///
    /// # Errors
    ///
    /// As [`Api::delete`]; stops at the first error.
    pub async fn delete_collection(
        &self,
        caller: &Caller,
        target: &Target,
        selection: &Selection,
        options: &DeleteOptions,
    ) -> Result<Vec<Arc<Object>>, Status> {
        let filter = Filter::parse(&*target.kind, &selection.labels, &selection.fields)?;
        let view = self.store.read().await.map_err(|e| super::store_error(&e))?;
        let namespace = (!target.namespace.is_empty()).then_some(target.namespace.as_str());
        let found: Vec<Arc<Object>> =
            view.list(&target.resource(), namespace).filter(|object| filter.matches(object)).cloned().collect();
        let found =
            if filter.needs_conversion() { self.convert_and_filter(target, &filter, found).await? } else { found };
        let deletions = stream::iter(found.into_iter().map(|object| async move {
            let item = Target::new(target.kind.clone(), object.key.namespace(), object.key.name());
            match self.delete(caller, &item, options).await {
                Ok(deleted) => Ok(Some(deleted.object)),
                Err(error) if error.code == 404 => Ok(None),
                Err(other) => Err(other),
            }
        }));
        let mut deletions = deletions.buffered(MAX_CONCURRENT_DELETES);
        let mut deleted = Vec::new();
        while let Some(result) = deletions.next().await {
            deleted.extend(result?);
        }
        Ok(deleted)
    }
}
