//! Opaque values of the Kubernetes CEL libraries.

use super::formats::Format;
use super::network::Network;
use super::semver::Version;
use super::urls::Url;
use crate::authorizer::{CheckBuilder, Decision, Stage};
use raftsman_apimachinery::quantity::Quantity;
use std::net::IpAddr;
use std::sync::Arc;

#[derive(Clone)]
pub(crate) enum Opaque<'a> {
    Url(Arc<Url>),
    Ip(IpAddr),
    Cidr(Network),
    Quantity(Arc<Quantity>),
    Semver(Arc<Version>),
    Format(&'static Format),
    Check(CheckBuilder<'a>),
    Decision(Arc<Decision>),
}

impl Opaque<'_> {
    pub fn type_name(&self) -> &'static str {
        match self {
            Self::Url(_) => "kubernetes.URL",
            Self::Ip(_) => "net.IP",
            Self::Cidr(_) => "net.CIDR",
            Self::Quantity(_) => "kubernetes.Quantity",
            Self::Semver(_) => "kubernetes.Semver",
            Self::Format(_) => "kubernetes.NamedFormat",
            Self::Check(builder) => match builder.stage {
                Stage::Authorizer => "kubernetes.authorization.Authorizer",
                Stage::Path => "kubernetes.authorization.PathCheck",
                Stage::Group => "kubernetes.authorization.GroupCheck",
                Stage::Resource => "kubernetes.authorization.ResourceCheck",
            },
            Self::Decision(_) => "kubernetes.authorization.Decision",
        }
    }

    pub fn equals(left: &Self, right: &Self) -> bool {
        match (left, right) {
            (Self::Url(left), Self::Url(right)) => left == right,
            (Self::Ip(left), Self::Ip(right)) => left == right,
            (Self::Cidr(left), Self::Cidr(right)) => left == right,
            (Self::Quantity(left), Self::Quantity(right)) => left == right,
            (Self::Semver(left), Self::Semver(right)) => left == right,
            (Self::Format(left), Self::Format(right)) => left.name == right.name,
            (Self::Check(left), Self::Check(right)) => left.stage == right.stage && left.check == right.check,
            (Self::Decision(left), Self::Decision(right)) => left == right,
            _ => false,
        }
    }

    /// The string form, for results that need one.
    pub fn to_text(&self) -> String {
        match self {
            Self::Url(url) => url.to_string(),
            Self::Ip(ip) => ip.to_string(),
            Self::Cidr(network) => network.to_string(),
            Self::Quantity(quantity) => quantity.to_string(),
            Self::Semver(version) => version.to_string(),
            Self::Format(format) => format.name.to_owned(),
            Self::Check(_) | Self::Decision(_) => self.type_name().to_owned(),
        }
    }
}
