//! The systemd unit of a host.

use crate::remote::paths;
use std::collections::BTreeSet;
use std::path::Path;

/// The unit that suits this binary, as `raftsman systemd-unit` prints it.
pub const SYSTEMD_UNIT: &str = include_str!("../../../scripts/raftsman.service");
const ROUTES_UNIT: &str = include_str!("../../../scripts/raftsman-routes.service");

/// Adapts the unit that a binary printed to a host's directories.
pub fn render(unit: &str, config_dir: &Path, data_dir: &Path) -> String {
    let unit =
        unit.replace("RequiresMountsFor=/var/lib/raftsman", &format!("RequiresMountsFor={}", data_dir.display()));
    unit.replace("/etc/raftsman/config.yaml", &config_dir.join("config.yaml").to_string_lossy())
}

/// The unit that `main_unit` starts before the network, with the same binary and configuration.
pub fn routes_unit(main_unit: &str) -> Option<String> {
    let command = main_unit.lines().find_map(|line| line.strip_prefix("ExecStart="))?;
    let (binary, config) = command.split_once(" serve --config ")?;

    Some(ROUTES_UNIT.replace(paths::BINARY, binary).replace("/etc/raftsman/config.yaml", config))
}

/// Whether someone has edited the installed unit. Without a record of the last deployed one, only additional directives
/// tell an edit from an older version.
pub fn is_edited(installed: &str, deployed: Option<&str>, wanted: &str) -> bool {
    installed != wanted
        && deployed.map_or_else(|| !directives(installed).is_subset(&directives(wanted)), |unit| unit != installed)
}

fn directives(unit: &str) -> BTreeSet<&str> {
    let lines = unit.lines().map(str::trim).filter(|line| !line.starts_with(['#', ';']));
    lines.filter_map(|line| Some(line.split_once('=')?.0.trim())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unit_names_the_hosts_directories() {
        let unit = render(SYSTEMD_UNIT, Path::new("/srv/conf"), Path::new("/data"));

        assert!(unit.contains("\nRequiresMountsFor=/data /srv/conf/config.yaml\n"), "{unit}");
        assert!(unit.contains("serve --config /srv/conf/config.yaml\n"), "{unit}");
    }

    #[test]
    fn routes_unit_follows_the_main_unit() {
        let main_unit = render(SYSTEMD_UNIT, Path::new("/srv"), Path::new("/data"));
        let unit = routes_unit(&main_unit.replace(paths::BINARY, paths::PACKAGED_BINARY)).unwrap();

        assert!(unit.contains("\nExecStart=-/usr/bin/raftsman boot-routes --config /srv/config.yaml\n"), "{unit}");
    }

    #[test]
    fn tells_an_edit_from_an_older_unit() {
        assert!(!is_edited("Type=exec", None, "Type=notify"));
        assert!(is_edited("Type=exec\nEnvironment=A=b", None, "Type=notify"));
        assert!(!is_edited("Nice=1", Some("Nice=1"), "Type=notify"));
        assert!(is_edited("Type=simple", Some("Type=exec"), "Type=notify"));
    }
}
