//! AppArmor: which profile a container gets, and loading the default one.

use crate::border::{AppArmor, RuntimeError, Security};
use parking_lot::Mutex;
use std::fs;
use std::io::{self, Write as _};
use std::path::Path;
use std::process::{Command, Stdio};

/// The name of `RuntimeDefault` in the kernel, and its rules.
const DEFAULT: &str = "raftsman-default";
const RULES: &str = include_str!("app_armor.profile");

const ENABLED: &str = "/sys/module/apparmor/parameters/enabled";
const LOADED: &str = "/sys/kernel/security/apparmor/profiles";
const PARSER: &str = "/sbin/apparmor_parser";

/// Whether this machine can confine containers by AppArmor: its kernel has it switched on, and it has the program that loads profiles.
pub fn has_app_armor() -> bool {
    let enabled = fs::read_to_string(ENABLED).is_ok_and(|text| text.starts_with('Y'));
    enabled && Path::new(LOADED).exists() && Path::new(PARSER).exists()
}

/// The profile that a container runs under, if any; it is loaded when this returns. Blocks.
pub(crate) fn profile(security: &Security) -> Result<Option<String>, RuntimeError> {
    if security.app_armor.is_none() {
        return Ok(None);
    }
    let unfit = |error: io::Error| RuntimeError::Transient(format!("AppArmor: {error}"));
    let loaded = has_app_armor().then(|| fs::read_to_string(LOADED)).transpose().map_err(unfit)?;
    let name = choose(security, loaded.as_deref()).map_err(RuntimeError::Transient)?;
    if name == Some(DEFAULT) {
        // Once in this process's life, for an earlier version may have loaded other rules; again if somebody has removed it.
        static REPLACED: Mutex<bool> = Mutex::new(false);
        let mut replaced = REPLACED.lock();
        if !*replaced || !is_loaded(DEFAULT, loaded.as_deref().unwrap_or_default()) {
            load().map_err(unfit)?;
            *replaced = true;
        }
    }
    Ok(name.map(str::to_owned))
}

/// `loaded`: the kernel's list of profiles; absent on a machine without AppArmor.
fn choose<'a>(security: &'a Security, loaded: Option<&str>) -> Result<Option<&'a str>, String> {
    match (&security.app_armor, loaded) {
        (None, _) | (Some(AppArmor::RuntimeDefault), None) => Ok(None),
        (Some(AppArmor::RuntimeDefault), Some(_)) => Ok((!security.privileged).then_some(DEFAULT)),
        (Some(AppArmor::Localhost(name)), Some(loaded)) if is_loaded(name, loaded) => Ok(Some(name)),
        (Some(AppArmor::Localhost(name)), Some(_)) => {
            Err(format!("apparmor profile not found {name}: load it on the node with apparmor_parser"))
        }
        (Some(AppArmor::Localhost(name)), None) => {
            Err(format!("cannot enforce the AppArmor profile {name}: AppArmor is not enabled on the host"))
        }
    }
}

/// Lines are `NAME (MODE)`.
fn is_loaded(name: &str, loaded: &str) -> bool {
    loaded.lines().any(|line| line.rsplit_once(" (").is_some_and(|(own, _)| own == name))
}

fn load() -> io::Result<()> {
    let mut command = Command::new(PARSER);
    command.args(["--replace", "--skip-cache"]).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped());
    let mut parser = command.spawn()?;
    let fed = parser.stdin.take().map_or(Ok(()), |mut input| input.write_all(RULES.as_bytes()));
    let ended = parser.wait_with_output()?;
    if !ended.status.success() {
        let said = String::from_utf8_lossy(&ended.stderr);
        return Err(io::Error::other(format!("{PARSER} does not load {DEFAULT}: {}", said.trim())));
    }
    fed
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_container_gets_what_it_asks_for_or_does_not_start() {
        let chosen = |app_armor: &Option<AppArmor>, privileged, loaded| {
            let security = Security { app_armor: app_armor.clone(), privileged, ..Security::default() };
            choose(&security, loaded).map(|name| name.unwrap_or("none").to_owned()).unwrap_or_else(|error| error)
        };
        let loaded = Some("web (enforce)\nweb (old) (complain)\n");
        let (default, own) = (Some(AppArmor::RuntimeDefault), |name: &str| Some(AppArmor::Localhost(name.to_owned())));
        assert_eq!(chosen(&None, false, loaded), "none");
        assert_eq!(chosen(&default, false, loaded), DEFAULT);
        assert_eq!([chosen(&default, true, loaded), chosen(&default, false, None)], ["none", "none"]);
        assert_eq!([chosen(&own("web"), true, loaded), chosen(&own("web (old)"), false, loaded)], ["web", "web (old)"]);
        assert!(chosen(&own("we"), false, loaded).starts_with("apparmor profile not found we:"));
        assert!(chosen(&own("web"), false, None).ends_with("AppArmor is not enabled on the host"));
        assert!(RULES.contains(&format!("profile {DEFAULT} ")));
    }
}
