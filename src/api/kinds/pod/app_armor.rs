//! The annotations by which a pod asks for AppArmor profiles. Nodes read them at each start of a container, and Pod Security only
//! when the pod is made: so they stay as they are.

use crate::status::Cause;
use k8s_openapi::api::core::v1::Pod;
use std::collections::BTreeMap;

const PREFIX: &str = "container.apparmor.security.beta.kubernetes.io/";

/// Profiles by the name of their container.
fn asked(pod: &Pod) -> BTreeMap<&str, &str> {
    let all = pod.metadata.annotations.iter().flatten();
    all.filter_map(|(key, profile)| Some((key.strip_prefix(PREFIX)?, profile.as_str()))).collect()
}

fn at(container: &str) -> String {
    format!("metadata.annotations[{PREFIX}{container}]")
}

pub fn validate(pod: &Pod) -> Vec<Cause> {
    let mut causes = Vec::new();
    for (name, profile) in asked(pod) {
        let found = pod.spec.iter().any(|spec| {
            spec.init_containers.iter().flatten().chain(&spec.containers).any(|one| one.name == name)
                || spec.ephemeral_containers.iter().flatten().any(|one| one.name == name)
        });
        if !found {
            causes.push(Cause::invalid(at(name), name, "container not found"));
        }
        if !["", "runtime/default", "unconfined"].contains(&profile) && !profile.starts_with("localhost/") {
            causes.push(Cause::invalid(at(name), profile, format!("invalid AppArmor profile name: {profile:?}")));
        }
    }
    causes
}

pub fn validate_update(new: &Pod, old: &Pod) -> Vec<Cause> {
    let (new, old) = (asked(new), asked(old));
    let changed = old.iter().filter(|(name, profile)| new.get(*name) != Some(*profile));
    let changed = changed.map(|(name, _)| Cause::forbidden(at(name), "may not remove or update AppArmor annotations"));
    let added = new.keys().filter(|name| !old.contains_key(*name));
    changed.chain(added.map(|name| Cause::forbidden(at(name), "may not add AppArmor annotations"))).collect()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]
    use super::*;
    use serde_json::json;

    fn pod(name: &str, profile: &str) -> Pod {
        let annotations = BTreeMap::from([(format!("{PREFIX}{name}"), profile)]);
        let pod = json!({"metadata": {"annotations": annotations}, "spec": {"containers": [{"name": "c"}]}});
        serde_json::from_value(pod).unwrap()
    }

    #[test]
    fn an_annotation_names_a_container_and_a_profile_for_good() {
        let (own, free, none) = (pod("c", "localhost/web"), pod("c", "unconfined"), Pod::default());
        let wrong = [&own, &free, &pod("d", "unconfined"), &pod("c", "web")].map(|pod| validate(pod).len());
        assert_eq!(wrong, [0, 0, 1, 1]);
        let changes = [(&own, &own), (&free, &own), (&none, &own), (&free, &none)];
        assert_eq!(changes.map(|(new, old)| validate_update(new, old).len()), [0, 1, 1, 1]);
    }
}
