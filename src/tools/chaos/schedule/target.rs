//! Fault targets: a host by name, or by its role at injection time.

use serde::{Deserialize, Serialize};
use std::fmt;

/// `leader`, `follower-1`, `follower-2`, or a host's name.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct HostSelector(pub String);

impl HostSelector {
    pub fn new(name: &str) -> Self {
        Self(name.to_owned())
    }
}

impl fmt::Display for HostSelector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Resolves a target to a host name. The first master stands in for the leader if there is none, or if the leader is a
/// temporary member that may leave at any moment.
pub fn resolve(target: &HostSelector, leader: Option<&str>, masters: &[String]) -> Option<String> {
    let leader = leader.filter(|leader| masters.iter().any(|name| name == leader));
    let leader = leader.or(masters.first().map(String::as_str))?;
    let followers = || masters.iter().filter(|name| *name != leader);
    match target.0.as_str() {
        "leader" => Some(leader.to_owned()),
        "follower-1" => followers().next().cloned(),
        "follower-2" => followers().nth(1).cloned(),
        name => Some(name.to_owned()),
    }
}
