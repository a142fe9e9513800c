//! Operations on an nftables table, and their netlink messages.

use crate::interface::IpFamily;
use crate::nft::attr::Attrs;
use crate::nft::expr::{Expr, Verdict};
use std::borrow::Cow;
use std::fmt;

/// Where a base chain hooks in: `NF_INET_*`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Hook {
    /// `NF_INET_PRE_ROUTING`.
    Prerouting = 0,
    /// `NF_INET_LOCAL_IN`.
    Input = 1,
    /// `NF_INET_FORWARD`.
    Forward = 2,
    /// `NF_INET_LOCAL_OUT`.
    Output = 3,
    /// `NF_INET_POST_ROUTING`.
    Postrouting = 4,
}

/// The hook registration of a base chain.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BaseChain {
    /// `nat` or `filter`.
    pub kind: &'static str,
    pub hook: Hook,
    /// Order among the hook's chains.
    pub priority: i32,
}

/// A base chain's verdict for packets that no rule decides: `NF_DROP` or `NF_ACCEPT`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ChainPolicy {
    Drop = 0,
    Accept = 1,
}

/// Where the chain of [`Op::AddFilterChain`] hooks in.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FilterHook {
    /// In an `ip` or `ip6` table.
    Ip(Hook),
    /// `NF_NETDEV_INGRESS` of the named interface, in a `netdev` table.
    Ingress(String),
    /// `NF_NETDEV_EGRESS` of the named interface, in a `netdev` table.
    Egress(String),
}

impl FilterHook {
    fn encode(&self, attrs: &mut Attrs) {
        let (number, interface) = match self {
            Self::Ip(hook) => (*hook as u32, None),
            Self::Ingress(interface) => (0, Some(interface)),
            Self::Egress(interface) => (1, Some(interface)),
        };
        attrs.be32(1, number).be32(2, 0);
        if let Some(interface) = interface {
            attrs.text(3, interface);
        }
    }
}

/// An nft data type with its ID from nftables' `datatypes`, so that the nft tool can list raftsman's sets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DataType {
    /// `ipv4_addr`.
    Ipv4Addr = 7,
    /// `ipv6_addr`.
    Ipv6Addr = 8,
    /// `inet_proto`.
    InetProto = 12,
    /// `inet_service`.
    InetService = 13,
    /// `mark`: a 32-bit number in the host's byte order.
    Mark = 19,
}

impl DataType {
    pub fn address(family: IpFamily) -> Self {
        match family {
            IpFamily::V4 => Self::Ipv4Addr,
            IpFamily::V6 => Self::Ipv6Addr,
        }
    }

    /// Size within a concatenation, where each part is aligned to a register.
    fn size(self) -> u32 {
        if self == Self::Ipv6Addr { 16 } else { 4 }
    }
}

/// The kind of a set or map.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SetKind {
    /// Keys only.
    Set,
    /// An interval set: keys start intervals, and keys with [`Data::IntervalEnd`] end them.
    Intervals,
    /// Values.
    Map(Vec<DataType>),
    /// Verdicts.
    VerdictMap,
    /// A map of at most `size` expiring elements, which rules insert.
    Dynamic { data: Vec<DataType>, size: u32 },
}

/// A named set or map.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Set {
    pub name: Cow<'static, str>,
    /// The key's parts, each padded to four bytes.
    pub key: Vec<DataType>,
    pub kind: SetKind,
}

/// An element's value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Data {
    /// Bytes for registers.
    Value(Vec<u8>),
    Verdict(Verdict),
    /// Marks the key as the exclusive end of the preceding interval.
    IntervalEnd,
}

/// An element to add.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Element {
    pub key: Vec<u8>,
    /// The value, in maps.
    pub data: Option<Data>,
    pub expiry: Option<Expiry>,
}

/// When the kernel removes an element.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Expiry {
    pub timeout_ms: u64,
    pub remaining_ms: u64,
}

