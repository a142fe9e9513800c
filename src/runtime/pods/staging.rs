//! What changes in a container's specification where its pod has a user namespace. Pure.

use crate::supervisor::protocol::Staged;
use crate::supervisor::{stage, users_handle};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};

/// What is there has no owners that could be mapped, and is open to all; a container's own groups are made only when it starts.
const CGROUPS: &str = "/sys/fs/cgroup";

/// Has the container join the user namespace of the pod in `directory`, and take all that it needs of the host from the stage.
/// Gives what the supervisor is to lay out there.
pub(crate) fn restage(spec: &mut Value, directory: &Path) -> Vec<Staged> {
    let mut all = Vec::new();
    let mut lay_out = |path: &mut Value, staged: Staged| {
        let at = stage::mounts().join(all.len().to_string());
        let source = PathBuf::from(std::mem::replace(path, json!(at)).as_str().unwrap_or_default());
        all.push(Staged { source, at, ..staged });
    };
    spec["root"]["path"] = json!(stage::root());
    for mount in spec["mounts"].as_array_mut().into_iter().flatten().filter(|mount| mount["type"] == "bind") {
        // An image's volume is a part of the root file system, which is on the stage already.
        let source = Path::new(mount["source"].as_str().unwrap_or_default());
        if source.starts_with(CGROUPS) || source.starts_with(stage::root()) {
            continue;
        }
        let has = |option: &str| mount["options"].as_array().is_some_and(|all| all.contains(&json!(option)));
        let staged = Staged {
            mapped: Some(format!("the volume at {}", mount["destination"].as_str().unwrap_or_default())),
            read_only: has("ro") || has("rro"),
            all_read_only: has("rro"),
            ..Staged::default()
        };
        lay_out(&mut mount["source"], staged);
    }
    if let Some(namespaces) = spec["linux"]["namespaces"].as_array_mut() {
        for path in namespaces.iter_mut().filter_map(|namespace| namespace.get_mut("path")) {
            lay_out(path, Staged::default());
        }
        // This one is opened while the process is still the host's root.
        namespaces.push(json!({ "type": "user", "path": directory.join(users_handle()) }));
    }
    all
}
