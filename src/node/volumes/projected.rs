//! `projected`: several sources in one directory.
//!
//! Mirrors Kubernetes' `pkg/volume/projected/projected.go`.

use crate::content::{ContentBudget, project};
use crate::empty_dir::ensure_tmpfs;
use crate::{
    Content, InvalidVolume, MissingObject, Volume, VolumeContext, VolumeError, atomic_writer, certificate, config_map,
    downward, secret, token, trust_bundle,
};
use k8s_openapi::api::core::v1::{ProjectedVolumeSource, VolumeProjection};
use raftsman_node_objects::cache::ObjectCache;
use std::path::PathBuf;

pub(crate) struct ProjectedVolume(pub ProjectedVolumeSource);

impl ProjectedVolume {
    fn source_content(
        &self,
        source: &VolumeProjection,
        context: &VolumeContext,
        cache: &ObjectCache,
        budget: &mut ContentBudget,
    ) -> Result<Content, VolumeError> {
        let default = self.0.default_mode;
        if let Some(source) = &source.config_map {
            let optional = source.optional.unwrap_or(false);
            return match cache.config_map(context.namespace(), &source.name) {
                Some(map) => {
                    project("configmap", &config_map::bytes(map), source.items.as_ref(), default, optional, budget)
                }
                None if optional => Ok(Content::new()),
                None => Err(MissingObject::ConfigMap { name: source.name.clone() }.into()),
            };
        }

        if let Some(source) = &source.secret {
            let optional = source.optional.unwrap_or(false);
            return match cache.secret(context.namespace(), &source.name) {
                Some(stored) => {
                    project("secret", &secret::bytes(stored), source.items.as_ref(), default, optional, budget)
                }
                None if optional => Ok(Content::new()),
                None => Err(MissingObject::Secret { name: source.name.clone() }.into()),
            };
        }

        if let Some(source) = &source.downward_api {
            return downward::files(context, source.items.as_deref().unwrap_or_default(), default, budget);
        }
        if let Some(source) = &source.service_account_token {
            return budget.charge_all(token::file(source, default, context)?);
        }
        if let Some(source) = &source.cluster_trust_bundle {
            return budget.charge_all(trust_bundle::file(source, default, cache)?);
        }
        if let Some(source) = &source.pod_certificate {
            return budget.charge_all(certificate::files(source, default, context)?);
        }

        let json = serde_json::to_value(source).unwrap_or_default();
        let kind = json.as_object().and_then(|all| all.keys().next()).cloned().unwrap_or_default();
        Err(InvalidVolume::Projection { kind }.into())
    }
}

impl Volume for ProjectedVolume {
    fn content(
        &self,
        context: &VolumeContext,
        cache: &ObjectCache,
        budget: &mut ContentBudget,
    ) -> Result<Content, VolumeError> {
        let mut files = Content::new();
        for source in self.0.sources.iter().flatten() {
            files.extend(self.source_content(source, context, cache, budget)?);
        }
        Ok(files)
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
