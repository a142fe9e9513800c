//! Probes with real packets whether the host firewall lets pods reach each other and the resolver.

use super::LinuxNetwork;
use crate::firewall::{Chain, Firewall, FirewallException};
use crate::interface::{Blockage, DroppedTraffic, KernelError, Network as _, NetworkError, PodInterface};
use crate::links::ScratchNamespace;
use crate::rules::FamilyConfig;
use ipnet::IpNet;
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::time::Duration;

/// Prefix of the pod UIDs under which the probe's namespaces are attached.
pub(super) const PROBE_UID_PREFIX: &str = "trial-";
/// Allows for one SYN retransmission after a second. A connection that takes longer counts as dropped.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(2500);
const DNS_TIMEOUT: Duration = Duration::from_millis(1250);
/// How long to wait for a resolver that may not have loaded the Services yet. This delays the node's start.
const SERVING_TIMEOUT: Duration = Duration::from_millis(50);
/// A DNS header without a question, which the resolver rejects at once.
const EMPTY_QUERY: [u8; 12] = [0; 12];
/// Comments of raftsman's rules in the iptables filter table.
const TAG: &str = "raftsman: pods";
const DNS_TAG: &str = "raftsman: DNS of pods";

/// Which kinds of traffic passed the probe.
#[derive(Clone, Copy)]
struct ProbeResult {
    forwarding: bool,
    dns: bool,
    /// False if the resolver did not serve yet, so that DNS was probed over TCP only.
    is_complete: bool,
}

impl ProbeResult {
    fn passes(self) -> bool {
        self.forwarding && self.dns
    }
}

impl LinuxNetwork {
    /// Only success is cached: a firewall can be fixed in ways that its list of chains does not show.
    pub(super) async fn check_forwarding(&self) -> Result<(), NetworkError> {
        let mut passing_with = self.verified_chains.lock().await;
        let is_modified = self.monitor.take_firewall_modified();
        let (chains, legacy) = self.foreign_chains().await?;

        // The rules of iptables-legacy cannot be seen at all.
        if !legacy && !is_modified && passing_with.as_ref() == Some(&chains) {
            return Ok(());
        }

        *passing_with = None;
        let configs = self.pods.lock().await.uplink()?.families;
        let mut outcome = self.probe(&configs).await?;
        if outcome.passes() {
            // Cache the chains as listed before the probe, so that a change during it triggers another.
            *passing_with = outcome.is_complete.then_some(chains);
            return Ok(());
        }

        let opened = self.open_firewall(outcome, &configs).await?;
        if !opened.is_empty() {
            outcome = self.probe(&configs).await?;
        }

        if !outcome.passes() {
            return Err(NetworkError::Blocked(describe_blockage(outcome, &chains, legacy, &configs)));
        }

        tracing::info!(
            chains = opened.join(","),
            "the host's firewall dropped packets of pods; iptables accepts them now"
        );
        Ok(())
    }

    pub(super) async fn revoke_firewall_exceptions(&self) -> Result<(), NetworkError> {
        *self.verified_chains.lock().await = None;
        self.with_firewall(|firewall| firewall.revoke(TAG).and(firewall.revoke(DNS_TAG))).await
    }

    /// Accepts in the iptables filter table what the probe found blocked. Returns the chains that hold the new rules.
    async fn open_firewall(&self, outcome: ProbeResult, configs: &[FamilyConfig]) -> Result<Vec<String>, NetworkError> {
        let mut opened = Vec::new();
        if !outcome.forwarding {
            let both_ways = configs.iter().flat_map(|config| {
                [FirewallException::From(config.cluster_cidr), FirewallException::To(config.cluster_cidr)]
            });
            let exceptions: Vec<FirewallException> = both_ways.collect();
            opened.extend(self.with_firewall(move |firewall| firewall.allow(TAG, &exceptions)).await?);
        }

        if !outcome.dns {
            // By address alone: older iptables programs misread native port matches. Our own table rejects the other ports.
            let to_resolver =
                |config: &FamilyConfig| Some(FirewallException::Between(config.cluster_cidr, config.resolver?.into()));
            let exceptions: Vec<FirewallException> = configs.iter().filter_map(to_resolver).collect();
            opened.extend(self.with_firewall(move |firewall| firewall.allow_input(DNS_TAG, &exceptions)).await?);
        }

        Ok(opened)
    }

    /// Sends packets from two namespaces that are attached as pods are.
    async fn probe(&self, configs: &[FamilyConfig]) -> Result<ProbeResult, NetworkError> {
        let namespaces = [ScratchNamespace::new().await?, ScratchNamespace::new().await?];
        let outcome = self.run_probe(&namespaces, configs.iter().find_map(|config| config.resolver)).await;
        for name in ["a", "b"] {
            self.detach(&format!("{PROBE_UID_PREFIX}{name}")).await?;
        }
        match outcome {
            // All addresses are in use, by pods that would reveal a problem themselves.
            Err(NetworkError::Exhausted(_)) => Ok(ProbeResult { forwarding: true, dns: true, is_complete: true }),
            outcome => outcome,
        }
    }

