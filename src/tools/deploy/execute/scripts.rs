//! The scripts that change a host.

use crate::authority::KeyFile;
use crate::input::{CarriedFile, Input, sha256};
use crate::plan::{HostChange, ManifestChange};
use crate::remote::{Script, paths};
use crate::unit::routes_unit;
use raftsman_config::ClusterFile;
use std::collections::BTreeMap;
use std::path::Path;

/// Writes a change and restarts the service if it needs that. Prints the host's time before the restart.
///
/// The configuration follows the keys, because a host that has one counts as installed.
pub fn apply(change: &HostChange, config_dir: &Path, keys: &BTreeMap<String, KeyFile>) -> anyhow::Result<Script> {
    let mut script = Script::default();
    if change.restart {
        script.set("pending", paths::RESTART_PENDING).code(r#": >"$pending""#);
    }
    if change.install_binary {
        script.set("staged", paths::STAGED_BINARY).set("binary", paths::BINARY);
        script.code(r#"sync "$staged"; mv -f "$staged" "$binary"; sync "${binary%/*}""#);
    }

    if let Some(unit) = &change.unit {
        // First, because only the main unit is compared when an interrupted deployment is repeated.
        if let Some(routes) = routes_unit(unit) {
            script.put(Path::new(paths::ROUTES_UNIT), 0o644, &routes);
        }
        script.put(Path::new(paths::UNIT), 0o644, unit).put(&config_dir.join(paths::DEPLOYED_UNIT), 0o644, unit);
    }

    for (name, file) in keys {
        script.put(&change.config.pki.dir.join(name), file.mode, &file.content);
    }
    for file in &change.files {
        // New directories may be shared, such as the unit's drop-in directory.
        script.set_path("file", &file.path).code(r#"(umask 022; mkdir -p "$(dirname "$file")")"#);
        script.put(&file.path, file.mode, &file.content);
    }
    for path in &change.obsolete_files {
        script.set_path("file", path).code(r#"rm -f "$file""#);
    }

    if change.write_config {
        let path = config_dir.join(paths::CONFIG);
        script.set_path("config", &path).code(r#"[ ! -f "$config" ] || cp -p "$config" "$config.previous""#);
        script.put(&path, 0o600, &serde_yaml::to_string(&change.config)?);
    }
    if let Some(record) = &change.settings_record {
        script.put(&config_dir.join(paths::DEPLOYED_SETTINGS), 0o600, record);
    }

    if change.restart {
        script.code("systemctl daemon-reload");
    }
    if change.enable {
        // Unlike `enable`, this replaces a link to the Debian package's unit.
        script.code("systemctl reenable --quiet raftsman");
    }
    if change.restart {
        script.code(r#"date +%s; systemctl restart raftsman; rm -f "$pending""#);
    }

    Ok(script)
}

/// Writes before it deletes, so that an object that moves to another file is never missing and pruned.
pub fn copy_manifests(input: &Input, change: &ManifestChange) -> Script {
    let dir = input.file.manifests_dir();
    let mut script = Script::default();
    for (path, content) in input.manifests.iter().filter(|(path, _)| change.write.contains(path)) {
        script.put(&dir.join(path), 0o600, content);
    }
    for path in &change.delete {
        script.set_path("file", &dir.join(path)).code(r#"rm -f "$file""#);
    }
    script
}

pub fn stop_service() -> Script {
    Script::default().code("systemctl disable --quiet --now raftsman").clone()
}

/// Resets the host with the binary at `binary`, then removes what deployments installed.
pub fn reset(file: &ClusterFile, binary: &str) -> Script {
    let config_dir = &file.config_dir;
    let mut script = Script::default();
    script
        .set("reset", binary)
        .set_path("config", &config_dir.join(paths::CONFIG))
        .set_path("settings", &config_dir.join(paths::DEPLOYED_SETTINGS))
        .set_path("unit_record", &config_dir.join(paths::DEPLOYED_UNIT))
        .set("unit", paths::UNIT)
        .set("routes_unit", paths::ROUTES_UNIT)
        .set("proxy_unit", paths::PROXY_DROP_IN)
        .set("proxy_variables", paths::PROXY_ENVIRONMENT)
        .set("saved", paths::ROLLBACK)
        .set("binary", paths::BINARY)
        .set("pending", paths::RESTART_PENDING)
        .code(
            r#"if systemctl cat raftsman >/dev/null 2>&1; then systemctl disable --quiet --now raftsman; fi
            "$reset" reset --yes --config "$config"
            rm -f "$config.previous" "$settings" "$unit_record" "$unit" "$routes_unit" "$binary" "$pending"
            rm -rf "$proxy_unit" "$proxy_variables" "$saved"
            rmdir "${config%/*}" "${proxy_unit%/*}" 2>/dev/null || true
            systemctl daemon-reload
            systemctl reset-failed raftsman 2>/dev/null || true"#,
        );

    script
}

/// Begins a line of output that names a file which [`delete_copies`] has kept.
pub const KEPT_PREFIX: &str = "kept-file ";

/// Appends the deletion of the files that equal their source. Any other may be the last copy of a passphrase.
pub fn delete_copies(script: &mut Script, files: &[CarriedFile]) {
    script.set("kept", KEPT_PREFIX);

    for file in files {
        script.set_path("file", &file.path).set("expected", &sha256(file.content.as_bytes())).code(
            r#"if [ -f "$file" ]; then
              sum=$(sha256sum <"$file")
              if [ "${sum%% *}" = "$expected" ]; then rm -f "$file"; else echo "$kept$file"; fi
            fi"#,
        );
    }
}

pub fn recent_log() -> Script {
    Script::default().code("journalctl --unit raftsman --lines 10 --output cat --no-pager").clone()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_copies_of_the_source_are_deleted() {
        let dir = tempfile::tempdir().unwrap();
        let files = ["copy", "edited", "missing"].map(|name| CarriedFile {
            path: dir.path().join(name),
            mode: 0o600,
            content: "secret".to_owned(),
            roles: Vec::new(),
        });
        std::fs::write(&files[0].path, "secret").unwrap();
        std::fs::write(&files[1].path, "other").unwrap();

        let mut script = Script::default();
        delete_copies(&mut script, &files);
        let output = std::process::Command::new("sh").arg("-c").arg(script.text()).output().unwrap();

        assert!(output.status.success());
        assert!(!files[0].path.exists() && files[1].path.exists());
        assert!(output.stdout.ends_with(b"/edited\n"));
    }
}
