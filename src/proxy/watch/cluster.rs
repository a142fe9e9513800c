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
        let mut concerned = BTreeSet::new();
        let mut insert = |world: &mut World, slice: Value| {
            let Some(service) = service_of(&slice) else { return };
            if let Some((name, slice)) = read::<EndpointSlice>(slice) {
                world.slices.entry(service.clone()).or_default().insert(name, Arc::new(slice));
            }
            concerned.insert(service);
        };
        match change {
            Change::All(all) => {
                let before = std::mem::take(&mut world.slices);
                all.into_iter().for_each(|slice| insert(&mut world, slice));
                concerned.extend(before.into_keys());
            }
            Change::Put(slice) => insert(&mut world, slice),
            Change::Gone(slice) => {
                if let Some(service) = service_of(&slice) {
                    if let Some(slices) = world.slices.get_mut(&service) {
                        slices.remove(&name_of(&slice));
                        if slices.is_empty() {
                            world.slices.remove(&service);
                        }
                    }
                    concerned.insert(service);
                }
            }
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
