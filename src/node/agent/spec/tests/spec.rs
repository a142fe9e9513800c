//! Tests for DNS settings, security contexts, hostnames and image references.

use crate::spec::pod::hostname;
use crate::spec::security::security;
use crate::spec::{DnsSettings, image_reference, pod_spec, resolv_conf};
use k8s_openapi::api::core::v1::{Container, Pod};
use serde_json::{Value, json};

fn pod(spec: Value) -> Pod {
    serde_json::from_value(json!({"metadata": {"name": "p", "namespace": "ns", "uid": "u"}, "spec": spec})).unwrap()
}

fn resolver() -> DnsSettings {
    let host = "# made\nsearch corp.example\nnameserver 9.9.9.9\noptions edns0\n".to_owned();
    DnsSettings { cluster: "10.96.0.10".parse().unwrap(), domain: "cluster.local".to_owned(), host }
}

#[test]
fn resolv_conf_follows_dns_policy() {
    let containers = json!([{"name": "c"}]);
    let cluster = "search ns.svc.cluster.local svc.cluster.local cluster.local corp.example\nnameserver 10.96.0.10\noptions ndots:5\n";
    let host = "search corp.example\nnameserver 9.9.9.9\noptions edns0\n";

    for (spec, expected) in [
        (json!({"containers": containers}), cluster),
        (json!({"containers": containers, "dnsPolicy": "Default"}), host),
        (json!({"containers": containers, "hostNetwork": true, "dnsPolicy": "ClusterFirst"}), host),
        (json!({"containers": containers, "hostNetwork": true, "dnsPolicy": "ClusterFirstWithHostNet"}), cluster),
        (
            json!({"containers": containers, "dnsPolicy": "None", "dnsConfig": {"nameservers": ["1.1.1.1"], "searches": ["x"],
                "options": [{"name": "ndots", "value": "2"}, {"name": "edns0"}]}}),
            "search x\nnameserver 1.1.1.1\noptions ndots:2 edns0\n",
        ),
        (
            json!({"containers": containers, "dnsConfig": {"options": [{"name": "ndots", "value": "1"}]}}),
            "search ns.svc.cluster.local svc.cluster.local cluster.local corp.example\nnameserver 10.96.0.10\noptions ndots:1\n",
        ),
    ] {
        assert_eq!(resolv_conf(&pod(spec.clone()), &resolver()), expected, "{spec}");
    }
}

#[test]
fn host_loopback_servers_are_dropped_for_pod_network() {
    let conf = |host: &str, spec: Value| resolv_conf(&pod(spec), &DnsSettings { host: host.to_owned(), ..resolver() });
    let own = json!({"dnsPolicy": "Default", "containers": []});
    let hosts = json!({"dnsPolicy": "Default", "hostNetwork": true, "containers": []});
    let both = "nameserver 127.0.0.53\nnameserver 9.9.9.9\n";
    assert_eq!(conf(both, own.clone()), "nameserver 9.9.9.9\n");
    assert_eq!(conf(both, hosts), both);
    assert_eq!(conf("nameserver 127.0.0.53\n", own), "nameserver 10.96.0.10\n");
}

#[test]
fn strict_policy_omits_image_groups() {
    let strict = |policy: Value| {
        let context = json!({"supplementalGroups": [7], "fsGroup": 8, "supplementalGroupsPolicy": policy});
        let pod = pod(json!({"securityContext": context, "containers": [{"name": "c"}]}));
        let settings = security(&pod, &pod.spec.as_ref().unwrap().containers[0]).unwrap();
        assert_eq!(settings.supplemental_groups, [7, 8]);
        settings.strict_groups
    };
    assert_eq!([strict(json!("Strict")), strict(json!("Merge")), strict(Value::Null)], [true, false, false]);
}

#[test]
fn only_namespaced_sysctls_are_allowed() {
    let build = |name: &str, host_flag: &str| {
        let mut spec = json!({"containers": [], "securityContext": {"sysctls": [{"name": name, "value": "1"}]}});
        spec[host_flag] = json!(true);
        pod_spec(&pod(spec), "n1", None, &resolver(), false).map(|spec| spec.sysctls).map_err(|error| error.to_string())
    };

    for (name, host_flag, allowed) in [
        ("net.core.somaxconn", "hostIPC", true),
        ("net/ipv4/ip_unprivileged_port_start", "hostIPC", true),
        ("kernel.shm_rmid_forced", "hostNetwork", true),
        ("net.core.somaxconn", "hostNetwork", false),
        ("kernel.sem", "hostIPC", false),
        ("vm.max_map_count", "hostPID", false),
        ("kernel.core_pattern", "hostPID", false),
        ("kernel/core_pattern", "hostPID", false),
    ] {
        let dotted = name.replace('/', ".");
        match build(name, host_flag) {
            Ok(sysctls) => assert!(allowed && sysctls == [(dotted, "1".to_owned())], "{name} {host_flag}: {sysctls:?}"),
            Err(error) => {
                assert!(
                    !allowed && error.contains(&format!("forbidden sysctl: \"{dotted}\"")),
                    "{name} {host_flag}: {error}"
                )
            }
        }
    }
}

