//! The nf_tables expressions (`linux/netfilter/nf_tables.h`) that raftsman's rules use.

use crate::nft::attr::Attrs;
use crate::nft::socket::Family;

/// The number of the nth 32-bit register (`NFT_REG32_00` and on).
pub const fn reg(n: u32) -> u32 {
    8 + n
}

/// `NFT_REG_VERDICT`.
const VERDICT: u32 = 0;
const ELEM: u16 = 1;

/// The verdict of a rule or of a verdict map element.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    /// Let the packet pass this base chain.
    Accept,
    Drop,
    /// Return to the calling chain.
    Return,
    /// Evaluate another chain, then continue in this one.
    Jump(String),
    /// Continue in another chain without returning.
    Goto(String),
}

impl Verdict {
    /// Writes the nested attributes of a verdict.
    pub fn encode(&self, attrs: &mut Attrs) {
        let (code, chain) = match self {
            Self::Drop => (0, None),
            Self::Accept => (1, None),
            Self::Return => (-5, None),
            Self::Jump(chain) => (-3, Some(chain)),
            Self::Goto(chain) => (-4i32, Some(chain)),
        };
        attrs.nest(2, |a| {
            a.bytes(1, &code.to_be_bytes());
            if let Some(chain) = chain {
                a.text(2, chain);
            }
        });
    }
}

/// The header that a payload offset is relative to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Header {
    /// `NFT_PAYLOAD_NETWORK_HEADER`.
    Network = 1,
    /// `NFT_PAYLOAD_TRANSPORT_HEADER`.
    Transport = 2,
}

/// The checksum that covers a port.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Checksum {
    Tcp,
    Udp,
}

/// The packet metadata that `meta` loads or stores.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MetaKey {
    /// The packet's mark.
    Mark = 3,
    /// Name of the input interface, 16 bytes.
    InName = 6,
    /// Name of the output interface, 16 bytes.
    OutName = 7,
    /// Group ID of the sending socket.
    SocketGid = 11,
    /// The transport protocol's number.
    L4Proto = 16,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Expr {
    /// Loads bytes of the packet.
    Payload {
        dreg: u32,
        header: Header,
        offset: u32,
        len: u32,
    },
    /// Overwrites the port at `offset` in a TCP or UDP header, and corrects the checksum. Connection tracking is not involved.
    PortSet {
        sreg: u32,
        offset: u32,
        checksum: Checksum,
    },
    /// Loads a property of the packet.
    Meta {
        dreg: u32,
        key: MetaKey,
    },
    /// Sets a property of the packet.
    MetaSet {
        sreg: u32,
        key: MetaKey,
    },
    /// Loads the connection's state bits.
    CtState {
        dreg: u32,
    },
    /// Loads the connection's status bits.
    CtStatus {
        dreg: u32,
    },
    /// Loads the address type of the source or destination (`RTN_LOCAL` and so on).
    FibType {
        dreg: u32,
        source: bool,
    },
    /// Reverse path check: loads the input interface's index if the route to the source uses that interface, otherwise
    /// 0.
    FibReversePath {
        dreg: u32,
    },
    /// Matches if the register is equal (or not equal) to the bytes.
    Cmp {
        sreg: u32,
        equal: bool,
        data: Vec<u8>,
    },
    /// Loads a constant.
    Immediate {
        dreg: u32,
        data: Vec<u8>,
    },
    Verdict(Verdict),
    /// `dreg = (sreg & mask) ^ xor`.
    Bitwise {
        sreg: u32,
        dreg: u32,
        mask: Vec<u8>,
        xor: Vec<u8>,
    },
    /// Matches if the key is in the set.
    InSet {
        set: String,
        sreg: u32,
    },
    /// Loads the map's value for the key, or ends the rule if there is none.
    MapValue {
        map: String,
        sreg: u32,
        dreg: u32,
    },
    /// Applies the map's verdict for the key, or ends the rule if there is none.
    MapVerdict {
        map: String,
        sreg: u32,
    },
    /// Loads a random number from `offset` to `offset + modulus - 1`.
    Random {
        dreg: u32,
        modulus: u32,
        offset: u32,
    },
    /// Rewrites the destination.
    Dnat {
        family: Family,
        addr: u32,
        port: u32,
    },
    /// Rewrites the source's address, with a random port.
    Snat {
        family: Family,
        addr: u32,
    },
    /// Like [`Self::Snat`], but keeps the source port if it is free.
    SnatKeepingPort {
        family: Family,
        addr: u32,
    },
    /// Rewrites the source to the outgoing interface's address, with a random port.
    Masquerade,
    /// Like [`Self::Masquerade`], but keeps the source port if it is free.
    MasqueradeKeepingPort,
    /// Matches the packets that exceed a token bucket.
    RateOver {
        per_second: u32,
        burst: u32,
    },
    /// Matches while more than this many open connections have passed this rule.
    ConnectionsOver(u32),
    /// Counts packets and bytes.
    Counter,
    /// Rejects a TCP packet with RST.
    RejectTcp,
    /// Rejects with ICMP or ICMPv6 port unreachable.
    RejectIcmp {
        family: Family,
    },
    /// Inserts or refreshes a map element.
    MapUpdate {
        map: String,
        key: u32,
        data: u32,
        timeout_ms: u64,
    },
    /// Deletes a map element.
    MapDelete {
        map: String,
        key: u32,
        data: u32,
    },
}

/// `NF_NAT_RANGE_PROTO_RANDOM_FULLY`.
const RANDOM_FULLY: u32 = 16;

