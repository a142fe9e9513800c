//! TCP connections in conntrack: a list of the established ones, and events when one is established or closed.

use crate::nft::attr::{Attrs, attribute};
use crate::nft::conntrack::{DELETE, Flow, GET, parse_flow};
use crate::nft::error::NftError;
use crate::nft::socket::{Family, NFGENMSG_LEN, NftSocket, parse_messages};
use libc::NETLINK_NETFILTER;
use netlink_sys::{AsyncSocket as _, AsyncSocketExt as _, SocketAddr, TokioSocket};
use nix::sys::socket::{setsockopt, sockopt};
use std::io;

/// `NF_NETLINK_CONNTRACK_UPDATE` and `NF_NETLINK_CONNTRACK_DESTROY`.
const GROUPS: u32 = 2 | 4;
/// `CTA_PROTOINFO`, `CTA_PROTOINFO_TCP` in it, and `CTA_PROTOINFO_TCP_STATE` in that.
const TCP_STATE_PATH: [u16; 3] = [4, 1, 1];
/// `TCP_CONNTRACK_ESTABLISHED`. The closing states have higher values.
const ESTABLISHED: u8 = 3;
/// Maximum number of datagrams read per call.
const MAX_BATCH: usize = 1024;
/// Longer than any event.
const RECEIVE_BUFFER_LEN: usize = 8192;

/// A connection entered or left the established state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TcpEvent {
    pub flow: Flow,
    pub established: bool,
}

/// The conntrack events of a network namespace. By default the kernel emits them only for connections that began while
/// there was a listener.
pub struct TcpEvents(TokioSocket);

impl TcpEvents {
    /// Listens in the calling thread's network namespace.
    pub fn open() -> io::Result<Self> {
        let socket = TokioSocket::new(NETLINK_NETFILTER)?;
        socket.socket_ref().bind(&SocketAddr::new(0, GROUPS))?;
        setsockopt(socket.socket_ref(), sockopt::RcvBufForce, &(8 << 20)).ok();
        Ok(Self(socket))
    }

    /// Waits for the next batch of events. It is empty if none of them was for TCP.
    ///
    /// # Errors
    /// `ENOBUFS`: the socket overflowed and events were lost.
    pub async fn next(&self) -> io::Result<Vec<TcpEvent>> {
        let mut events = Vec::new();
        let mut bytes = vec![0; RECEIVE_BUFFER_LEN];
        let mut length = self.0.recv(&mut bytes).await?;

        for count in 1.. {
            events.extend(
                parse_messages(&bytes[..length])
                    .filter_map(|message| parse_event(message.kind, message.body.get(NFGENMSG_LEN..)?)),
            );
            if count == MAX_BATCH {
                break;
            }

            length = match self.0.socket_ref().recv(&mut bytes, 0) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                read => read?,
            };
        }

        Ok(events)
    }
}

fn parse_event(kind: u16, body: &[u8]) -> Option<TcpEvent> {
    let flow = parse_flow(body).filter(|flow| i32::from(flow.protocol) == libc::IPPROTO_TCP)?;
    let established = kind != DELETE && tcp_state(body)? == ESTABLISHED;
    Some(TcpEvent { flow, established })
}

fn tcp_state(body: &[u8]) -> Option<u8> {
    TCP_STATE_PATH.iter().try_fold(body, |within, kind| attribute(within, *kind))?.first().copied()
}

/// Lists the established connections of both families that match `filter`.
pub fn established_flows(socket: &mut NftSocket, filter: impl Fn(&Flow) -> bool) -> Result<Vec<Flow>, NftError> {
    let mut flows = Vec::new();
    socket.dump(Family::Any, GET, &Attrs::default(), "list tracked connections", |_, body| {
        flows.extend(
            parse_event(GET, body).filter(|event| event.established && filter(&event.flow)).map(|event| event.flow),
        );
    })?;
    Ok(flows)
}
