//! Keeps a container from opening the host's console. libcgroups allows that device after all rules of the OCI spec, so root
//! in a container could create its node, and then read and write it.

use super::{Controller, Hierarchies, cgroup_path};
use libcgroups::v2::devices::bpf::prog;
use libcgroups::v2::devices::program::Program;
use libcontainer::oci_spec::runtime::{LinuxDeviceCgroup, LinuxDeviceType};
use std::fs::{self, File};
use std::io;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};
use std::path::Path;

/// libcgroups passes it on as a C string.
const LICENSE: &str = "Apache\0";

/// Call it after libcgroups has set up the container's cgroup. Creating the node stays allowed, as in runc.
pub(crate) fn deny_console(hierarchies: &Hierarchies, group: &str) -> io::Result<()> {
    let mut rule = LinuxDeviceCgroup::default();
    rule.set_allow(false);
    rule.set_typ(Some(LinuxDeviceType::C));
    rule.set_major(Some(5));
    rule.set_minor(Some(1));
    rule.set_access(Some("rw".to_owned()));

    if let Some(mount) = hierarchies.v2_mount().filter(|_| hierarchies.is_unified()) {
        return attach_filter(&cgroup_path(mount, group), rule);
    }

    match hierarchies.controller("devices") {
        Some(Controller { mount, is_v2: false }) => {
            fs::write(cgroup_path(mount, group).join("devices.deny"), rule.to_string())
        }
        _ => Ok(()),
    }
}

/// Adds a BPF program beside that of libcgroups. An access needs the consent of both.
#[allow(unsafe_code, reason = "libcgroups returns a raw descriptor")]
fn attach_filter(directory: &Path, rule: LinuxDeviceCgroup) -> io::Result<()> {
    let cgroup = File::open(directory)?;
    let program = Program::from_rules(&[rule], true).map_err(io::Error::other)?;

    let loaded = prog::load(LICENSE, program.bytecodes()).map_err(io::Error::other)?;
    // SAFETY: the descriptor is new, and nothing else owns it.
    let loaded = unsafe { OwnedFd::from_raw_fd(loaded) };

    prog::attach(loaded.as_raw_fd(), cgroup.as_raw_fd()).map_err(io::Error::other)
}
