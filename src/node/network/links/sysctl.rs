//! Sysctls of the calling thread's network namespace.

use crate::interface::NetworkError;
use std::fs;
use std::io::ErrorKind;

/// Sets a value if it differs; a setting that the kernel does not have is an error.
pub fn set(name: &str, value: &str) -> Result<(), NetworkError> {
    let path = format!("/proc/sys/{name}");
    let failed = |error: std::io::Error| NetworkError::kernel(format!("set {path} to {value}"), error);
    if fs::read_to_string(&path).map_err(failed)?.trim() == value {
        return Ok(());
    }
    fs::write(&path, value).map_err(failed)
}

pub fn has_value(name: &str, value: &str) -> bool {
    fs::read_to_string(format!("/proc/sys/{name}")).is_ok_and(|current| current.trim() == value)
}

/// Sets a value if the kernel has the setting. Failures are only logged.
pub fn set_best_effort(name: &str, value: &str) -> Result<(), NetworkError> {
    match fs::write(format!("/proc/sys/{name}"), value) {
        Err(error) if error.kind() != ErrorKind::NotFound => {
            tracing::warn!(setting = name, value, %error, "failed to set sysctl");
        }
        _ => {}
    }
    Ok(())
}

/// Switches an interface to loose reverse path filtering, which allows asymmetric routing. Returns the previous value
/// if it was changed.
pub fn loosen_rp_filter(name: &str) -> Result<Option<String>, NetworkError> {
    let read = |name: &str| fs::read_to_string(format!("/proc/sys/net/ipv4/conf/{name}/rp_filter"));
    let value = |name: &str| read(name).map(|text| text.trim().to_owned()).unwrap_or_default();
    // The higher of the two values applies: 1 is strict, 2 is loose.
    let own = value(name);
    let all = value("all");
    if own == "2" || all == "2" || (own == "0" && all == "0") || own.is_empty() {
        return Ok(None);
    }
    set_best_effort(&format!("net/ipv4/conf/{name}/rp_filter"), "2")?;
    Ok(Some(own))
}

/// Sets the sysctls of an inter-node interface.
pub fn configure_overlay_interface(name: &str) -> Result<(), NetworkError> {
    set_best_effort(&format!("net/ipv4/conf/{name}/rp_filter"), "2")?;
    set_best_effort(&format!("net/ipv4/conf/{name}/send_redirects"), "0")?;
    // No router advertisements are expected there.
    set_best_effort(&format!("net/ipv6/conf/{name}/accept_ra"), "0")
}
