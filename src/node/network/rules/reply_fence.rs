//! Deletes unreplied conntrack entries without breaking a connection that is being established.
//!
//! A handshake can complete between the dump that finds an entry and its deletion. Without the entry, the server's
//! packets are no longer translated, and a client that waits for a response hangs. So a temporary fence first drops the
//! replies to these handshakes. If a flow is still unreplied behind the fence, its client sees no reply until it is deleted.
//! A reply that is dropped before the second dump still marks its flow as replied, so that handshake completes with the
//! server's retransmission.

use crate::interface::IpFamily;
use crate::nft::{
    BaseChain, DataType, Destination, Element, Expr, Flow, FlowSelection, Header, Hook, MetaKey, NftError, NftSocket,
    Op, Set, SetKind, Verdict, delete_flows, list_flows, reg,
};
use crate::rules::encode::endpoint_bytes;
use crate::rules::parts::{Rule, address_registers, load_destination, load_source, number_is};
use std::collections::HashSet;

/// The replies to drop: source, source port, destination, destination port and protocol.
const REPLIES: &str = "fence";
/// The replies of an endpoint on the host's own network pass the output hook.
const CHAINS: [(&str, Hook); 2] = [("fence-prerouting", Hook::Prerouting), ("fence-output", Hook::Output)];
/// `NF_IP_PRI_MANGLE`: after conntrack has seen the packet, and before NAT rewrites it.
const PRIORITY: i32 = -150;
/// `IPS_ASSURED`: the handshake is complete.
const ASSURED: u32 = 1 << 2;
/// Until a transaction ends, the kernel holds a notification of about 4 KiB for each element.
const MAX_ELEMENTS_PER_COMMIT: usize = 2048;

/// Deletes the unreplied flows to `destinations` for which `is_stale` holds. The fence is part of `table`, so that the
/// table's next rebuild removes one that a killed process left.
pub fn delete_unreplied_flows(
    socket: &mut NftSocket,
    family: IpFamily,
    table: &str,
    destinations: &[Destination],
    is_stale: impl Fn(&Flow) -> bool,
) -> Result<(), NftError> {
    let is_candidate = |flow: &Flow| !flow.seen_reply && is_stale(flow);
    let fenced = list_flows(socket, family.into(), destinations, FlowSelection::Unreplied, is_candidate)?;
    if fenced.is_empty() {
        return Ok(());
    }

    socket.commit(family.into(), table, &add_fence(family))?;
    let mut batches = fenced.chunks(MAX_ELEMENTS_PER_COMMIT);
    let deleted =
        batches.try_for_each(|flows| socket.commit(family.into(), table, &[add_flows(flows)])).and_then(|()| {
            let fenced: HashSet<&Flow> = fenced.iter().collect();
            let is_fenced = |flow: &Flow| is_candidate(flow) && fenced.contains(flow);
            delete_flows(socket, family.into(), destinations, FlowSelection::Unreplied, is_fenced)
        });

    let removed = socket.commit(family.into(), table, &remove_fence());
    deleted.and(removed)
}

fn add_fence(family: IpFamily) -> Vec<Op> {
    let address = DataType::address(family);
    let key = vec![address, DataType::InetService, address, DataType::InetService, DataType::InetProto];
    let mut ops = vec![Op::AddSet(Set { name: REPLIES.into(), key, kind: SetKind::Set })];

    for (chain, hook) in CHAINS {
        let base = BaseChain { kind: "filter", hook, priority: PRIORITY };
        ops.push(Op::AddChain { name: chain.to_owned(), base: Some(base) });
        ops.push(Op::AddRule { chain: chain.to_owned(), exprs: drop_replies(family) });
    }

    ops
}

fn add_flows(flows: &[Flow]) -> Op {
    let elements = flows.iter().map(|flow| Element { key: reply_key(flow), data: None, expiry: None }).collect();
    Op::AddElements { set: REPLIES.into(), elements }
}

fn remove_fence() -> Vec<Op> {
    let chains = CHAINS.map(|(chain, _)| Op::DeleteChain { name: chain.to_owned() });
    chains.into_iter().chain([Op::DeleteSet { name: REPLIES.to_owned() }]).collect()
}

fn reply_key(flow: &Flow) -> Vec<u8> {
    [endpoint_bytes(flow.reply_source), endpoint_bytes(flow.reply_destination), vec![flow.protocol, 0, 0, 0]].concat()
}

