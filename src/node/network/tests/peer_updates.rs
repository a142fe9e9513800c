//! Incremental updates of the peers, against a full one.

use crate::lab::{Host, Lab, run_tool};
use crate::traffic::{probe, tcp_server};
use raftsman_api::backend::{Backend, PublicKey, Reachability};
use raftsman_config::BackendName;
use raftsman_network::interface::{Network, PeerNode, PeerUpdate};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use std::collections::{BTreeMap, BTreeSet};

const BACKENDS: [BackendName; 3] = [BackendName::HostGw, BackendName::Vxlan, BackendName::Tunnel];

fn shell(host: &Host, script: &'static str) -> String {
    let output = host.netns.run(move || run_tool("sh", &["-ec", script]));
    assert!(output.status.success(), "{script}: {output:?}");

    String::from_utf8(output.stdout).unwrap()
}

/// The routes, rules, neighbours and forwarding entries that lead to peers.
fn kernel_state(host: &Host) -> BTreeSet<String> {
    let script = "for family in -4 -6; do ip $family route show table all proto 82; ip $family rule; done
                  ip neigh show nud permanent
                  bridge fdb show | sed -n '/ dst /p'";

    shell(host, script).lines().map(str::to_owned).collect()
}

/// Peers often take over each other's addresses, CIDRs and keys, and sometimes have the same at once.
fn random_peer(rng: &mut StdRng, number: u8, backend: BackendName) -> PeerNode {
    let [address, subnet, key] =
        [(); 3].map(|()| if rng.random_bool(0.75) { 100 + number } else { rng.random_range(100..110) });
    let accepts: BTreeSet<BackendName> = rng.random_bool(0.9).then_some(backend).into_iter().collect();
    let sends = if rng.random_bool(0.8) { accepts.clone() } else { BTreeSet::new() };
    let families = if rng.random_bool(0.8) { 2 } else { 1 };

    let ips = [format!("10.89.0.{address}"), format!("fd00:89::{address}")];
    let pod_cidrs = [format!("10.244.{subnet}.0/24"), format!("fd00:244:{subnet}::/64")];
    PeerNode {
        name: format!("p{number}"),
        ips: ips[..families].iter().map(|ip| ip.parse().unwrap()).collect(),
        pod_cidrs: pod_cidrs[..families].iter().map(|cidr| cidr.parse().unwrap()).collect(),
        reach: Reachability { sends, accepts, key: Some(PublicKey([key; 32])), problem: None },
        across_nat: rng.random_bool(0.1),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn changes_leave_what_a_full_update_leaves() {
    for (seed, backend) in (0..).zip(BACKENDS) {
        let lab = Lab::dual(1).await;
        let host = &lab.hosts[0];
        host.network.set_backend(&Backend { name: backend, ..Backend::default() }).await.unwrap();

        let mut rng = StdRng::seed_from_u64(seed);
        let mut peers: BTreeMap<String, PeerNode> = BTreeMap::new();

        for step in 0..120 {
            let mut changes = BTreeMap::new();
            for _ in 0..rng.random_range(1..3) {
                let number = rng.random_range(0..4);
                let peer = rng.random_bool(0.7).then(|| random_peer(&mut rng, number, backend));
                changes.insert(format!("p{number}"), peer);
            }

            peers.retain(|name, _| !changes.contains_key(name));
            peers.extend(changes.values().flatten().map(|peer| (peer.name.clone(), peer.clone())));
            host.network.set_peers(PeerUpdate::Changed(changes)).await.unwrap();

            if rng.random_bool(0.5) {
                let followed = (kernel_state(host), host.network.reach().await);
                host.network.set_peers(PeerUpdate::All(peers.values().cloned().collect())).await.unwrap();

                let rebuilt = (kernel_state(host), host.network.reach().await);
                assert_eq!(followed, rebuilt, "{backend}, seed {seed}, step {step}");
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_reaches_its_peer_and_leaves_the_others_to_the_repair() {
    for backend in BACKENDS {
        let lab = Lab::new(3).await;
        lab.switch_backend(backend).await;
        let host = &lab.hosts[0];
        let client = lab.pod(0, "client").await;
        let second = lab.pod(1, "second").await;
        let third = lab.pod(2, "third").await;
        tcp_server(&second.netns, "second", 8080);
        tcp_server(&third.netns, "third", 8080);

        let mut peers = lab.published_peers().await;
        let joining = peers.remove(2);
        host.network.set_peers(PeerUpdate::All(peers)).await.unwrap();
        shell(host, "ip route del 10.244.2.0/24");

        host.network.set_peers(PeerUpdate::Changed([(joining.name.clone(), Some(joining))].into())).await.unwrap();
        assert_eq!(probe(&client.netns, &format!("{}:8080", third.ip)).server, "third", "{backend}");
        assert_eq!(shell(host, "ip route show 10.244.2.0/24"), "", "{backend}: the update read all routes");

        host.network.verify().await.unwrap();
        for (pod, name) in [(&second, "second"), (&third, "third")] {
            assert_eq!(probe(&client.netns, &format!("{}:8080", pod.ip)).server, name, "{backend}");
        }
    }
}
