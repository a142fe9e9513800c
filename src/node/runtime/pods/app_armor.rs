//! AppArmor: selects a container's profile and loads the default profile.

use crate::interface::{AppArmor, RuntimeError, Security};
use parking_lot::Mutex;
use std::fs;
use std::io::{self, Write as _};
use std::path::Path;
use std::process::{Command, Stdio};

/// The kernel's name for the `RuntimeDefault` profile.
const DEFAULT_PROFILE: &str = "raftsman-default";
const DEFAULT_PROFILE_RULES: &str = include_str!("app_armor.profile");

const ENABLED_PATH: &str = "/sys/module/apparmor/parameters/enabled";
const PROFILES_PATH: &str = "/sys/kernel/security/apparmor/profiles";
const PARSER_PATH: &str = "/sbin/apparmor_parser";

/// Whether AppArmor is enabled in the kernel and `apparmor_parser` is installed.
pub fn has_app_armor() -> bool {
    let enabled = fs::read_to_string(ENABLED_PATH).is_ok_and(|text| text.starts_with('Y'));
    enabled && Path::new(PROFILES_PATH).exists() && Path::new(PARSER_PATH).exists()
}

/// Returns the container's profile, if any, after making sure that it is loaded. Blocks.
pub(crate) fn ensure_profile(security: &Security) -> Result<Option<String>, RuntimeError> {
    if security.app_armor.is_none() {
        return Ok(None);
    }

    let to_error = |cause| RuntimeError::Io { context: "AppArmor".to_owned(), cause };
    let loaded = has_app_armor().then(|| fs::read_to_string(PROFILES_PATH)).transpose().map_err(to_error)?;
    let name = choose(security, loaded.as_deref())?;

    if name == Some(DEFAULT_PROFILE) {
        // Load once per process, because an earlier version may have loaded different rules, and again if the profile
        // was removed.
        static REPLACED: Mutex<bool> = Mutex::new(false);
        let mut replaced = REPLACED.lock();
        if !*replaced || !is_loaded(DEFAULT_PROFILE, loaded.as_deref().unwrap_or_default()) {
            load_default_profile().map_err(to_error)?;
            *replaced = true;
        }
    }

    Ok(name.map(str::to_owned))
}

/// `loaded` is the kernel's profile list, or `None` on a host without AppArmor.
fn choose<'a>(security: &'a Security, loaded: Option<&str>) -> Result<Option<&'a str>, RuntimeError> {
    match (&security.app_armor, loaded) {
        (None, _) => Ok(None),
        (Some(AppArmor::RuntimeDefault), None) => Err(RuntimeError::Transient(
            "cannot enforce the AppArmor profile RuntimeDefault: AppArmor is not enabled on the host".to_owned(),
        )),
        (Some(AppArmor::RuntimeDefault), Some(_)) => Ok((!security.privileged).then_some(DEFAULT_PROFILE)),
        (Some(AppArmor::Localhost(name)), Some(loaded)) if is_loaded(name, loaded) => Ok(Some(name)),
        (Some(AppArmor::Localhost(name)), Some(_)) => Err(RuntimeError::Transient(format!(
            "apparmor profile not found {name}: load it on the node with apparmor_parser"
        ))),
        (Some(AppArmor::Localhost(name)), None) => Err(RuntimeError::Transient(format!(
            "cannot enforce the AppArmor profile {name}: AppArmor is not enabled on the host"
        ))),
    }
}

/// Lines are `NAME (MODE)`.
fn is_loaded(name: &str, loaded: &str) -> bool {
    loaded.lines().any(|line| line.rsplit_once(" (").is_some_and(|(profile, _)| profile == name))
}

fn load_default_profile() -> io::Result<()> {
    let mut command = Command::new(PARSER_PATH);
    command.args(["--replace", "--skip-cache"]).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped());
    let mut parser = command.spawn()?;
    let written = parser.stdin.take().map_or(Ok(()), |mut input| input.write_all(DEFAULT_PROFILE_RULES.as_bytes()));
    let output = parser.wait_with_output()?;
    if !output.status.success() {
        let stderr = String::from_utf8_lossy(&output.stderr);
        return Err(io::Error::other(format!("{PARSER_PATH} failed to load {DEFAULT_PROFILE}: {}", stderr.trim())));
    }
    written
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chooses_requested_profile_or_fails() {
        let chosen = |app_armor: &Option<AppArmor>, privileged, loaded| {
            let security = Security { app_armor: app_armor.clone(), privileged, ..Security::default() };
            choose(&security, loaded)
                .map(|name| name.unwrap_or("none").to_owned())
                .unwrap_or_else(|error| error.to_string())
        };

        let loaded = Some("web (enforce)\nweb (old) (complain)\n");
        let default = Some(AppArmor::RuntimeDefault);
        let localhost = |name: &str| Some(AppArmor::Localhost(name.to_owned()));

        assert_eq!(chosen(&None, false, loaded), "none");
        assert_eq!(chosen(&default, false, loaded), DEFAULT_PROFILE);
        assert_eq!(chosen(&default, true, loaded), "none");
        assert!(chosen(&default, false, None).ends_with("AppArmor is not enabled on the host"));
        assert_eq!(
            [chosen(&localhost("web"), true, loaded), chosen(&localhost("web (old)"), false, loaded)],
            ["web", "web (old)"]
        );
        assert!(chosen(&localhost("we"), false, loaded).starts_with("apparmor profile not found we:"));
        assert!(chosen(&localhost("web"), false, None).ends_with("AppArmor is not enabled on the host"));

        assert!(DEFAULT_PROFILE_RULES.contains(&format!("profile {DEFAULT_PROFILE} ")));
    }
}