#[test]
fn sysctl_names_keep_dot_in_interface_name() {
    let with_sysctl =
        |name: &str| pod(json!({"containers": [], "securityContext": {"sysctls": [{"name": name, "value": "1"}]}}));

    for (name, normalized) in [
        ("net/ipv4/conf/eth0.100/forwarding", "net.ipv4.conf.eth0/100.forwarding"),
        ("net.ipv4.conf.eth0/100.forwarding", "net.ipv4.conf.eth0/100.forwarding"),
        ("net/ipv6/neigh/eth0.100/gc_stale_time", "net.ipv6.neigh.eth0/100.gc_stale_time"),
        ("net/ipv4/conf/eth0/forwarding", "net.ipv4.conf.eth0.forwarding"),
        ("net.ipv4.conf.eth0/forwarding", "net.ipv4.conf.eth0.forwarding"),
        ("net/core.somaxconn", "net.core.somaxconn"),
    ] {
        let spec = pod_spec(&with_sysctl(name), "n1", None, &resolver(), false).unwrap();
        assert_eq!(spec.sysctls, [(normalized.to_owned(), "1".to_owned())], "{name}");
    }

    let allowed_unsafe_sysctls = Some(vec!["net/ipv4/conf/eth0.100/*".to_owned()]);
    let config = raftsman_config::KubeletConfig { allowed_unsafe_sysctls, ..Default::default() };
    assert!(crate::spec::unlisted_sysctl(&with_sysctl("net.ipv4.conf.eth0/100.forwarding"), &config).is_none());
    assert!(crate::spec::unlisted_sysctl(&with_sysctl("net.ipv4.conf.eth0/200.forwarding"), &config).is_some());
}

#[test]
fn images_without_tag_are_latest() {
    for (image, expected) in [
        ("a", "a:latest"),
        ("a:1", "a:1"),
        ("host:5000/a", "host:5000/a:latest"),
        ("host:5000/a:1", "host:5000/a:1"),
        ("a@sha256:00", "a@sha256:00"),
    ] {
        let container = Container { image: Some(image.to_owned()), ..Container::default() };
        assert_eq!(image_reference(&container), expected);
    }
}

#[test]
fn hostnames_are_truncated_and_overridden() {
    let mut long = pod(json!({"containers": []}));
    long.metadata.name = Some(format!("{}-x", "a".repeat(62)));
    assert_eq!(hostname(&long), "a".repeat(62));
    assert_eq!(hostname(&pod(json!({"hostname": "h", "containers": []}))), "h");

    let spec =
        pod_spec(&pod(json!({"hostNetwork": true, "containers": []})), "n1", Some(9), &resolver(), false).unwrap();
    assert_eq!((spec.hostname.as_str(), spec.fqdn, spec.pids), ("n1", None, Some(9)));

    let sub = pod(json!({"hostname": "h", "subdomain": "s", "containers": []}));
    let spec = pod_spec(&sub, "n1", None, &resolver(), false).unwrap();
    assert_eq!((spec.hostname.as_str(), spec.fqdn.as_deref()), ("h", Some("h.s.ns.svc.cluster.local")));

    let named = json!({"hostname": "h", "subdomain": "s", "hostnameOverride": "a.b.example", "containers": []});
    let spec = pod_spec(&pod(named), "n1", None, &resolver(), false).unwrap();
    assert_eq!((spec.hostname.as_str(), spec.fqdn), ("a.b.example", None));

    let bad = pod(json!({"hostAliases": [{"ip": "x", "hostnames": ["a"]}], "containers": []}));
    assert_eq!(
        pod_spec(&bad, "n1", None, &resolver(), false).unwrap_err().to_string(),
        "hostAliases: \"x\" is not a valid IP address"
    );
}

#[test]
fn set_hostname_as_fqdn_respects_kernel_limit() {
    let named = |hostname: &str, subdomain: &str| {
        let spec = json!({"hostname": hostname, "subdomain": subdomain, "setHostnameAsFQDN": true, "containers": []});
        let result = pod_spec(&pod(spec), "n1", None, &resolver(), false);
        result.map_or_else(|error| error.to_string(), |spec| spec.nodename().to_owned())
    };
    assert_eq!([named("h", "s"), named("h", "")], ["h.s.ns.svc.cluster.local", "h"]);
    assert_eq!(named(&"h".repeat(41), "s").len(), 64);
    assert!(named(&"h".repeat(42), "s").ends_with("is too long (64 characters is the max, 65 characters requested)"));
}
