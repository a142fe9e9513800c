//! `configMap` volumes: a ConfigMap's keys as files, updated when it changes.
//!
//! Mirrors Kubernetes' `pkg/volume/configmap/configmap.go`.

use crate::content::{ContentBudget, project};
use crate::{Content, MissingObject, Volume, VolumeContext, VolumeError, atomic_writer};
use k8s_openapi::api::core::v1::{ConfigMap, ConfigMapVolumeSource};
use raftsman_node_objects::cache::ObjectCache;
use std::collections::BTreeMap;
use std::path::PathBuf;

pub(crate) struct ConfigMapVolume(pub ConfigMapVolumeSource);

pub(crate) fn bytes(map: &ConfigMap) -> BTreeMap<String, Vec<u8>> {
    let text = map.data.iter().flatten().map(|(key, value)| (key.clone(), value.clone().into_bytes()));
    let binary = map.binary_data.iter().flatten().map(|(key, value)| (key.clone(), value.0.clone()));
    text.chain(binary).collect()
}

impl Volume for ConfigMapVolume {
    fn content(
        &self,
        context: &VolumeContext,
        cache: &ObjectCache,
        budget: &mut ContentBudget,
    ) -> Result<Content, VolumeError> {
        let optional = self.0.optional.unwrap_or(false);
        match cache.config_map(context.namespace(), &self.0.name) {
            Some(map) => {
                project("configmap", &bytes(map), self.0.items.as_ref(), self.0.default_mode, optional, budget)
            }
            None if optional => Ok(Content::new()),
            None => Err(MissingObject::ConfigMap { name: self.0.name.clone() }.into()),
        }
    }

    fn set_up(&self, context: &VolumeContext, content: &Content) -> Result<PathBuf, VolumeError> {
        atomic_writer::write(&context.dir, content, context.fs_group)?;
        Ok(context.dir.clone())
    }

    fn is_live(&self) -> bool {
        true
    }
}
