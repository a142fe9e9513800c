//! Whether the host's firewall lets pods reach each other and the resolver, found out by sending packets.

use super::LinuxNetwork;
use crate::border::{Network as _, NetworkError, PodInterface};
use crate::firewall::{Chain, Firewall, Passing};
use crate::links::Guest;
use crate::rules::Place;
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::time::Duration;

/// What a trial's ends are called in place of a pod's uid.
pub(super) const TRIAL: &str = "trial-";
/// A packet that is not there by then was dropped: the second one is sent after a second.
const PATIENCE: Duration = Duration::from_millis(2500);
const DNS_TIMEOUT: Duration = Duration::from_millis(1250);
/// A DNS header without a question, which the resolver rejects at once.
const EMPTY_QUERY: [u8; 12] = [0; 12];
/// The comments of our rules in iptables' table.
const TAG: &str = "raftsman: pods";
const DNS_TAG: &str = "raftsman: DNS of pods";

/// What got through in a trial.
#[derive(Clone, Copy)]
struct Outcome {
    forwarding: bool,
    dns: bool,
}

impl Outcome {
    fn passes(self) -> bool {
        self.forwarding && self.dns
    }
}

impl LinuxNetwork {
    /// Only success is cached: a firewall can be fixed in ways that its list of chains does not show.
    pub(super) async fn find_out_forwarding(&self) -> Result<(), NetworkError> {
        let mut passing_with = self.passing_with.lock().await;
        let (chains, legacy) = self.others_chains().await?;
        // The rules of iptables-legacy cannot be seen at all.
        if !legacy && passing_with.as_ref() == Some(&chains) {
            return Ok(());
        }
        *passing_with = None;
        let places = self.pods.lock().await.ready()?.1.places;
        let mut outcome = self.trial(&places).await?;
        if outcome.passes() {
            // As they were before the trial: a change during it calls for another.
            *passing_with = Some(chains);
            return Ok(());
        }
        let opened = self.open_firewall(outcome, &places).await?;
        if !opened.is_empty() {
            outcome = self.trial(&places).await?;
        }
        if !outcome.passes() {
            return Err(NetworkError::Blocked(describe(outcome, &chains, legacy, &places)));
        }
        tracing::info!(
            chains = opened.join(","),
            "the host's firewall dropped packets of pods; iptables accepts them now"
        );
        Ok(())
    }

    pub(super) async fn forget_forwarding(&self) -> Result<(), NetworkError> {
        *self.passing_with.lock().await = None;
        self.with_firewall(|firewall| firewall.revoke(TAG).and(firewall.revoke(DNS_TAG))).await
    }

    /// Accepts in iptables' table what the trial found blocked. Returns the chains that hold our rules.
    async fn open_firewall(&self, outcome: Outcome, places: &[Place]) -> Result<Vec<String>, NetworkError> {
        let mut opened = Vec::new();
        if !outcome.forwarding {
            let both_ways = places.iter().flat_map(|place| [Passing::From(place.cluster), Passing::To(place.cluster)]);
            let passing: Vec<Passing> = both_ways.collect();
            opened.extend(self.with_firewall(move |firewall| firewall.allow(TAG, &passing)).await?);
        }
        if !outcome.dns {
            // By address alone: older iptables programs misread native port matches. Our own table rejects the other ports.
            let to_resolver = |place: &Place| Some(Passing::Between(place.cluster, place.resolver?.into()));
            let passing: Vec<Passing> = places.iter().filter_map(to_resolver).collect();
            opened.extend(self.with_firewall(move |firewall| firewall.allow_input(DNS_TAG, &passing)).await?);
        }
        Ok(opened)
    }

    /// Sends packets from two namespaces that are attached as pods are.
    async fn trial(&self, places: &[Place]) -> Result<Outcome, NetworkError> {
        let ends = [Guest::new().await?, Guest::new().await?];
        let outcome = self.connect(&ends, places.iter().find_map(|place| place.resolver)).await;
        for name in ["a", "b"] {
            self.detach(&format!("{TRIAL}{name}")).await?;
        }
        match outcome {
            // All addresses are taken: by pods that would tell.
            Err(NetworkError::Exhausted(_)) => Ok(Outcome { forwarding: true, dns: true }),
            outcome => outcome,
        }
    }

