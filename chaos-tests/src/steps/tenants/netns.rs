//! Runs commands and opens sockets in the network namespace of a host or a pod.

use super::user::{User, text_at};
use crate::cluster::Cluster;
use crate::lab::run;
use crate::steps::machine::init_pid;
use anyhow::{Context, Result};
use nix::sched::{CloneFlags, setns};
use std::fs::File;
use std::net::{Ipv4Addr, UdpSocket};

/// A network namespace, by its path.
#[derive(Debug)]
pub struct Netns(String);

impl Netns {
    pub fn of_host(c: &Cluster, host: &str) -> Self {
        Self(format!("/run/netns/{}-{host}", c.name))
    }

    /// That of the user's pod `web`.
    pub fn of_web_pod(user: &User) -> Result<Self> {
        let pod = user.get("pods", "web")?;

        Ok(Self(format!("/proc/{}/ns/net", init_pid(text_at(&pod, "/metadata/uid")?)?)))
    }

    /// Calls `work` on a thread that enters the namespace. A socket that it opens stays there.
    pub fn enter<T: Send>(&self, work: impl FnOnce() -> T + Send) -> Result<T> {
        let entered = || {
            setns(File::open(&self.0)?, CloneFlags::CLONE_NEWNET)?;
            anyhow::Ok(work())
        };

        let result = std::thread::scope(|scope| scope.spawn(entered).join());
        result.unwrap_or_else(|panic| std::panic::resume_unwind(panic)).with_context(|| format!("enter {}", self.0))
    }

    pub fn udp_socket(&self) -> Result<UdpSocket> {
        Ok(self.enter(|| UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)))??)
    }
}

/// Runs a shell script in a host's network namespace.
pub fn on_host(c: &Cluster, host: &str, script: &str) -> Result<String> {
    run("nsenter", &[&format!("--net={}", Netns::of_host(c, host).0), "sh", "-ec", script])
}
