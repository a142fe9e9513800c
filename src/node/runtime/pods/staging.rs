//! Rewrites a container's OCI spec for a pod with a user namespace. Pure.

use crate::supervisor::protocol::StagedMount;
use crate::supervisor::{stage, user_namespace_file};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};

/// Not staged: cgroup files are accessible to all and cannot be ID-mapped, and a container's cgroups exist only once it
/// starts.
const CGROUPS: &str = "/sys/fs/cgroup";

/// Makes the container join the user namespace of the pod in `directory` and take all host paths from the staging area.
/// Returns the mounts that the supervisor must stage.
pub(crate) fn rewrite_for_user_namespace(spec: &mut Value, directory: &Path) -> Vec<StagedMount> {
    let mut items = Vec::new();
    let mut add_to_stage = |path: &mut Value, staged: StagedMount| {
        let at = stage::mounts().join(items.len().to_string());
        let source = PathBuf::from(std::mem::replace(path, json!(at)).as_str().unwrap_or_default());
        items.push(StagedMount { source, at, ..staged });
    };

    spec["root"]["path"] = json!(stage::root());
    for mount in spec["mounts"].as_array_mut().into_iter().flatten().filter(|mount| mount["type"] == "bind") {
        // Image volumes are part of the root file system, which is already staged.
        let source = Path::new(mount["source"].as_str().unwrap_or_default());
        if source.starts_with(CGROUPS) || source.starts_with(stage::root()) {
            continue;
        }

        let has = |option: &str| mount["options"].as_array().is_some_and(|items| items.contains(&json!(option)));
        let staged = StagedMount {
            mapped: Some(format!("the volume at {}", mount["destination"].as_str().unwrap_or_default())),
            read_only: has("ro") || has("rro"),
            all_read_only: has("rro"),
            ..StagedMount::default()
        };
        add_to_stage(&mut mount["source"], staged);
    }

    if let Some(namespaces) = spec["linux"]["namespaces"].as_array_mut() {
        for path in namespaces.iter_mut().filter_map(|namespace| namespace.get_mut("path")) {
            add_to_stage(path, StagedMount::default());
        }
        // Not staged: it is opened while the process is still root on the host.
        namespaces.push(json!({ "type": "user", "path": directory.join(user_namespace_file()) }));
    }

    items
}
