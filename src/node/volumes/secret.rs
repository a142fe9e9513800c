//! `secret` volumes: a Secret's keys as files on a tmpfs, updated when it changes.
//!
//! Mirrors Kubernetes' `pkg/volume/secret/secret.go`.

use crate::content::{ContentBudget, project};
use crate::empty_dir::ensure_tmpfs;
use crate::{Content, MissingObject, Volume, VolumeContext, VolumeError, atomic_writer};
use k8s_openapi::api::core::v1::{Secret, SecretVolumeSource};
use raftsman_node_objects::cache::ObjectCache;
use std::collections::BTreeMap;
use std::path::PathBuf;

pub(crate) struct SecretVolume(pub SecretVolumeSource);

pub(crate) fn bytes(secret: &Secret) -> BTreeMap<String, Vec<u8>> {
    secret.data.iter().flatten().map(|(key, value)| (key.clone(), value.0.clone())).collect()
}

impl Volume for SecretVolume {
    fn content(
        &self,
        context: &VolumeContext,
        cache: &ObjectCache,
        budget: &mut ContentBudget,
    ) -> Result<Content, VolumeError> {
        let optional = self.0.optional.unwrap_or(false);
        let name = self.0.secret_name.as_deref().unwrap_or_default();

        match cache.secret(context.namespace(), name) {
            Some(secret) => {
                project("secret", &bytes(secret), self.0.items.as_ref(), self.0.default_mode, optional, budget)
            }
            None if optional => Ok(Content::new()),
            None => Err(MissingObject::Secret { name: name.to_owned() }.into()),
        }
    }

    fn set_up(&self, context: &VolumeContext, content: &Content) -> Result<PathBuf, VolumeError> {
        ensure_tmpfs(&context.dir, None)?;
        atomic_writer::write(&context.dir, content, context.fs_group)?;
        Ok(context.dir.clone())
    }

    fn is_live(&self) -> bool {
        true
    }
}