fn drop_replies(family: IpFamily) -> Rule {
    let address = address_registers(family);
    let endpoint = address + 1;
    let load_port = |register, offset| Expr::Payload { dreg: reg(register), header: Header::Transport, offset, len: 2 };

    vec![
        // A connection that was established before the fence is not held up.
        Expr::CtStatus { dreg: reg(0) },
        Expr::Bitwise { sreg: reg(0), dreg: reg(0), mask: ASSURED.to_ne_bytes().to_vec(), xor: vec![0; 4] },
        number_is(0),
        load_source(family, 0),
        load_port(address, 0),
        load_destination(family, endpoint),
        load_port(endpoint + address, 2),
        Expr::Meta { dreg: reg(2 * endpoint), key: MetaKey::L4Proto },
        Expr::InSet { set: REPLIES.to_owned(), sreg: reg(0) },
        Expr::Verdict(Verdict::Drop),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;
    use std::io::{Read, Write};
    use std::net::{TcpListener, TcpStream, UdpSocket};
    use std::process::Command;
    use std::time::Duration;

    const TABLE: &str = "tracking";

    /// Runs `test` in a new network namespace with conntrack enabled. Needs root.
    fn in_namespace(family: IpFamily, test: impl FnOnce(&mut NftSocket) + Send) {
        let inside = || {
            nix::sched::unshare(nix::sched::CloneFlags::CLONE_NEWNET).unwrap();
            assert!(Command::new("ip").args(["link", "set", "lo", "up"]).status().unwrap().success());

            let mut socket = NftSocket::open().unwrap();
            let ops = [
                Op::AddTable,
                Op::AddChain { name: "enable".to_owned(), base: None },
                Op::AddRule { chain: "enable".to_owned(), exprs: vec![Expr::CtState { dreg: reg(0) }] },
            ];
            socket.commit(family.into(), TABLE, &ops).unwrap();

            test(&mut socket);
        };

        std::thread::scope(|scope| scope.spawn(inside).join().unwrap());
    }

    #[test]
    fn an_established_connection_passes_the_fence() {
        let family = IpFamily::V4;
        in_namespace(family, |socket| {
            let listener = TcpListener::bind((family.loopback(), 0)).unwrap();
            let address = listener.local_addr().unwrap();
            let mut client = TcpStream::connect(address).unwrap();
            let (mut server, _) = listener.accept().unwrap();

            let to = [Destination { protocol: 6, address: None, port: address.port() }];
            let flows = list_flows(socket, family.into(), &to, FlowSelection::All, |_| true).unwrap();
            assert_eq!(flows.len(), 1);
            socket.commit(family.into(), TABLE, &[add_fence(family), vec![add_flows(&flows)]].concat()).unwrap();

            server.write_all(b"x").unwrap();
            client.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
            client.read_exact(&mut [0]).unwrap();
        });
    }

    /// The server replies just after the given dump has reported its flow as unreplied. UDP lets the test choose that moment.
    #[test]
    fn a_flow_is_deleted_only_if_no_reply_got_through() {
        for (family, dump) in IpFamily::BOTH.into_iter().flat_map(|family| [(family, 1), (family, 2)]) {
            in_namespace(family, |socket| {
                let [client, bystander, server] = [(); 3].map(|()| UdpSocket::bind((family.loopback(), 0)).unwrap());
                let send = |from: &UdpSocket, to: &UdpSocket| from.send_to(b"x", to.local_addr().unwrap()).is_ok();
                assert!(send(&client, &server));

                let dumps = Cell::new(0);
                let replied = Cell::new(false);
                let reply_meanwhile = |_: &Flow| {
                    dumps.update(|count| count + 1);
                    if dumps.get() == dump {
                        replied.set(send(&server, &client));
                        assert!(send(&server, &bystander), "other flows are not fenced");
                    }
                    true
                };
                let to = [Destination { protocol: 17, address: None, port: server.local_addr().unwrap().port() }];
                delete_unreplied_flows(socket, family, TABLE, &to, reply_meanwhile).unwrap();

                let kept = !list_flows(socket, family.into(), &to, FlowSelection::All, |_| true).unwrap().is_empty();
                assert_eq!((replied.get(), kept), (dump == 1, dump == 1), "{family:?}, reply after dump {dump}");
                assert!(send(&server, &client), "the fence is gone");
                assert_eq!(socket.count_rules(family.into(), TABLE).unwrap(), 1);
            });
        }
    }
}
