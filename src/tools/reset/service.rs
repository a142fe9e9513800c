//! The systemd unit that runs a host.

use crate::host::is_same_file;
use crate::processes::config_argument;
use anyhow::{Context, ensure};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

pub const UNIT: &str = "raftsman.service";

pub struct Service {
    systemctl: PathBuf,
    /// 0 while the unit is not running.
    main_pid: u32,
}

impl Service {
    /// The unit, if systemd runs on this machine and the unit starts the host with this configuration.
    pub fn find(config_file: &Path) -> anyhow::Result<Option<Self>> {
        // See sd_booted(3).
        let has_systemd = Path::new("/run/systemd/system").is_dir();
        if has_systemd { Self::find_with(Path::new("systemctl"), config_file) } else { Ok(None) }
    }

    fn find_with(systemctl: &Path, config_file: &Path) -> anyhow::Result<Option<Self>> {
        let shown = run(systemctl, &["show", "--property=ExecStart,MainPID", UNIT])?;
        let property = |name: &str| shown.lines().find_map(|line| line.strip_prefix(name)).unwrap_or_default();
        let command = property("ExecStart=").split(" ; ").find_map(|field| field.strip_prefix("argv[]="));
        let file = command.and_then(|command| config_argument(&command.split(' ').collect::<Vec<_>>()));
        let service = Self { systemctl: systemctl.to_owned(), main_pid: property("MainPID=").parse().unwrap_or(0) };
        Ok(file.is_some_and(|file| is_same_file(&file, config_file)).then_some(service))
    }

    /// Whether the process is the unit's. The main process changes while systemd keeps restarting a host that fails.
    pub fn runs(&self, pid: u32) -> bool {
        pid == self.main_pid || is_in_unit(&std::fs::read_to_string(format!("/proc/{pid}/cgroup")).unwrap_or_default())
    }

    /// Returns once the process has exited.
    pub fn stop_and_disable(&self) -> anyhow::Result<()> {
        run(&self.systemctl, &["disable", "--now", UNIT]).map(drop)
    }
}

/// `cgroups` is the content of `/proc/PID/cgroup`.
fn is_in_unit(cgroups: &str) -> bool {
    cgroups.lines().any(|line| line.rsplit('/').next() == Some(UNIT))
}

fn run(systemctl: &Path, args: &[&str]) -> anyhow::Result<String> {
    let line = format!("systemctl {}", args.join(" "));
    let output = Command::new(systemctl).args(args).stdin(Stdio::null()).output().context(line.clone())?;
    ensure!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr).trim());
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt as _;

    #[test]
    fn a_restarted_process_is_recognized_by_its_cgroup() {
        assert!(is_in_unit("1:cpu:/\n0::/system.slice/raftsman.service\n"));
        assert!(!is_in_unit("0::/system.slice/my-raftsman.service\n"));
    }

    #[test]
    fn only_the_unit_of_this_configuration_is_stopped() {
        let dir = tempfile::tempdir().unwrap();
        let [systemctl, own, other] = ["systemctl", "own.yaml", "other.yaml"].map(|name| dir.path().join(name));

        let shown = format!(
            "MainPID=42\nExecStart={{ path=/usr/bin/raftsman ; argv[]=/usr/bin/raftsman serve --config {} ; ignore_errors=no }}",
            own.display()
        );
        let script = format!("#!/bin/sh\n[ $1 = show ] && echo '{shown}' && exit\necho \"cannot $*\" >&2; exit 1\n");
        for file in [&systemctl, &own, &other] {
            std::fs::write(file, &script).unwrap();
        }
        std::fs::set_permissions(&systemctl, std::fs::Permissions::from_mode(0o755)).unwrap();

        assert!(Service::find_with(&systemctl, &other).unwrap().is_none());
        let service = Service::find_with(&systemctl, &own).unwrap().unwrap();
        assert_eq!(service.main_pid, 42);

        let error = service.stop_and_disable().unwrap_err().to_string();
        assert!(error.ends_with("cannot disable --now raftsman.service"), "{error}");
    }
}
