//! The peak memory of one request for an object at the size limit.
//!
//! There are two limits. Both systems accept a request of 3 MiB, but etcd stores only 1.5 MiB. Requests of 3 MiB are
//! therefore compared as dry runs.

use super::api::{APPLY_PATCH, Api, JSON, MERGE_PATCH, selecting};
use super::meter::Meter;
use super::objects::{collection_of, name_of, operator_crd, path_of, widget, widget_crd};
use super::report::Outcome;
use crate::api::{ApiSystem, Servers};
use crate::cluster::Process;
use anyhow::{Context, ensure};
use http::Method;
use serde::Serialize;
use serde_json::{Map, Value, json};
use std::path::Path;

pub(super) const AREA: &str = "memory";

/// The limits, less some room for metadata.
const REQUEST_LIMIT: usize = (3 << 20) - 8192;
const ETCD_LIMIT: usize = (3 << 19) - 8192;

pub(super) const REQUESTS: &[Request] = &[
    Request { name: "label-tiny-maps-3m", verb: Verb::Label, bytes: REQUEST_LIMIT, object: tiny_maps },
    Request { name: "label-tiny-maps", verb: Verb::Label, bytes: ETCD_LIMIT, object: tiny_maps },
    Request { name: "create-tiny-maps", verb: Verb::DryRunCreate, bytes: REQUEST_LIMIT, object: tiny_maps },
    Request { name: "create-numbers", verb: Verb::DryRunCreate, bytes: REQUEST_LIMIT, object: numbers },
    Request { name: "apply-many-keys", verb: Verb::DryRunApply, bytes: REQUEST_LIMIT, object: many_keys },
    Request { name: "label-long-string", verb: Verb::Label, bytes: ETCD_LIMIT, object: long_string },
    Request { name: "create-crd-schema", verb: Verb::DryRunCreate, bytes: REQUEST_LIMIT, object: schema },
];

pub(super) struct Request {
    pub(super) name: &'static str,
    verb: Verb,
    pub(super) bytes: usize,
    /// Builds an object of at most that many bytes.
    object: fn(usize) -> Value,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Verb {
    /// Adds a label to the stored object.
    Label,
    DryRunCreate,
    DryRunApply,
}

/// The resident memory of the API server that grew most.
#[derive(Debug, Clone, Copy, Serialize)]
pub(super) struct Peak {
    pub(super) before_mb: f64,
    pub(super) added_mb: f64,
}

impl Request {
    /// Measures on servers of its own, because an allocator keeps what an earlier request has freed.
    pub(super) async fn measure(&self, system: &ApiSystem, root: &Path) -> anyhow::Result<Outcome<Peak>> {
        if self.verb == Verb::Label && self.bytes > ETCD_LIMIT && matches!(system, ApiSystem::Kubernetes(_)) {
            return Ok(Outcome::Skipped("etcd cannot store the object".to_owned()));
        }

        let object = (self.object)(self.bytes);
        let mut servers = Servers::start(system, root).await?;
        let api = self.prepare(&mut servers, &object).await?;

        let api_servers = &servers.processes[..servers.addresses.len()];
        let clock = || api_servers.iter().map(Process::cpu_time).sum::<anyhow::Result<_>>();
        let meter = Meter::calibrate(&clock).await?;

        api_servers.iter().try_for_each(Process::reset_peak)?;
        let before = api_servers.iter().map(Process::peak_bytes).collect::<anyhow::Result<Vec<_>>>()?;
        self.send(&api, &object).await?;
        meter.settle(&clock).await?;

        let mut peaks = Vec::new();
        for (process, before) in api_servers.iter().zip(before) {
            let added = process.peak_bytes()?.saturating_sub(before);
            peaks.push(Peak { before_mb: before as f64 / 1e6, added_mb: added as f64 / 1e6 });
        }
        let highest = peaks.into_iter().max_by(|a, b| a.added_mb.total_cmp(&b.added_mb));
        highest.map(Outcome::Measured).context("no API server runs")
    }

    async fn prepare(&self, servers: &mut Servers, object: &Value) -> anyhow::Result<Api> {
        let api = Api::new(servers.connect(0).await?);
        api.install_crd(&widget_crd()).await?;

        if self.verb == Verb::Label {
            api.create(object).await?;

            let count = servers.addresses.len();
            servers.processes[..count].iter_mut().try_for_each(Process::restart)?;
            for index in 0..count {
                servers.wait_until_ready(index).await?;
            }
        }

        // The first request for a kind builds its schema and its cache.
        let api = Api::new(servers.connect(0).await?);
        api.get(&selecting(&widget("absent", json!({})))).await?;
        Ok(api)
    }

    async fn send(&self, api: &Api, object: &Value) -> anyhow::Result<()> {
        let response = match self.verb {
            Verb::Label => {
                let patch = json!({ "metadata": { "labels": { "measured": "yes" } } });
                let response = api.send(Method::PATCH, &path_of(object), MERGE_PATCH, &patch).await?;
                ensure!(response["metadata"]["labels"]["measured"] == "yes", "the label was not added");
                response
            }
            Verb::DryRunCreate => {
                api.send(Method::POST, &format!("{}?dryRun=All", collection_of(object)), JSON, object).await?
            }
            Verb::DryRunApply => {
                let path = format!("{}?dryRun=All&fieldManager=bench", path_of(object));
                api.send(Method::PATCH, &path, APPLY_PATCH, object).await?
            }
        };

        let is_whole = ["data", "versions"].iter().all(|field| response["spec"][field] == object["spec"][field]);
        ensure!(is_whole, "the response lacks a part of {}", name_of(object));
        Ok(())
    }
}

fn tiny_maps(bytes: usize) -> Value {
    widget("large", json!({ "items": vec![json!({ "a": 1 }); bytes / r#"{"a":1},"#.len()] }))
}

fn numbers(bytes: usize) -> Value {
    widget("large", json!({ "items": vec![7; bytes / "7,".len()] }))
}

fn many_keys(bytes: usize) -> Value {
    let count = bytes / r#""key-0000000":"value","#.len();
    let keys: Map<String, Value> = (0..count).map(|number| (format!("key-{number:07}"), "value".into())).collect();
    widget("large", keys.into())
}

fn long_string(bytes: usize) -> Value {
    widget("large", json!({ "text": String::from_utf8_lossy(&crate::load::value(bytes, 0)) }))
}

fn schema(bytes: usize) -> Value {
    const SAMPLE_SECTIONS: usize = 2000;
    let with_sections = |sections| operator_crd("large.bench.example", "Large", sections);

    let section_bytes = with_sections(SAMPLE_SECTIONS).to_string().len().div_ceil(SAMPLE_SECTIONS);
    with_sections(bytes / section_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn objects_are_just_below_their_limit() {
        for request in REQUESTS {
            let bytes = (request.object)(request.bytes).to_string().len();
            assert!(bytes.abs_diff(request.bytes) < 6000, "{}: {bytes}", request.name);
        }
    }
}
