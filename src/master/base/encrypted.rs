//! Resolves the names in `encryption.resources` to the resources under which objects are stored.

use raftsman_apiserver::write::Target;
use raftsman_config::EncryptionConfig;
use raftsman_federation::membership::WORKS;
use raftsman_resources::registry::{self, Kinds};
use raftsman_state::Resource;

/// The store's table for add-ons. No API request reaches it: it is no built-in kind's, and the group of a CRD must contain
/// a dot.
pub const ADDONS: &str = "raftsman/addons";

/// The store's table for the repositories of volume backups, with their passwords.
pub const VOLUME_REPOSITORIES: &str = "raftsman/volume-repositories";

/// The resources to encrypt. Built-in ones may be named as in kubectl: `secret`, `cm`, `deployments`.
///
/// A name that matches nothing does not stop the master, because its CRD may be created later.
pub fn resources(config: &EncryptionConfig) -> Vec<Resource> {
    let mut resources = Vec::new();
    for (name, (group, plural)) in config.resources.iter().zip(config.group_resources()) {
        if let Some(kind) = registry::by_name_or_short(name) {
            resources.push(Target::new(kind.clone(), "", "").resource());
            continue;
        }

        resources.push(Resource::new(group, plural));
        // Every CRD's group has a dot, so this is a typo. It replaced the default, and must not turn that off.
        if !group.contains('.') {
            tracing::warn!(name, "encryption.resources names an unknown resource; encrypting Secrets instead");
            resources.push(Resource::from("secrets"));
        }
    }

    // Add-on manifests and a federation's Works may contain Secrets.
    if resources.contains(&Resource::from("secrets")) {
        resources.extend([Resource::from(ADDONS), WORKS.clone(), Resource::from(VOLUME_REPOSITORIES)]);
    }

    resources
}

/// Whether objects are stored under this resource, given as `secrets` or `example.com/widgets`.
pub fn is_stored(kinds: &Kinds, resource: &str) -> bool {
    let resource = Resource::from(resource);
    [ADDONS, VOLUME_REPOSITORIES].contains(&resource.as_str())
        || resource == *WORKS
        || kinds.stored(resource.group(), resource.plural()).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn resolved(names: &[&str]) -> Vec<String> {
        let config = EncryptionConfig { resources: names.iter().map(ToString::to_string).collect(), key_file: None };
        resources(&config).iter().map(ToString::to_string).collect()
    }

    #[test]
    fn every_spelling_of_a_built_in_resource_encrypts_it() {
        assert_eq!(
            resolved(&["secret", "secrets.v1", "cm"]),
            ["secrets", "secrets", "configmaps", ADDONS, WORKS.as_str(), VOLUME_REPOSITORIES]
        );
        assert_eq!(resolved(&["deployments", "events.events.k8s.io"]), ["apps/deployments", "events"]);
        assert_eq!(resolved(&["widgets.example.com"]), ["example.com/widgets"]);
        assert!(resolved(&[]).is_empty());
    }

    #[test]
    fn a_typo_leaves_secrets_encrypted_and_is_reported() {
        let names = resolved(&["secrts"]);
        assert_eq!(names, ["secrts", "secrets", ADDONS, WORKS.as_str(), VOLUME_REPOSITORIES]);
        assert_eq!([0, 1, 2, 3].map(|at| is_stored(Kinds::built_in(), &names[at])), [false, true, true, true]);
    }
}
