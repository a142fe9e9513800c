//! `downwardAPI` volumes: the pod's own fields as files. Labels and annotations are kept up to date.
//!
//! Mirrors Kubernetes' `pkg/volume/downwardapi/downwardapi.go`.

use crate::content::{ContentBudget, clean_path, mode};
use crate::{Content, File, InvalidVolume, Volume, VolumeContext, VolumeError, atomic_writer};
use k8s_openapi::api::core::v1::{DownwardAPIVolumeFile, DownwardAPIVolumeSource};
use raftsman_node_objects::cache::ObjectCache;
use raftsman_node_objects::pod::{field, resource_field};
use std::path::PathBuf;

pub(crate) struct DownwardVolume(pub DownwardAPIVolumeSource);

pub(crate) fn files(
    context: &VolumeContext,
    items: &[DownwardAPIVolumeFile],
    default: Option<i32>,
    budget: &mut ContentBudget,
) -> Result<Content, VolumeError> {
    let mut files = Content::new();
    for item in items {
        let text = match (&item.field_ref, &item.resource_field_ref) {
            (Some(selector), _) => field(&context.pod, &selector.field_path, &context.downward),
            (None, Some(selector)) => resource_field(&context.pod, None, selector, &context.downward),
            (None, None) => {
                return Err(InvalidVolume::EmptyDownwardItem { path: item.path.clone() }.into());
            }
        };
        let text = text.map_err(InvalidVolume::Downward)?;
        budget.charge(&item.path, text.len())?;

        let file = File { data: text.into_bytes(), mode: mode(item.mode, default), user: None };
        files.insert(clean_path(&item.path)?, file);
    }
    Ok(files)
}

impl Volume for DownwardVolume {
    fn content(
        &self,
        context: &VolumeContext,
        _cache: &ObjectCache,
        budget: &mut ContentBudget,
    ) -> Result<Content, VolumeError> {
        files(context, self.0.items.as_deref().unwrap_or_default(), self.0.default_mode, budget)
    }

    fn set_up(&self, context: &VolumeContext, content: &Content) -> Result<PathBuf, VolumeError> {
        atomic_writer::write(&context.dir, content, context.fs_group)?;
        Ok(context.dir.clone())
    }

    fn is_live(&self) -> bool {
        true
    }
}
