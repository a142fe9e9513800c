//! nf_tables over netlink: a small encoder of just what our rules need.

mod attr;
mod conntrack;
mod error;
mod events;
mod expr;
#[cfg(any(test, feature = "testing"))]
pub mod machine;
mod op;
mod socket;
mod table;

pub use attr::{Attrs, attribute, attributes};
pub use conntrack::{Destination, Flow, Flows, delete_flows, delete_flows_of};
pub use error::NftError;
pub use events::{TcpEvent, TcpEvents, established};
pub use expr::{Expr, Header, MetaKey, Verdict, reg};
pub use op::{Base, Data, DataType, Element, Hook, Op, Set, SetKind, TABLE_COMMENT, comment};
pub use socket::{Family, NftSocket, Received, received};
