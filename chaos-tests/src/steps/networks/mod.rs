//! The tutorial on several networks, and a cloud provider.

mod provider;
mod tutorial;
mod tutorial_page;

use super::Step;
use crate::lab::ssh::Network;

pub fn steps() -> Vec<(&'static str, Step)> {
    vec![
        ("tutorial: on one switch (layer2)", |c, _| tutorial::follow(c, Network::Layer2)),
        ("tutorial: behind a router, which then closes ports (routed)", |c, _| tutorial::follow(c, Network::Routed)),
        ("tutorial: on paths that drop large packets (small-mtu)", |c, _| tutorial::follow(c, Network::SmallMtu)),
        ("tutorial: with one distant machine (two-sites)", |c, _| tutorial::follow(c, Network::TwoSites)),
        ("provider: public and floating addresses, and an external cloud controller", provider::cloud_features),
    ]
}