/// An operation on a table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Op {
    /// Creates the table if it is absent, with [`TABLE_COMMENT`].
    AddTable,
    /// Creates the table if it is absent, without that comment: for a table that nothing reconciles.
    AddUnmanagedTable,
    /// Creates a table that only this socket may change, and that the kernel deletes when the socket is closed.
    AddOwnedTable,
    /// Deletes the table and its contents.
    DeleteTable,
    /// Creates a chain.
    AddChain { name: String, base: Option<BaseChain> },
    /// Creates a base chain of type `filter` with priority 0 and an explicit policy.
    AddFilterChain { name: String, hook: FilterHook, policy: ChainPolicy },
    /// Deletes a chain and its rules. Fails if it is still referenced.
    DeleteChain { name: String },
    /// Deletes a chain's rules.
    FlushChain { name: String },
    /// Appends a rule.
    AddRule { chain: String, exprs: Vec<Expr> },
    /// Prepends a rule to its chain, with a comment that `nft list` shows.
    InsertRule { chain: String, exprs: Vec<Expr>, comment: String },
    /// Deletes a rule by its handle.
    DeleteRule { chain: String, handle: u64 },
    /// Creates a set.
    AddSet(Set),
    /// Deletes a set and its elements. Fails if a rule still references it.
    DeleteSet { name: String },
    /// Adds elements. An existing key with the same value is not an error.
    AddElements { set: Cow<'static, str>, elements: Vec<Element> },
    /// Deletes elements; an unknown key is an error.
    DeleteElements { set: Cow<'static, str>, keys: Vec<Vec<u8>> },
}

impl fmt::Display for Op {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::AddTable | Self::AddUnmanagedTable | Self::AddOwnedTable => write!(f, "add the table"),
            Self::DeleteTable => write!(f, "delete the table"),
            Self::AddChain { name, .. } | Self::AddFilterChain { name, .. } => write!(f, "add chain {name}"),
            Self::FlushChain { name } => write!(f, "flush chain {name}"),
            Self::DeleteChain { name } => write!(f, "delete chain {name}"),
            Self::AddRule { chain, exprs } => {
                let names: Vec<&str> = exprs.iter().map(Expr::name).collect();
                write!(f, "add a rule ({}) to chain {chain}", names.join(" "))
            }
            Self::InsertRule { chain, .. } => write!(f, "insert a rule into chain {chain}"),
            Self::DeleteRule { chain, handle } => write!(f, "delete rule {handle} of chain {chain}"),
            Self::AddSet(set) => write!(f, "add set {}", set.name),
            Self::DeleteSet { name } => write!(f, "delete set {name}"),
            Self::AddElements { set, elements } => {
                write!(f, "add {} elements to {set}", elements.len())
            }
            Self::DeleteElements { set, keys } => {
                write!(f, "delete {} elements of {set}", keys.len())
            }
        }
    }
}

/// The comment of raftsman's tables in `nft list ruleset`.
pub const TABLE_COMMENT: &str = "kept by raftsman: changes are undone";

/// Element lists are split at this size, because an attribute's length field has 16 bits.
const MAX_ELEMENT_LIST_BYTES: usize = 48 * 1024;
const CREATE: u16 = 0x400;
const APPEND: u16 = 0x800;
/// `NFT_TABLE_F_OWNER`.
const TABLE_OWNER: u32 = 0x2;

/// One message of a batch: its type, flags in addition to `NLM_F_REQUEST`, and attributes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Message {
    /// `NFT_MSG_*`.
    pub kind: u8,
    /// `NLM_F_CREATE` and the like.
    pub flags: u16,
    pub attrs: Attrs,
}