    async fn run_probe(
        &self,
        [from, to]: &[ScratchNamespace; 2],
        resolver: Option<IpAddr>,
    ) -> Result<ProbeResult, NetworkError> {
        let interface = |scratch: &ScratchNamespace, name: &str| PodInterface {
            uid: format!("{PROBE_UID_PREFIX}{name}"),
            netns: scratch.path().to_owned(),
            previous: Vec::new(),
        };
        self.attach(&interface(from, "a")).await?;
        let addresses = self.attach(&interface(to, "b")).await?;

        let failed = |error: KernelError| NetworkError::kernel("probe the host firewall", error);
        let address = addresses.first().copied().ok_or_else(|| failed(KernelError::NoAddress))?;
        // With a listener, a refused connection can only be the firewall's doing.
        let listen =
            move || TcpListener::bind((address, 0)).and_then(|listener| Ok((listener.local_addr()?, listener)));
        let listening = to.run(listen).await.ok_or_else(|| failed(KernelError::ThreadEnded))?;
        let (address, _listener) = listening.map_err(|error| failed(error.into()))?;

        let resolver = resolver.map(|ip| SocketAddr::new(ip, crate::dns::PORT));
        let serves = move || Ok(resolver.is_none_or(|resolver| responds_over_udp(resolver, SERVING_TIMEOUT)));
        let is_serving = self.namespace.run(serves).await?;
        let reaches_resolver = move || resolver.is_none_or(|resolver| reaches(resolver, is_serving));

        let (forwarding, dns) = tokio::join!(
            from.run(move || TcpStream::connect_timeout(&address, CONNECT_TIMEOUT).is_ok()),
            to.run(reaches_resolver),
        );
        let (forwarding, dns) = forwarding.zip(dns).ok_or_else(|| failed(KernelError::ThreadEnded))?;

        // A resolver that the host cannot reach either is restarting, which is not the firewall's doing.
        let dns = dns || !self.namespace.run(move || Ok(reaches_resolver())).await?;
        Ok(ProbeResult { forwarding, dns, is_complete: is_serving })
    }

    /// Returns the third-party chains, and whether iptables-legacy has a filter table too.
    async fn foreign_chains(&self) -> Result<(Vec<Chain>, bool), NetworkError> {
        let own = self.table_name.clone();
        let prefix = format!("{own}-");
        self.with_firewall(move |firewall| {
            let legacy = std::fs::read_to_string("/proc/thread-self/net/ip_tables_names").unwrap_or_default();
            Ok((
                firewall.all_chains(|table| table == own || table.starts_with(&prefix))?,
                legacy.lines().any(|table| table == "filter"),
            ))
        })
        .await
    }

    async fn with_firewall<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Firewall) -> Result<T, NetworkError> + Send + 'static,
    ) -> Result<T, NetworkError> {
        self.namespace.run(move || work(&mut Firewall::open()?)).await
    }
}

/// Pods need UDP. A resolver that does not serve yet only accepts TCP connections.
fn reaches(resolver: SocketAddr, is_serving: bool) -> bool {
    let over_udp = || responds_over_udp(resolver, DNS_TIMEOUT);
    let first_attempt =
        if is_serving { over_udp() } else { TcpStream::connect_timeout(&resolver, DNS_TIMEOUT).is_ok() };
    first_attempt || over_udp()
}

fn responds_over_udp(resolver: SocketAddr, timeout: Duration) -> bool {
    let exchange = || -> std::io::Result<usize> {
        let any = crate::interface::IpFamily::of(resolver.ip()).unspecified();
        let socket = UdpSocket::bind((any, 0))?;
        socket.connect(resolver)?;
        socket.set_read_timeout(Some(timeout))?;
        socket.send(&EMPTY_QUERY)?;
        socket.recv(&mut [0; 512])
    };
    exchange().is_ok()
}

fn describe_blockage(outcome: ProbeResult, chains: &[Chain], legacy: bool, configs: &[FamilyConfig]) -> Blockage {
    let cluster_cidrs: Vec<IpNet> = configs.iter().map(|config| config.cluster_cidr).collect();
    let mut dropped = Vec::new();

    if !outcome.forwarding {
        let forward_chains = chains.iter().filter(|chain| chain.forward_policy.is_some());
        let suspects = suspects(forward_chains, legacy.then_some("FORWARD"));
        dropped.push(DroppedTraffic::Forwarded { suspects, cluster_cidrs: cluster_cidrs.clone() });
    }

    if let Some(resolver) = configs.iter().find_map(|config| config.resolver).filter(|_| !outcome.dns) {
        let input_chains = chains.iter().filter(|chain| chain.input_policy.is_some());
        let suspects = suspects(input_chains, legacy.then_some("INPUT"));
        dropped.push(DroppedTraffic::Dns { suspects, cluster_cidrs, resolver });
    }

    Blockage { dropped }
}

/// The base chains most likely to drop: those whose policy does, or else all that have rules.
fn suspects<'a>(chains: impl Iterator<Item = &'a Chain> + Clone, legacy: Option<&str>) -> Vec<String> {
    let mut suspects: Vec<String> =
        chains.clone().filter(|chain| chain.drops_by_policy()).map(ToString::to_string).collect();
    suspects.extend(legacy.map(|chain| format!("chain {chain} of iptables-legacy")));
    if suspects.is_empty() {
        suspects.extend(chains.filter(|chain| chain.may_drop()).map(ToString::to_string));
    }

    suspects
}