impl Expr {
    /// The expression's name in the kernel.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Payload { .. } | Self::PortSet { .. } => "payload",
            Self::Meta { .. } | Self::MetaSet { .. } => "meta",
            Self::CtState { .. } | Self::CtStatus { .. } => "ct",
            Self::FibType { .. } | Self::FibReversePath { .. } => "fib",
            Self::Cmp { .. } => "cmp",
            Self::Immediate { .. } | Self::Verdict(_) => "immediate",
            Self::Bitwise { .. } => "bitwise",
            Self::InSet { .. } | Self::MapValue { .. } | Self::MapVerdict { .. } => "lookup",
            Self::Random { .. } => "numgen",
            Self::Dnat { .. } | Self::Snat { .. } | Self::SnatKeepingPort { .. } => "nat",
            Self::Masquerade | Self::MasqueradeKeepingPort => "masq",
            Self::RateOver { .. } => "limit",
            Self::ConnectionsOver(_) => "connlimit",
            Self::Counter => "counter",
            Self::RejectTcp | Self::RejectIcmp { .. } => "reject",
            Self::MapUpdate { .. } | Self::MapDelete { .. } => "dynset",
        }
    }

    /// Writes the expression as one list element.
    pub fn encode(&self, attrs: &mut Attrs) {
        attrs.nest(ELEM, |a| {
            a.text(1, self.name());
            a.nest(2, |a| self.encode_data(a));
        });
    }

    fn encode_data(&self, a: &mut Attrs) {
        match self {
            Self::Payload { dreg, header, offset, len } => {
                a.be32(1, *dreg).be32(2, *header as u32).be32(3, *offset).be32(4, *len);
            }
            Self::PortSet { sreg, offset, checksum } => {
                a.be32(5, *sreg).be32(2, Header::Transport as u32).be32(3, *offset).be32(4, 2);
                match checksum {
                    // An internet checksum, and its offset.
                    Checksum::Tcp => a.be32(6, 1).be32(7, 16),
                    // `NFT_PAYLOAD_L4CSUM_PSEUDOHDR`, which leaves a datagram that has no checksum without one.
                    Checksum::Udp => a.be32(8, 1),
                };
            }
            Self::Meta { dreg, key } => {
                a.be32(1, *dreg).be32(2, *key as u32);
            }
            Self::MetaSet { sreg, key } => {
                a.be32(2, *key as u32).be32(3, *sreg);
            }
            Self::CtState { dreg } => {
                a.be32(1, *dreg).be32(2, 0);
            }
            Self::CtStatus { dreg } => {
                a.be32(1, *dreg).be32(2, 2);
            }
            Self::FibType { dreg, source } => {
                a.be32(1, *dreg).be32(2, 3).be32(3, if *source { 1 } else { 2 });
            }
            Self::FibReversePath { dreg } => {
                // Result: interface index. Flags: source address, incoming interface.
                a.be32(1, *dreg).be32(2, 1).be32(3, 1 | 8);
            }
            Self::Cmp { sreg, equal, data } => {
                a.be32(1, *sreg).be32(2, u32::from(!equal)).nest(3, |a| value(a, data));
            }
            Self::Immediate { dreg, data } => {
                a.be32(1, *dreg).nest(2, |a| value(a, data));
            }
            Self::Verdict(verdict) => {
                a.be32(1, VERDICT).nest(2, |a| verdict.encode(a));
            }
            Self::Bitwise { sreg, dreg, mask, xor } => {
                a.be32(1, *sreg).be32(2, *dreg).be32(3, mask.len() as u32);
                a.nest(4, |a| value(a, mask)).nest(5, |a| value(a, xor));
            }
            Self::InSet { set, sreg } => {
                a.text(1, set).be32(2, *sreg);
            }
            Self::MapValue { map, sreg, dreg } => {
                a.text(1, map).be32(2, *sreg).be32(3, *dreg);
            }
            Self::MapVerdict { map, sreg } => {
                a.text(1, map).be32(2, *sreg).be32(3, VERDICT);
            }
            Self::Random { dreg, modulus, offset } => {
                a.be32(1, *dreg).be32(2, *modulus).be32(3, 1).be32(4, *offset);
            }
            Self::Dnat { family, addr, port } => {
                a.be32(1, 1).be32(2, *family as u32).be32(3, *addr).be32(5, *port);
            }
            Self::Snat { family, addr } => {
                a.be32(1, 0).be32(2, *family as u32).be32(3, *addr).be32(7, RANDOM_FULLY);
            }
            Self::SnatKeepingPort { family, addr } => {
                a.be32(1, 0).be32(2, *family as u32).be32(3, *addr);
            }
            Self::Masquerade => {
                a.be32(1, RANDOM_FULLY);
            }
            Self::MasqueradeKeepingPort => {}
            Self::RateOver { per_second, burst } => {
                // Unit: one second. Type: packets. Flags: inverted.
                a.be64(1, u64::from(*per_second)).be64(2, 1).be32(3, *burst).be32(4, 0).be32(5, 1);
            }
            Self::ConnectionsOver(count) => {
                // Flags: inverted.
                a.be32(1, *count).be32(2, 1);
            }
            Self::Counter => {
                a.be64(1, 0).be64(2, 0);
            }
            Self::RejectTcp => {
                a.be32(1, 1).bytes(2, &[0]);
            }
            Self::RejectIcmp { family } => {
                a.be32(1, 0).bytes(2, &[if *family == Family::Ip6 { 4 } else { 3 }]);
            }
            Self::MapUpdate { map, key, data, timeout_ms } => {
                a.text(1, map).be32(3, 1).be32(4, *key).be32(5, *data).be64(6, *timeout_ms);
            }
            Self::MapDelete { map, key, data } => {
                a.text(1, map).be32(3, 2).be32(4, *key).be32(5, *data);
            }
        }
    }
}

fn value(attrs: &mut Attrs, data: &[u8]) {
    attrs.bytes(1, data);
}
