//! Startup check of the host's own address and certificate, for `raftsman serve`.

use raftsman_config::HostConfig;
use std::net::UdpSocket;

/// Logs problems that will keep other hosts from trusting or reaching this one.
///
/// Never fatal: a node with a bad certificate must still run its existing pods.
pub fn check_host(config: &HostConfig) {
    if let Err(error) = UdpSocket::bind((config.address, 0)) {
        tracing::error!(
            address = %config.address, %error,
            "no interface of this host has the configured `address`; correct it and restart"
        );
    }

    let path = config.pki.dir.join("host.crt");
    let key = config.pki.dir.join("host.key");
    // Master and agent report unreadable files themselves.
    let (Ok(certificate), Ok(key)) = (std::fs::read_to_string(&path), std::fs::read_to_string(key)) else { return };

    for problem in raftsman_pki::diagnose(config, &certificate, &key, jiff::Timestamp::now().as_second()) {
        tracing::warn!(file = %path.display(), "{problem} (see \"Renewing certificates\" in docs/security.md)");
    }
}
