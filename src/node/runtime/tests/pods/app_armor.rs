//! The paths that the default AppArmor profile denies.
//!
//! These tests evaluate the profile's patterns, so they need no AppArmor. The VM step `app_armor` tests that a kernel
//! enforces the profile, including the rules that are not about paths.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use regex::Regex;

const PROFILE: &str = include_str!("../../pods/app_armor.profile");

/// Returns the profile with each variable replaced by the alternation of its values.
fn expanded_profile() -> String {
    let definitions = PROFILE.lines().filter(|line| line.starts_with('@'));

    definitions.fold(PROFILE.to_owned(), |profile, definition| {
        let (name, values) = definition.split_once(" = ").unwrap();
        profile.replace(name, &format!("{{{}}}", values.replace(' ', ",")))
    })
}

/// Translates a pattern as described under "Globbing" in apparmor.d(5).
fn to_regex(pattern: &str) -> Regex {
    let tokens = Regex::new(r"/\*\*?$|\*\*|.").unwrap();
    let translated = tokens.find_iter(pattern).map(|token| match token.as_str() {
        "/**" => "/[^/].*",
        "/*" => "/[^/]+",
        "**" => ".*",
        "*" => "[^/]*",
        "?" => "[^/]",
        "{" => "(",
        "," => "|",
        "}" => ")",
        other => other,
    });

    Regex::new(&format!("^{}$", translated.collect::<String>())).unwrap()
}

/// Asserts which of the permissions `r` and `w` remain for each path.
fn assert_access(expected: &str, paths: &[&str]) {
    let profile = expanded_profile();
    let deny_rule = Regex::new(r"(?m)^ *deny (/\S+) ([a-z]+),$").unwrap();
    let rules: Vec<_> =
        deny_rule.captures_iter(&profile).map(|rule| (to_regex(&rule[1]), rule[2].to_owned())).collect();

    for path in paths {
        let mut allowed = "rw".to_owned();
        for (_, denied) in rules.iter().filter(|(pattern, _)| pattern.is_match(path)) {
            allowed.retain(|permission| !denied.contains(permission));
        }

        assert_eq!(allowed, expected, "{path}");
    }
}

#[test]
fn own_files_processes_shared_memory_and_cgroups_are_writable() {
    let paths = [
        "/etc/passwd",
        "/dev/shm/segment",
        "/data/sys/kernel/file",
        "/proc/1/oom_score_adj",
        "/proc/4194303/task/7/comm",
        "/proc/sys/kernel/shmmax",
        "/proc/sys/kernel/shm_rmid_forced",
        "/sys/fs/cgroup/cgroup.procs",
        "/sys/fs/cgroup/memory/child/",
    ];

    assert_access("rw", &paths);
}

#[test]
fn kernel_and_hardware_settings_are_read_only() {
    let paths = [
        "/proc/mtrr",
        "/proc/acpi/wakeup",
        "/proc/bus/pci/00/00.0",
        "/proc/irq/1/smp_affinity",
        "/proc/driver/rtc",
        "/proc/fs/nfsd/threads",
        "/proc/scsi/scsi",
        "/proc/sys/fs/binfmt_misc/register",
        "/proc/sys/net/ipv4/ip_forward",
        "/proc/sys/vm/drop_caches",
        "/proc/sys/kernel/core_pattern",
        "/proc/sys/kernel/sysrq",
        "/proc/sys/kernel/seccomp/actions_logged",
        "/sys/kernel/uevent_helper",
        "/sys/module/printk/parameters/time",
        "/sys/power/state",
        "/sys/fs/bpf/map",
        "/sys/fs/ceph/setting",
    ];

    assert_access("r", &paths);
}

#[test]
fn names_that_resemble_an_exception_are_read_only() {
    for (directory, exception) in [("/sys", "fs"), ("/sys/fs", "cgroup"), ("/proc/sys", "kernel")] {
        let prefixes = (1..exception.len()).map(|length| exception[..length].to_owned());
        let variants = (0..=exception.len()).map(|length| format!("{}x", &exception[..length]));

        for name in prefixes.chain(variants) {
            assert_access("r", &[&format!("{directory}/{name}/setting")]);
        }
    }

    assert_access("r", &["/proc/sys/kernel/s", "/proc/sys/kernel/sh", "/proc/sys/kernel/shx"]);
}

#[test]
fn node_secrets_are_inaccessible() {
    let paths = [
        "/proc/kcore",
        "/proc/sysrq-trigger",
        "/sys/kernel/security/apparmor/profiles",
        "/sys/firmware/dmi/tables/DMI",
        "/sys/devices/virtual/powercap/intel-rapl/intel-rapl:0/energy_uj",
    ];

    assert_access("", &paths);
}
