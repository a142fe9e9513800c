//! The cluster's objects as they come in, and who has to know.

use crate::certificate;
use crate::plan::backends::{SERVICE_LABEL, endpoints};
use crate::plan::status::StatusChange;
use crate::plan::world::{Certificate, Name, Objects, Settings, World};
use crate::plan::{Plan, Warning};
use crate::serve::Shared;
use crate::watch::feed::Change;
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::collections::BTreeSet;
use std::sync::Arc;
use tokio::sync::Notify;

/// All that is known, and the proxy that follows it.
#[derive(Debug)]
pub struct Cluster {
    world: Mutex<World>,
    settings: Settings,
    shared: Arc<Shared>,
    /// Something has changed that the plan depends on.
    pub changed: Notify,
}

fn name_of(object: &Value) -> Name {
    let text = |field: &str| object["metadata"][field].as_str().unwrap_or_default();
    Name::new(text("namespace"), text("name"))
}

/// One that cannot be read is as good as absent: the others count all the same.
fn read<T: DeserializeOwned>(mut object: Value) -> Option<(Name, T)> {
    let name = name_of(&object);
    if let Some(metadata) = object["metadata"].as_object_mut() {
        // Much, and of no use here.
        metadata.remove("managedFields");
    }
    match serde_json::from_value(object) {
        Ok(object) => Some((name, object)),
        Err(error) => {
            tracing::warn!(%name, %error, "an object that is not understood");
            None
        }
    }
}

/// Puts a change into the objects of one kind.
pub fn put<T: DeserializeOwned>(objects: &mut Objects<T>, change: Change) {
    match change {
        Change::All(all) => {
            *objects = all.into_iter().filter_map(read).map(|(name, object)| (name, Arc::new(object))).collect();
        }
        Change::Put(object) => {
            let name = name_of(&object);
            match read(object) {
                Some((name, object)) => objects.insert(name, Arc::new(object)),
                None => objects.remove(&name),
            };
        }
        Change::Gone(object) => {
            objects.remove(&name_of(&object));
        }
    }
}

fn certificate(secret: Value) -> Option<(Name, Arc<Certificate>)> {
    let (name, secret) = read::<Secret>(secret)?;
    let data = |key: &str| secret.data.as_ref().and_then(|data| data.get(key)).map(|bytes| bytes.0.as_slice());
    let read = certificate::read(data("tls.crt").unwrap_or_default(), data("tls.key").unwrap_or_default());
    if let Err(why) = &read {
        tracing::warn!(secret = %name, "{why}");
    }
    Some((name, Arc::new(read.map(Arc::new))))
}

/// Secrets become certificates at once: their keys are kept in one form only.
pub fn put_certificates(certificates: &mut Objects<Certificate>, change: Change) {
    match change {
        Change::All(all) => *certificates = all.into_iter().filter_map(certificate).collect(),
        Change::Put(secret) => certificates.extend(certificate(secret)),
        Change::Gone(secret) => {
            certificates.remove(&name_of(&secret));
        }
    }
}

fn service_of(slice: &Value) -> Option<Name> {
    let service = slice["metadata"]["labels"][SERVICE_LABEL].as_str()?;
    Some(Name::new(slice["metadata"]["namespace"].as_str()?, service))
}

/// Returns the Service that gained it.
fn insert_slice(world: &mut World, slice: Value) -> Option<Name> {
    let service = service_of(&slice)?;
    let (name, slice) = read::<EndpointSlice>(slice)?;
    world.slice_services.insert(name.clone(), service.clone());
    world.slices.entry(service.clone()).or_default().insert(name, Arc::new(slice));
    Some(service)
}

/// Returns the Service that lost it.
fn remove_slice(world: &mut World, name: &Name) -> Option<Name> {
    let service = world.slice_services.remove(name)?;
    let slices = world.slices.get_mut(&service)?;
    slices.remove(name);
    if slices.is_empty() {
        world.slices.remove(&service);
    }
    Some(service)
}

impl Cluster {
    /// Of which nothing is known yet.
    pub fn new(settings: Settings, shared: Arc<Shared>) -> Self {
        Self { world: Mutex::default(), settings, shared, changed: Notify::new() }
    }

    /// Takes in a change that the plan depends on.
    pub fn apply(&self, change: impl FnOnce(&mut World)) {
        change(&mut self.world.lock());
        self.changed.notify_one();
    }

    /// Takes in a change of pods, which needs no plan: those behind the Services concerned are set at once.
    pub fn apply_slices(&self, change: Change) {
        let mut world = self.world.lock();
        let mut concerned: BTreeSet<Name> = BTreeSet::new();
        match change {
            Change::All(all) => {
                concerned.extend(std::mem::take(&mut world.slices).into_keys());
                world.slice_services.clear();
                concerned.extend(all.into_iter().filter_map(|slice| insert_slice(&mut world, slice)));
            }
            Change::Put(slice) => {
                // Its label may have named another Service before.
                concerned.extend(remove_slice(&mut world, &name_of(&slice)));
                concerned.extend(insert_slice(&mut world, slice));
            }
            Change::Gone(slice) => concerned.extend(remove_slice(&mut world, &name_of(&slice))),
        }
        let live = self.shared.live();
        for pool in concerned.iter().flat_map(|service| live.pools_of(service)) {
            pool.set(&endpoints(&world, pool.backend()));
        }
    }

    /// Plans anew and puts the table in force. Gives what is to be said of objects.
    pub fn plan(&self) -> (Vec<StatusChange>, Vec<Warning>) {
        let world = self.world.lock();
        let Plan { table, statuses, warnings } = Plan::of(&world, &self.settings, jiff::Timestamp::now());
        self.shared.replace(table, |pool| pool.set(&endpoints(&world, pool.backend())));
        (statuses, warnings)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]
    use super::*;
    use crate::plan::testing::{GIVEN, world};
    use crate::serve::{AccessLog, Log};
    use serde_json::json;

    #[test]
    fn a_slice_leaves_its_service_when_its_label_changes() {
        let shared = Arc::new(Shared::new(Log::start(AccessLog::Off, 1).unwrap(), false, 1));
        let cluster = Cluster::new(Settings::default(), Arc::clone(&shared));
        let ingress = "kind: Ingress\nmetadata: { name: a, namespace: default }\n\
                       spec: { defaultBackend: { service: { name: web, port: { number: 1 } } } }";
        cluster.apply(|known| *known = world(&format!("{GIVEN}{ingress}")));
        cluster.plan();
        let has_endpoint = || shared.live().pool(0).unwrap().pick(&[], shared.clock).is_some();
        let slice = |labels: Value| {
            json!({
                "metadata": { "name": "web-1", "namespace": "default", "labels": labels },
                "addressType": "IPv4",
                "ports": [{ "name": "one", "port": 8080 }],
                "endpoints": [{ "addresses": ["192.0.2.7"] }],
            })
        };
        let of = |service: &str| slice(json!({ "kubernetes.io/service-name": service }));
        for change in [Change::Put(of("other")), Change::Put(slice(json!({}))), Change::Gone(of("web"))] {
            cluster.apply_slices(Change::Put(of("web")));
            assert!(has_endpoint());
            cluster.apply_slices(change);
            assert!(!has_endpoint());
        }
    }
}
