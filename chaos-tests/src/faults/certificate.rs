//! Restarts a host with an expired copy of its certificate. A master then renews it by itself; a node stays locked out
//! until the fault is healed.

use super::Fault;
use crate::cluster::Cluster;
use crate::lab::{HostResource, Lab, run};
use crate::record::FaultImpact;
use anyhow::{Context, Result};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

pub struct ExpiredCertificate {
    host: String,
    original: Option<Vec<u8>>,
}

impl ExpiredCertificate {
    pub(super) fn new(host: String) -> Self {
        Self { host, original: None }
    }

    fn file(&self, lab: &Lab, name: &str) -> PathBuf {
        lab.cluster.dir().join(&self.host).join("pki").join(name)
    }

    fn restart_with(&self, lab: &Lab, certificate: &[u8]) -> Result<()> {
        lab.stop(&self.host)?;
        std::fs::write(self.file(lab, "host.crt"), certificate).context("host.crt")?;
        lab.start(&self.host)
    }
}

/// Re-signs the certificate in a host's PKI directory with the cluster CA and a validity of zero days.
pub(crate) fn sign_expired_copy(cluster: &Cluster, pki: &Path) -> Result<Vec<u8>> {
    let [certificate, key] = ["host.crt", "host.key"].map(|name| pki.join(name).to_string_lossy().into_owned());
    let scratch = tempfile::tempdir()?;
    let path = |name: &str| scratch.path().join(name).to_string_lossy().into_owned();
    let request = path("request");
    let expired_cert = path("certificate");

    let extensions = ["-copy_extensions", "copyall"];
    let request_args = ["x509", "-x509toreq", "-in", &certificate, "-signkey", &key, "-out", &request];
    run("openssl", &[&request_args[..], &extensions].concat())?;

    let ca_dir = cluster.dir().join("pki");
    let file = |name: &str| ca_dir.join(name).to_string_lossy().into_owned();
    let ca = file("ca.crt");
    let ca_key = file("ca.key");
    let sign = ["x509", "-req", "-in", &request, "-CA", &ca, "-CAkey", &ca_key, "-CAcreateserial", "-days", "0"];
    run("openssl", &[&sign[..], &["-CAserial", &path("serial"), "-out", &expired_cert], &extensions].concat())?;

    std::fs::read(&expired_cert).context("the certificate")
}

impl Fault for ExpiredCertificate {
    fn describe(&self) -> String {
        format!("certificate of {} expired", self.host)
    }

    fn impact(&self) -> FaultImpact {
        // A node that cannot reach a master is eventually considered lost, as if it were off the network.
        FaultImpact::from_hosts(&[&self.host])
    }

    fn resources(&self) -> BTreeSet<(String, HostResource)> {
        HostResource::on_hosts(&[&self.host], &[HostResource::Process, HostResource::Disk])
    }

    fn inject(&mut self, lab: &Lab) -> Result<()> {
        let expired_cert = sign_expired_copy(&lab.cluster, &lab.cluster.dir().join(&self.host).join("pki"))?;
        self.original = Some(std::fs::read(self.file(lab, "host.crt"))?);
        self.restart_with(lab, &expired_cert)
    }

    fn heal(&mut self, lab: &Lab) -> Result<()> {
        let Some(certificate) = &self.original else { return Ok(()) };
        self.restart_with(lab, certificate)?;
        self.original = None;
        Ok(())
    }
}
