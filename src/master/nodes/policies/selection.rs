//! Pod selections: the pods that a NetworkPolicy peer refers to.

use raftsman_api::isolation::Protocol;
use raftsman_apimachinery::selector::Selector;
use sha2::{Digest, Sha256};
use std::sync::Arc;

/// Selects pods on any node by their labels and their namespace's labels.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Selection {
    pub scope: Scope,
    pub pods: Selector,
    /// If set, selects only the pods' ports with this protocol and name.
    pub port: Option<(Protocol, String)>,
}

/// The namespaces that a selection covers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Scope {
    One(Arc<str>),
    /// All namespaces that match the selector.
    Labelled(Selector),
}

/// Hashes the value's `Debug` output, so that all masters running the same binary derive the same name.
fn name(value: &impl std::fmt::Debug) -> Arc<str> {
    let hash = Sha256::digest(format!("{value:?}"));
    hash.iter().take(12).map(|byte| format!("{byte:02x}")).collect::<String>().into()
}

impl Selection {
    /// All pods of the cluster with a port of this name.
    pub fn anywhere(port: (Protocol, String)) -> Self {
        Self { scope: Scope::Labelled(Selector::default()), pods: Selector::default(), port: Some(port) }
    }

    /// The name of the selection's address set.
    pub fn name(&self) -> Arc<str> {
        name(self)
    }
}

impl Scope {
    pub fn name(&self) -> Arc<str> {
        name(self)
    }
}
