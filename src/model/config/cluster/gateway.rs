//! The choice to install the built-in gateway, and the manifest that installs it.

use serde::{Deserialize, Serialize};
use std::str::FromStr;

const MANIFEST: &str = include_str!("../../../../cluster-configs/samples/ingress.yaml");
const NGINX_CLASS: &str = include_str!("../../../../cluster-configs/samples/ingress-nginx-class.yaml");

/// The IngressClasses that the gateway is installed with.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum GatewayClasses {
    /// `raftsman`.
    Default,
    /// `raftsman` and `nginx`.
    Nginx,
}

impl GatewayClasses {
    /// The objects that deploy the gateway with these classes.
    pub fn manifest(self) -> String {
        match self {
            Self::Default => MANIFEST.to_owned(),
            Self::Nginx => format!("{MANIFEST}---\n{NGINX_CLASS}"),
        }
    }
}

impl FromStr for GatewayClasses {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "default" => Ok(Self::Default),
            "nginx" => Ok(Self::Nginx),
            _ => Err("expected default or nginx"),
        }
    }
}
