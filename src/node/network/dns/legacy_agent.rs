//! Legacy agent detection. The earliest agents serve DNS themselves. After a downgrade to one, it cannot bind the
//! address while the resolver process holds it, so the resolver exits.

use std::time::Duration;

/// A current agent connects to the resolver much sooner than this.
const DETECTION_DELAY_SECS: u32 = 15;

/// Returns `true` once an agent has listened on `port` for a while without connecting to the resolver. Returns `false`
/// as soon as `is_alone` does, which means that a current agent has connected.
pub async fn detect(port: u16, is_alone: impl Fn() -> bool) -> bool {
    let mut seconds = 0;
    while is_alone() {
        if seconds >= DETECTION_DELAY_SECS {
            return true;
        }

        tokio::time::sleep(Duration::from_secs(1)).await;
        let listens = ["tcp", "tcp6"].iter().any(|table| {
            let sockets = std::fs::read_to_string(format!("/proc/self/net/{table}")).unwrap_or_default();
            is_listening(&sockets, port)
        });
        seconds = if listens { seconds + 1 } else { 0 };
    }

    false
}

/// Whether a socket listens on `port`. `sockets` is in the format of `/proc/net/tcp`: `sl local_address rem_address st
/// …`, in hexadecimal.
fn is_listening(sockets: &str, port: u16) -> bool {
    const LISTEN: &str = "0A";
    let port_suffix = format!(":{port:04X}");
    sockets.lines().skip(1).any(|line| {
        let mut fields = line.split_whitespace().skip(1);
        fields.next().is_some_and(|local| local.ends_with(&port_suffix)) && fields.nth(1) == Some(LISTEN)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn matches_only_listening_sockets() {
        let sockets = "  sl  local_address rem_address   st tx_queue rx_queue\n   \
                       0: 1500590A:192D 00000000:0000 0A 00000000:00000000\n   \
                       1: 1500590A:D0F2 0100590A:192C 01 00000000:00000000\n";
        assert!(is_listening(sockets, 6445) && !is_listening(sockets, 6444) && !is_listening(sockets, 0xd0f2));
        assert!(!is_listening("", 6445));
    }
}
