//! The Secrets, ConfigMaps and PersistentVolumeClaims that a pod references.
//!
//! Mirrors Kubernetes' `pkg/api/v1/pod/util.go`.

use k8s_openapi::api::core::v1::PodSpec;
use std::collections::BTreeSet;

/// The objects referenced by a pod's environment, volumes and image pull secrets, as (resource, name).
pub fn of_pod(spec: &PodSpec) -> BTreeSet<(&'static str, String)> {
    let mut references = References::default();
    references.visit_containers(spec);
    references.visit_volumes(spec);
    references.0
}

#[derive(Default)]
struct References(BTreeSet<(&'static str, String)>);

impl References {
    fn add_secret(&mut self, name: Option<&str>) {
        self.0.extend(name.map(|name| ("secrets", name.to_owned())));
    }

    fn add_config_map(&mut self, name: Option<&str>) {
        self.0.extend(name.map(|name| ("configmaps", name.to_owned())));
    }

    fn visit_containers(&mut self, spec: &PodSpec) {
        let containers = spec.init_containers.iter().flatten().chain(&spec.containers);
        for container in containers {
            for from in container.env_from.iter().flatten() {
                self.add_config_map(from.config_map_ref.as_ref().map(|r| r.name.as_str()));
                self.add_secret(from.secret_ref.as_ref().map(|r| r.name.as_str()));
            }
            for from in container.env.iter().flatten().filter_map(|env| env.value_from.as_ref()) {
                self.add_config_map(from.config_map_key_ref.as_ref().map(|r| r.name.as_str()));
                self.add_secret(from.secret_key_ref.as_ref().map(|r| r.name.as_str()));
            }
        }
    }

    fn visit_volumes(&mut self, spec: &PodSpec) {
        for volume in spec.volumes.iter().flatten() {
            self.add_config_map(volume.config_map.as_ref().map(|v| v.name.as_str()));
            self.add_secret(volume.secret.as_ref().and_then(|v| v.secret_name.as_deref()));

            let csi = volume.csi.as_ref().and_then(|csi| csi.node_publish_secret_ref.as_ref());
            self.add_secret(csi.map(|secret| secret.name.as_str()));
            let claim = volume.persistent_volume_claim.as_ref().map(|claim| claim.claim_name.clone());
            self.0.extend(claim.map(|name| ("persistentvolumeclaims", name)));

            let sources = volume.projected.iter().flat_map(|projected| projected.sources.iter().flatten());
            for source in sources {
                self.add_config_map(source.config_map.as_ref().map(|v| v.name.as_str()));
                self.add_secret(source.secret.as_ref().map(|v| v.name.as_str()));
            }
        }

        for secret in spec.image_pull_secrets.iter().flatten() {
            self.add_secret(Some(&secret.name));
        }
    }
}
