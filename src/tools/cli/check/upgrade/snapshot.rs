//! What the rules know about a cluster.

use super::hosts::Hosts;
use serde_json::Value;
use std::collections::BTreeMap;

pub(super) const NODES: Source = Source::new("v1", "Node", "nodes");

/// A list that a rule needs, across all namespaces.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Source {
    pub api_version: &'static str,
    pub kind: &'static str,
    pub plural: &'static str,
    /// Only the objects of this name.
    pub name: Option<&'static str>,
    /// Its CRD may not be installed.
    pub is_custom: bool,
}

impl Source {
    pub const fn new(api_version: &'static str, kind: &'static str, plural: &'static str) -> Self {
        Self { api_version, kind, plural, name: None, is_custom: false }
    }

    pub const fn named(self, name: &'static str) -> Self {
        Self { name: Some(name), ..self }
    }

    pub const fn custom(self) -> Self {
        Self { is_custom: true, ..self }
    }

    pub fn path(&self) -> String {
        let root = if self.api_version.contains('/') { "apis" } else { "api" };

        format!("/{root}/{}/{}", self.api_version, self.plural)
    }
}

#[derive(Debug)]
pub(super) struct FailedRead {
    pub source: Source,
    pub error: String,
}

/// The lists are read one after another, so an object may name an owner that is missing here.
#[derive(Debug)]
pub(super) struct Snapshot {
    pub hosts: Hosts,
    pub failed_reads: Vec<FailedRead>,
    /// By name, for the masters of the previous release: the settings that a support bundle shows, or why they are unknown.
    pub master_configs: BTreeMap<String, Result<Value, String>>,
    lists: BTreeMap<Source, Vec<Value>>,
}

impl Snapshot {
    pub fn new(hosts: Hosts) -> Self {
        Self { hosts, failed_reads: Vec::new(), master_configs: BTreeMap::new(), lists: BTreeMap::new() }
    }

    pub fn insert(&mut self, source: Source, objects: Vec<Value>) {
        self.lists.insert(source, objects);
    }

    /// Empty if the read failed, which is a finding of its own.
    pub fn list(&self, source: Source) -> &[Value] {
        self.lists.get(&source).map_or(&[], Vec::as_slice)
    }
}
