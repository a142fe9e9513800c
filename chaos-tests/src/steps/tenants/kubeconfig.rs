//! The API's address and the administrator's credentials, for connections that no API client can make.

use super::user::text_at;
use crate::cluster::Cluster;
use anyhow::Result;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use raftsman_util::tls::{Identity, Trust, client_config};
use rustls::ClientConfig;
use serde_json::Value;
use std::net::SocketAddr;

/// The current context of the admin kubeconfig.
pub struct Kubeconfig(Value);

impl Kubeconfig {
    pub fn read(c: &Cluster) -> Result<Self> {
        Ok(Self(serde_json::from_str(&c.k("config view --raw --minify --flatten -ojson")?)?))
    }

    pub fn server(&self) -> Result<SocketAddr> {
        Ok(text_at(&self.0, "/clusters/0/cluster/server")?.trim_start_matches("https://").parse()?)
    }

    pub fn tls(&self) -> Result<ClientConfig> {
        let ca = self.decode("/clusters/0/cluster/certificate-authority-data")?;
        let certificate = self.decode("/users/0/user/client-certificate-data")?;
        let key = self.decode("/users/0/user/client-key-data")?;

        Ok(client_config(Trust::CaBundle(&ca), Some(Identity { certificate: &certificate, key: &key }), &[])?)
    }

    fn decode(&self, pointer: &str) -> Result<Vec<u8>> {
        Ok(STANDARD.decode(text_at(&self.0, pointer)?)?)
    }
}
