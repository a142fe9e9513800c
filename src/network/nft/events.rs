//! TCP connections as connection tracking sees them: those that are established, and word of each that begins or ends.

use crate::nft::attr::{Attrs, attribute};
use crate::nft::conntrack::{DELETE, Flow, GET, flow};
use crate::nft::error::NftError;
use crate::nft::socket::{Family, GENMSG, NftSocket, received};
use netlink_sys::{AsyncSocket as _, AsyncSocketExt as _, SocketAddr, TokioSocket, protocols::NETLINK_NETFILTER};
use nix::sys::socket::{setsockopt, sockopt};
use std::io;

/// `NF_NETLINK_CONNTRACK_UPDATE` and `NF_NETLINK_CONNTRACK_DESTROY`.
const GROUPS: u32 = 2 | 4;
/// `CTA_PROTOINFO`, `CTA_PROTOINFO_TCP` in it, and `CTA_PROTOINFO_TCP_STATE` in that.
const STATE: [u16; 3] = [4, 1, 1];
/// `TCP_CONNTRACK_ESTABLISHED`; the states of closing follow it.
const ESTABLISHED: u8 = 3;
/// More events are not taken at once.
const BATCH: usize = 1024;
/// Longer than any event.
const LONGEST: usize = 8192;

/// A connection is established, or is no longer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TcpEvent {
    /// Which.
    pub flow: Flow,
    /// What it is now.
    pub established: bool,
}

/// Events of a network namespace. By default the kernel has them for connections that began while somebody listened.
pub struct TcpEvents(TokioSocket);

impl TcpEvents {
    /// Listens in the calling thread's network namespace.
    pub fn open() -> io::Result<Self> {
        let mut socket = TokioSocket::new(NETLINK_NETFILTER)?;
        socket.socket_mut().bind(&SocketAddr::new(0, GROUPS))?;
        setsockopt(socket.socket_ref(), sockopt::RcvBufForce, &(8 << 20)).ok();
        Ok(Self(socket))
    }

    /// What has come, maybe none of TCP.
    ///
    /// # Errors
    /// `ENOBUFS`: events came faster than they were taken, and some are lost.
    pub async fn next(&self) -> io::Result<Vec<TcpEvent>> {
        let (mut events, mut bytes) = (Vec::new(), Vec::with_capacity(LONGEST));
        self.0.recv(&mut bytes).await?;
        for taken in 1.. {
            events.extend(received(&bytes).filter_map(|message| event(message.kind, message.body.get(GENMSG..)?)));
            if taken == BATCH {
                break;
            }
            bytes.clear();
            match self.0.socket_ref().recv(&mut bytes, 0) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                read => read?,
            };
        }
        Ok(events)
    }
}

fn event(kind: u16, body: &[u8]) -> Option<TcpEvent> {
    let flow = flow(body).filter(|flow| i32::from(flow.protocol) == libc::IPPROTO_TCP)?;
    let established = kind != DELETE && state(body)? == ESTABLISHED;
    Some(TcpEvent { flow, established })
}

fn state(body: &[u8]) -> Option<u8> {
    STATE.iter().try_fold(body, |within, kind| attribute(within, *kind))?.first().copied()
}

/// The established connections that `wanted` picks, of both families.
pub fn established(socket: &mut NftSocket, wanted: impl Fn(&Flow) -> bool) -> Result<Vec<Flow>, NftError> {
    let mut found = Vec::new();
    socket.dump(Family::Any, GET, &Attrs::default(), "list tracked connections", |_, body| {
        found.extend(event(GET, body).filter(|one| one.established && wanted(&one.flow)).map(|one| one.flow));
    })?;
    Ok(found)
}
