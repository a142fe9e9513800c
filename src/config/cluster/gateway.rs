//! The choice to install the built-in gateway.

use serde::{Deserialize, Serialize};
use std::str::FromStr;

/// The IngressClasses that the gateway is installed with.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum GatewayClasses {
    /// `raftsman`.
    Default,
    /// `raftsman` and `nginx`.
    Nginx,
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