    async fn connect(&self, [from, to]: &[Guest; 2], resolver: Option<IpAddr>) -> Result<Outcome, NetworkError> {
        let interface = |guest: &Guest, name: &str| PodInterface {
            uid: format!("{TRIAL}{name}"),
            netns: guest.path().to_owned(),
            previous: Vec::new(),
        };
        self.attach(&interface(from, "a")).await?;
        let addresses = self.attach(&interface(to, "b")).await?;
        let failed = |reason: String| NetworkError::Kernel { what: "try whether packets pass".to_owned(), reason };
        let address = addresses.first().copied().ok_or_else(|| failed("no address".to_owned()))?;
        // Somebody listens: a refusal would come from a firewall.
        let listen = move || TcpListener::bind((address, 0)).and_then(|it| Ok((it.local_addr()?, it)));
        let listening = to.run(listen).await.ok_or_else(|| failed("the thread ended early".to_owned()))?;
        let (address, _listener) = listening.map_err(|error| failed(error.to_string()))?;
        let resolver = resolver.map(|ip| SocketAddr::new(ip, crate::dns::PORT));
        let (forwarding, dns) = tokio::join!(
            from.run(move || TcpStream::connect_timeout(&address, PATIENCE).is_ok()),
            to.run(move || resolver.is_none_or(reaches_resolver)),
        );
        let (forwarding, dns) = forwarding.zip(dns).ok_or_else(|| failed("the thread ended early".to_owned()))?;
        // A resolver that the host cannot reach either is restarting, which is not the firewall's doing.
        let dns = dns || !self.namespace.run(move || Ok(resolver.is_none_or(reaches_resolver))).await?;
        Ok(Outcome { forwarding, dns })
    }

    /// Others' chains, and whether iptables-legacy filters too.
    async fn others_chains(&self) -> Result<(Vec<Chain>, bool), NetworkError> {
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

/// TCP works before the resolver has loaded the Services; UDP alone is enough for pods.
fn reaches_resolver(resolver: SocketAddr) -> bool {
    let by_udp = || -> std::io::Result<usize> {
        let any = crate::border::IpFamily::of(resolver.ip()).unspecified();
        let socket = UdpSocket::bind((any, 0))?;
        socket.connect(resolver)?;
        socket.set_read_timeout(Some(DNS_TIMEOUT))?;
        socket.send(&EMPTY_QUERY)?;
        socket.recv(&mut [0; 512])
    };
    TcpStream::connect_timeout(&resolver, DNS_TIMEOUT).is_ok() || by_udp().is_ok()
}

fn describe(outcome: Outcome, chains: &[Chain], legacy: bool, places: &[Place]) -> String {
    let pods: Vec<String> = places.iter().map(|place| place.cluster.to_string()).collect();
    let pods = pods.join(", ");
    let mut problems = Vec::new();
    if !outcome.forwarding {
        let suspects = suspects(chains.iter().filter(|chain| chain.forwards.is_some()), legacy.then_some("FORWARD"));
        problems.push(format!(
            "this host's firewall drops the packets that it forwards for pods ({suspects}): let it accept forwarded packets from \
             and to {pods}"
        ));
    }
    if let Some(resolver) = places.iter().find_map(|place| place.resolver).filter(|_| !outcome.dns) {
        let suspects = suspects(chains.iter().filter(|chain| chain.receives.is_some()), legacy.then_some("INPUT"));
        problems.push(format!(
            "this host's firewall drops the DNS queries of pods ({suspects}): let it accept UDP and TCP port 53 from {pods} to \
             {resolver}"
        ));
    }
    problems.join("; ")
}

/// The base chains most likely to drop: those whose policy does, or else all that have rules.
fn suspects<'a>(chains: impl Iterator<Item = &'a Chain> + Clone, legacy: Option<&str>) -> String {
    let mut suspects: Vec<String> =
        chains.clone().filter(|chain| chain.drops_by_policy()).map(ToString::to_string).collect();
    suspects.extend(legacy.map(|chain| format!("chain {chain} of iptables-legacy")));
    if suspects.is_empty() {
        suspects.extend(chains.filter(|chain| chain.may_drop()).map(ToString::to_string));
    }
    suspects.join(", ")
}