impl Op {
    /// Encodes the operation on `table` as one message, or several for long element lists.
    pub fn messages(&self, table: &str) -> Vec<Message> {
        let single = |kind: u8, flags: u16, fill: &dyn Fn(&mut Attrs)| {
            let mut attrs = Attrs::default();
            attrs.text(1, table);
            fill(&mut attrs);
            vec![Message { kind, flags, attrs }]
        };

        match self {
            Self::AddTable => single(0, CREATE, &|a| {
                a.bytes(6, &encode_comment(TABLE_COMMENT));
            }),
            Self::AddUnmanagedTable => single(0, CREATE, &|_| {}),
            Self::AddOwnedTable => single(0, CREATE, &|a| {
                a.be32(2, TABLE_OWNER);
            }),
            Self::DeleteTable => single(2, 0, &|_| {}),
            Self::AddChain { name, base } => single(3, CREATE, &|a| {
                a.text(3, name);
                if let Some(base) = base {
                    a.nest(4, |a| {
                        a.be32(1, base.hook as u32).bytes(2, &base.priority.to_be_bytes());
                    });
                    a.be32(5, 1).text(7, base.kind);
                }
            }),
            Self::AddFilterChain { name, hook, policy } => single(3, CREATE, &|a| {
                a.text(3, name).nest(4, |a| hook.encode(a)).be32(5, *policy as u32).text(7, "filter");
            }),
            Self::FlushChain { name } => single(8, 0, &|a| {
                a.text(2, name);
            }),
            Self::DeleteChain { name } => single(5, 0, &|a| {
                a.text(3, name);
            }),
            Self::AddRule { chain, exprs } => single(6, CREATE | APPEND, &|a| {
                a.text(2, chain).nest(4, |a| exprs.iter().for_each(|e| e.encode(a)));
            }),
            Self::InsertRule { chain, exprs, comment } => single(6, CREATE, &|a| {
                a.text(2, chain).nest(4, |a| exprs.iter().for_each(|e| e.encode(a))).bytes(7, &encode_comment(comment));
            }),
            Self::DeleteRule { chain, handle } => single(8, 0, &|a| {
                a.text(2, chain).be64(3, *handle);
            }),
            Self::AddSet(set) => single(9, CREATE, &|a| set.encode(a)),
            Self::DeleteSet { name } => single(11, 0, &|a| {
                a.text(2, name);
            }),
            Self::AddElements { set, elements } => {
                element_messages(table, set, 12, CREATE, elements.iter().map(|e| move |a: &mut Attrs| e.encode(a)))
            }
            Self::DeleteElements { set, keys } => {
                element_messages(table, set, 14, 0, keys.iter().map(|k| move |a: &mut Attrs| encode_key(a, k)))
            }
        }
    }
}

/// Encodes a comment as nft stores it in user data: type 0, length, NUL-terminated text.
fn encode_comment(comment: &str) -> Vec<u8> {
    let text = &comment.as_bytes()[..comment.len().min(127)];
    [&[0, text.len() as u8 + 1][..], text, &[0]].concat()
}

/// The comment in a rule's user data.
pub fn parse_comment(userdata: &[u8]) -> Option<String> {
    let [0, length, text @ ..] = userdata else { return None };
    let text = text.get(..usize::from(*length).checked_sub(1)?)?;
    String::from_utf8(text.to_vec()).ok()
}

fn encode_key(attrs: &mut Attrs, bytes: &[u8]) {
    attrs.nest(1, |a| {
        a.nest(1, |a| {
            a.bytes(1, bytes);
        });
    });
}

fn element_messages<F: Fn(&mut Attrs)>(
    table: &str,
    set: &str,
    kind: u8,
    flags: u16,
    elements: impl Iterator<Item = F>,
) -> Vec<Message> {
    let mut elements = elements.peekable();
    let mut messages = Vec::new();
    while elements.peek().is_some() {
        let mut attrs = Attrs::default();
        attrs.text(1, table).text(2, set).nest(3, |a| {
            let start = a.0.len();
            while a.0.len() - start < MAX_ELEMENT_LIST_BYTES {
                let Some(write) = elements.next() else { break };
                write(a);
            }
        });
        messages.push(Message { kind, flags, attrs });
    }

    messages
}

impl Element {
    fn encode(&self, attrs: &mut Attrs) {
        attrs.nest(1, |a| {
            a.nest(1, |a| {
                a.bytes(1, &self.key);
            });

            match &self.data {
                Some(Data::Value(bytes)) => {
                    a.nest(2, |a| {
                        a.bytes(1, bytes);
                    });
                }
                Some(Data::Verdict(verdict)) => {
                    a.nest(2, |a| verdict.encode(a));
                }
                Some(Data::IntervalEnd) => {
                    a.be32(3, 1);
                }
                None => {}
            }

            if let Some(Expiry { timeout_ms, remaining_ms }) = self.expiry {
                a.be64(4, timeout_ms).be64(5, remaining_ms);
            }
        });
    }
}

