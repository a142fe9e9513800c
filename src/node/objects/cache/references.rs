//! Finds the API objects that a pod references.

use super::{CONFIG_MAPS, Change, Name, SECRETS};
use k8s_openapi::api::core::v1::{Pod, PodSpec, Volume};

/// Whether the pod references the changed object in its environment, volumes or image pull secrets.
pub fn is_affected_by(pod: &Pod, change: &Change) -> bool {
    let Some(spec) = &pod.spec else { return false };
    let same_namespace = |(namespace, _): &Name| pod.metadata.namespace.as_ref() == Some(namespace);

    match change {
        Change::Secret(name) => {
            same_namespace(name) && secrets(spec).chain(pull_secrets(spec)).any(|secret| secret == name.1)
        }
        Change::ConfigMap(name) => same_namespace(name) && config_maps(spec).any(|map| map == name.1),
        Change::Claim(name) => same_namespace(name) && claims(pod).any(|claim| claim == name.1),
        Change::TrustBundle => {
            let projected = spec.volumes.iter().flatten().filter_map(|volume| volume.projected.as_ref());
            projected
                .flat_map(|volume| volume.sources.iter().flatten())
                .any(|source| source.cluster_trust_bundle.is_some())
        }
        Change::Driver(_) => {
            let volumes = spec.volumes.iter().flatten();
            claims(pod).next().is_some() || volumes.into_iter().any(|volume| volume.csi.is_some())
        }
        Change::Pod(_) | Change::Service(_) | Change::Volume(_) => false,
        Change::ServiceCidrs
        | Change::Node(_)
        | Change::Address(_)
        | Change::Responsiveness(_)
        | Change::Backend
        | Change::Policies => false,
    }
}

/// Describes, by kind and name, each API object that the pod references.
pub fn api_references(spec: &PodSpec) -> impl Iterator<Item = String> {
    let account = spec.service_account_name.as_deref().filter(|name| !name.is_empty());
    let account = account.into_iter().map(|name| format!("serviceaccount {name:?}"));
    let secrets = secrets(spec).map(|name| format!("secret {name:?}"));
    let config_maps = config_maps(spec).map(|name| format!("configmap {name:?}"));

    let projected = spec.volumes.iter().flatten().filter_map(|volume| volume.projected.as_ref());
    let mut sources = projected.flat_map(|projected| projected.sources.iter().flatten());
    let token = sources.any(|source| source.service_account_token.is_some());
    let account = account.chain(token.then(|| "the token of a serviceaccount".to_owned()));

    let volumes = spec.volumes.iter().flatten().filter_map(|volume| volume.persistent_volume_claim.as_ref());
    let claims = volumes.map(|claim| format!("persistentvolumeclaim {:?}", claim.claim_name));
    let devices = spec.resource_claims.iter().flatten().map(|claim| format!("resourceclaim {:?}", claim.name));

    account.chain(secrets).chain(config_maps).chain(claims).chain(devices)
}

/// The resource and name of each Secret and ConfigMap in the pod's environment and volumes.
pub(super) fn mounted_objects(spec: &PodSpec) -> impl Iterator<Item = (&'static str, &str)> {
    secrets(spec).map(|name| (SECRETS, name)).chain(config_maps(spec).map(|name| (CONFIG_MAPS, name)))
}

fn secrets(spec: &PodSpec) -> impl Iterator<Item = &str> {
    let containers = spec.init_containers.iter().flatten().chain(&spec.containers);
    let environment = containers.flat_map(|container| {
        let env_from =
            container.env_from.iter().flatten().filter_map(|from| Some(from.secret_ref.as_ref()?.name.as_str()));
        let keys = container.env.iter().flatten().filter_map(|variable| variable.value_from.as_ref());
        env_from.chain(keys.filter_map(|from| Some(from.secret_key_ref.as_ref()?.name.as_str())))
    });

    let volumes = spec.volumes.iter().flatten().flat_map(|volume| {
        let sources = volume.projected.iter().flat_map(|projected| projected.sources.iter().flatten());
        let projected = sources.filter_map(|source| Some(source.secret.as_ref()?.name.as_str()));
        let csi = volume.csi.as_ref().and_then(|csi| Some(csi.node_publish_secret_ref.as_ref()?.name.as_str()));
        let direct = volume.secret.as_ref().and_then(|secret| secret.secret_name.as_deref()).or(csi);
        direct.into_iter().chain(projected)
    });

    environment.chain(volumes)
}

fn pull_secrets(spec: &PodSpec) -> impl Iterator<Item = &str> {
    spec.image_pull_secrets.iter().flatten().map(|secret| secret.name.as_str())
}

fn config_maps(spec: &PodSpec) -> impl Iterator<Item = &str> {
    let containers = spec.init_containers.iter().flatten().chain(&spec.containers);
    let environment = containers.flat_map(|container| {
        let all = container.env_from.iter().flatten();
        let env_from = all.filter_map(|from| Some(from.config_map_ref.as_ref()?.name.as_str()));
        let keys = container.env.iter().flatten().filter_map(|variable| variable.value_from.as_ref());
        env_from.chain(keys.filter_map(|from| Some(from.config_map_key_ref.as_ref()?.name.as_str())))
    });

    let volumes = spec.volumes.iter().flatten().flat_map(|volume| {
        let sources = volume.projected.iter().flat_map(|projected| projected.sources.iter().flatten());
        let projected = sources.filter_map(|source| Some(source.config_map.as_ref()?.name.as_str()));
        volume.config_map.iter().map(|map| map.name.as_str()).chain(projected)
    });

    environment.chain(volumes)
}

fn claims(pod: &Pod) -> impl Iterator<Item = String> {
    let devices = raftsman_api::devices::pod_claims(pod).filter_map(|(_, source)| source.claim().map(str::to_owned));
    let volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    volumes.filter_map(|volume| claim_name(pod, volume)).chain(devices)
}

/// Returns the name of the claim behind a pod volume; for `ephemeral`, the generated name.
pub fn claim_name(pod: &Pod, volume: &Volume) -> Option<String> {
    match (&volume.persistent_volume_claim, &volume.ephemeral) {
        (Some(source), _) => Some(source.claim_name.clone()),
        (None, Some(_)) => Some(format!("{}-{}", pod.metadata.name.as_deref()?, volume.name)),
        (None, None) => None,
    }
}
