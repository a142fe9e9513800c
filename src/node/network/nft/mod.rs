//! nf_tables over netlink: a minimal encoder for raftsman's rules.

mod attr;
mod conntrack;
mod error;
mod events;
mod expr;
mod op;
#[cfg(any(test, feature = "testing"))]
pub mod simulator;
mod socket;
mod table;

pub use attr::{Attrs, attribute, attributes};
pub use conntrack::{Destination, Flow, FlowSelection, delete_flows, delete_flows_of, list_flows};
pub use error::NftError;
pub use events::{TcpEvent, TcpEvents, established_flows};
pub use expr::{Checksum, Expr, Header, MetaKey, Verdict, reg};
pub use op::{
    BaseChain, ChainPolicy, Data, DataType, Element, Expiry, FilterHook, Hook, Op, Set, SetKind, parse_comment,
};
pub use socket::{Family, NetlinkMessage, NftSocket, parse_messages};