impl Set {
    fn encode(&self, a: &mut Attrs) {
        const INTERVAL: u32 = 0x4;
        const MAP: u32 = 0x8;
        const TIMEOUT: u32 = 0x10;
        const EVAL: u32 = 0x20;

        let flags = match self.kind {
            SetKind::Set => 0,
            SetKind::Intervals => INTERVAL,
            SetKind::Map(_) | SetKind::VerdictMap => MAP,
            SetKind::Dynamic { .. } => MAP | TIMEOUT | EVAL,
        };

        a.text(2, &self.name).be32(3, flags);
        a.be32(4, concat_type_id(&self.key)).be32(5, total_size(&self.key));
        match &self.kind {
            SetKind::Set | SetKind::Intervals => {}
            SetKind::Map(data) => {
                a.be32(6, concat_type_id(data)).be32(7, total_size(data));
            }
            SetKind::VerdictMap => {
                a.be32(6, 0xffff_ff00).be32(7, 16);
            }
            SetKind::Dynamic { data, size } => {
                a.be32(6, concat_type_id(data)).be32(7, total_size(data));
                a.nest(9, |a| {
                    a.be32(1, *size);
                });
            }
        }

        a.be32(10, self.name.bytes().fold(1, |id: u32, b| id.wrapping_mul(31).wrapping_add(u32::from(b))));
    }
}

fn total_size(parts: &[DataType]) -> u32 {
    if let [DataType::InetService] = parts {
        // Outside a concatenation there is no register padding.
        return 2;
    }
    parts.iter().map(|part| part.size()).sum()
}

/// nft packs the ids of a concatenation's parts into six bits each.
fn concat_type_id(parts: &[DataType]) -> u32 {
    parts.iter().fold(0, |id, part| (id << 6) | *part as u32)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::nft::attr::{attribute, attributes};

    fn elements(count: u32) -> Op {
        let element = |n: u32| Element { key: n.to_be_bytes().to_vec(), data: None, expiry: None };
        Op::AddElements { set: "hairpin".into(), elements: (0..count).map(element).collect() }
    }

    #[test]
    fn splits_long_element_lists_below_attribute_limit() {
        let messages = elements(10_000).messages("t");
        assert!(messages.len() > 1);
        let lists: Vec<&[u8]> = messages.iter().map(|m| attribute(&m.attrs.0, 3).unwrap()).collect();
        assert!(lists.iter().all(|list| list.len() < 64 * 1024 - 4));
        assert_eq!(lists.iter().map(|list| attributes(list).count()).sum::<usize>(), 10_000);
        assert!(elements(0).messages("t").is_empty());
    }

    #[test]
    fn filter_chain_names_its_interface_and_policy() {
        let hook = FilterHook::Egress("eth0".to_owned());
        let messages = Op::AddFilterChain { name: "out".to_owned(), hook, policy: ChainPolicy::Drop }.messages("t");
        let chain = &messages[0].attrs.0;
        let hook = attribute(chain, 4).unwrap();
        assert_eq!(attribute(hook, 1), Some(&[0, 0, 0, 1][..]));
        assert_eq!(attribute(hook, 3), Some(&b"eth0\0"[..]));
        assert_eq!(attribute(chain, 5), Some(&[0, 0, 0, 0][..]));
    }

    #[test]
    fn comments_are_read_back() {
        assert_eq!(parse_comment(&encode_comment("raftsman")).as_deref(), Some("raftsman"));
        assert_eq!(
            (parse_comment(&[]), parse_comment(&[0, 0]), parse_comment(&[0, 9, 1]), parse_comment(&[1, 1, 0])),
            (None, None, None, None)
        );
    }

    #[test]
    fn concatenated_types_have_nfts_ids() {
        // As `nft --debug=netlink` shows for ipv4_addr . inet_proto . inet_service.
        use DataType::{InetProto, InetService, Ipv4Addr};
        assert_eq!(concat_type_id(&[Ipv4Addr, InetProto, InetService]), (7 << 12) | (12 << 6) | 13);
    }
}
