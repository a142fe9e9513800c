//! Restarts a serving host with new settings, and restores the old ones if it does not come back.

use super::Executor;
use crate::plan::HostChange;
use crate::remote::{Script, paths};
use anyhow::{Context, Result, anyhow};
use raftsman_client::output::format_error;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// A short `--timeout` may be the reason for the rollback, and must not also cut the wait for the restored host short.
const MIN_RECOVERY_TIMEOUT: Duration = Duration::from_secs(5);

impl Executor<'_> {
    pub(super) async fn restart_or_roll_back(&self, change: &HostChange) -> Result<()> {
        let name = change.name();
        let restart = async {
            self.apply(change, 0).await?;
            self.await_ready(name).await
        };
        if !change.write_config && change.files.is_empty() && change.obsolete_files.is_empty() {
            return restart.await;
        }

        let remote = self.session.remote(name)?;
        let files = changed_files(change, &self.session.input.file.config_dir);
        remote.run(&save(&files)).await.with_context(|| format!("{name}: saving its settings"))?;

        let Err(error) = restart.await else { return Ok(()) };

        self.report(name, "restoring its previous settings");
        let outcome = match remote.run(&restore(&files)).await {
            Ok(_) => {
                let recovery = Executor::new(self.session, self.admin, self.timeout.max(MIN_RECOVERY_TIMEOUT));
                let api = if recovery.await_quorum().await.is_ok() { "" } else { ", but the API is still down" };

                format!("rolled back to its previous settings{api}")
            }
            Err(failure) => format!("the rollback failed: {failure}; its previous files are in {}", paths::ROLLBACK),
        };

        Err(anyhow!("{}\n{name}: {outcome}", format_error(&error)))
    }
}

fn changed_files(change: &HostChange, config_dir: &Path) -> Vec<PathBuf> {
    let mut files = vec![config_dir.join(paths::CONFIG), config_dir.join(paths::DEPLOYED_SETTINGS)];
    files.extend(change.files.iter().map(|file| file.path.clone()));
    files.extend(change.obsolete_files.iter().cloned());

    if change.gains_node_role {
        files.extend(["host.key", "host.crt"].map(|name| change.config.pki.dir.join(name)));
    }

    files
}

fn save(files: &[PathBuf]) -> Script {
    let mut script = Script::default();
    script.set("saved", paths::ROLLBACK).code(r#"rm -rf "$saved""#);

    for file in files {
        script.set_path("file", file);
        script.code(r#"mkdir -p "$saved${file%/*}"; [ ! -f "$file" ] || cp -p "$file" "$saved$file""#);
    }

    script
}

fn restore(files: &[PathBuf]) -> Script {
    let mut script = Script::default();
    script.set("saved", paths::ROLLBACK).set("pending", paths::RESTART_PENDING);
    // After a reboot, every file would seem to be new, and be deleted.
    script.code(r#"[ -d "$saved" ] || { echo "the host has rebooted" >&2; exit 1; }; : >"$pending""#);

    for file in files {
        script.set_path("file", file).code(
            r#"if [ -f "$saved$file" ]; then
              cp -p "$saved$file" "$file.restored"; sync "$file.restored"; mv -f "$file.restored" "$file"
            else
              rm -f "$file"
            fi"#,
        );
    }

    script.code(r#"systemctl daemon-reload; systemctl restart raftsman; rm -rf "$pending" "$saved""#);
    script
}
