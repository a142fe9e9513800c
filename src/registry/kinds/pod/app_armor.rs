//! Validation of AppArmor profile annotations. They are immutable, because nodes read them at every container start
//! while Pod Security checks them only on create.

use k8s_openapi::api::core::v1::Pod;
use raftsman_apimachinery::status::Cause;
use std::collections::BTreeMap;

const PREFIX: &str = "container.apparmor.security.beta.kubernetes.io/";

/// Returns the requested profiles by container name.
fn profiles(pod: &Pod) -> BTreeMap<&str, &str> {
    let all = pod.metadata.annotations.iter().flatten();
    all.filter_map(|(key, profile)| Some((key.strip_prefix(PREFIX)?, profile.as_str()))).collect()
}

fn annotation_path(container: &str) -> String {
    format!("metadata.annotations[{PREFIX}{container}]")
}

pub fn validate(pod: &Pod) -> Vec<Cause> {
    let mut causes = Vec::new();
    for (name, profile) in profiles(pod) {
        let found = pod.spec.iter().any(|spec| {
            spec.init_containers.iter().flatten().chain(&spec.containers).any(|container| container.name == name)
                || spec.ephemeral_containers.iter().flatten().any(|container| container.name == name)
        });
        if !found {
            causes.push(Cause::invalid(annotation_path(name), name, "container not found"));
        }
        if !["", "runtime/default", "unconfined"].contains(&profile) && !profile.starts_with("localhost/") {
            causes.push(Cause::invalid(
                annotation_path(name),
                profile,
                format!("invalid AppArmor profile name: {profile:?}"),
            ));
        }
    }
    causes
}

pub fn validate_update(new: &Pod, old: &Pod) -> Vec<Cause> {
    let (new, old) = (profiles(new), profiles(old));
    let changed = old.iter().filter(|(name, profile)| new.get(*name) != Some(*profile));
    let changed = changed
        .map(|(name, _)| Cause::forbidden(annotation_path(name), "may not remove or update AppArmor annotations"));
    let added = new.keys().filter(|name| !old.contains_key(*name));
    changed
        .chain(added.map(|name| Cause::forbidden(annotation_path(name), "may not add AppArmor annotations")))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn pod(name: &str, profile: &str) -> Pod {
        let annotations = BTreeMap::from([(format!("{PREFIX}{name}"), profile)]);
        let pod = json!({"metadata": {"annotations": annotations}, "spec": {"containers": [{"name": "c"}]}});
        serde_json::from_value(pod).unwrap()
    }

    #[test]
    fn annotation_needs_container_and_profile_and_is_immutable() {
        let (local, unconfined, none) = (pod("c", "localhost/web"), pod("c", "unconfined"), Pod::default());
        let counts = [&local, &unconfined, &pod("d", "unconfined"), &pod("c", "web")].map(|pod| validate(pod).len());
        assert_eq!(counts, [0, 0, 1, 1]);
        let changes = [(&local, &local), (&unconfined, &local), (&none, &local), (&unconfined, &none)];
        assert_eq!(changes.map(|(new, old)| validate_update(new, old).len()), [0, 1, 1, 1]);
    }
}
