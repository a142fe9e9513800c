//! Parses and selects the host's `resolv.conf`.

use std::net::IpAddr;

/// Returns `host`, unless it lists only a loopback stub and the stub's `upstream` file lists a real server.
pub fn choose_resolv_conf(host: String, upstream: impl FnOnce() -> String) -> String {
    let has_external_server = |text: &str| nameservers(text).any(|server| !is_loopback(server));
    if has_external_server(&host) {
        return host;
    }
    Some(upstream()).filter(|upstream| has_external_server(upstream)).unwrap_or(host)
}

/// Returns the `nameserver` entries of a `resolv.conf`.
pub fn nameservers(text: &str) -> impl Iterator<Item = &str> {
    text.lines().filter_map(|line| {
        let mut fields = line.split_whitespace();
        fields.next().filter(|field| *field == "nameserver").and_then(|_| fields.next())
    })
}

pub fn is_loopback(server: &str) -> bool {
    server.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefers_upstream_file_over_loopback_stub() {
        let stub = "nameserver 127.0.0.53\nsearch x\n";
        let real = "nameserver 9.9.9.9 # far\n";
        let chosen = |host: &str, upstream: &str| choose_resolv_conf(host.to_owned(), || upstream.to_owned());
        assert_eq!(chosen(stub, real), real);
        assert_eq!(chosen("", real), real);
        assert_eq!(chosen(real, "nameserver 1.1.1.1\n"), real);
        assert_eq!(chosen(stub, ""), stub);
        assert_eq!(chosen(stub, stub), stub);
        let both = "nameserver 127.0.0.1\nnameserver 9.9.9.9\n";
        assert_eq!(chosen(both, real), both);
    }

    #[test]
    fn parses_nameserver_lines() {
        let text = "nameserver\t1.1.1.1 # one\n#nameserver 2.2.2.2\nnameserver\nnameservers 3.3.3.3\n nameserver ::1\n";
        assert_eq!(nameservers(text).collect::<Vec<_>>(), ["1.1.1.1", "::1"]);
        assert!(is_loopback("::1") && is_loopback("127.0.0.53") && !is_loopback("9.9.9.9"));
    }
}
