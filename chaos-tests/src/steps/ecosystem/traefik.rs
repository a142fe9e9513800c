//! Traefik routes by an Ingress, writes its status, and follows its EndpointSlices.

use super::{TIMEOUT, delete, node_port, with_binary};
use crate::cluster::Cluster;
use crate::measurements::Measurements;
use anyhow::{Result, ensure};

const MANIFEST: &str = include_str!("traefik.yaml");

pub fn serves_ingress(c: &Cluster, _: &mut Measurements) -> Result<()> {
    let manifest = with_binary(MANIFEST, "traefik")?;
    c.apply(&manifest)?;
    let address = node_port(c, "traefik")?;

    // The backend responds with the name of its pod.
    let backend = || c.http(&format!("http://{address}/hostname")).map(|name| name.trim().to_owned());
    c.wait("Traefik reaches the backend", TIMEOUT, || Ok(backend()?.starts_with("traefik-backend-")))?;
    let unrouted = c.http(&format!("http://{address}/unrouted"));
    ensure!(unrouted.is_err(), "a path outside the Ingress was served: {unrouted:?}");

    c.wait("Traefik writes the status of the Ingress", TIMEOUT, || {
        Ok(c.field("ingress traefik-backend", ".status.loadBalancer.ingress[0].hostname")? == "traefik.example.com")
    })?;

    let first = backend()?;
    c.k(&format!("delete pod {first}"))?;
    c.wait("Traefik reaches the new pod", TIMEOUT, || Ok(backend()? != first))?;

    delete(c, &manifest)
}
