//! Reads and compares objects by their paths, because the oldest releases lack the discovery that [`Cluster::field`] uses.

use super::TIMEOUT;
use crate::api_read;
use crate::cluster::Cluster;
use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Duration;

pub const PODS: &str = "/api/v1/namespaces/default/pods";

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

pub fn read(c: &Cluster, path: &str) -> Result<Value> {
    api_read::read(c, None, path, REQUEST_TIMEOUT)
}

pub fn items(c: &Cluster, path: &str) -> Result<Vec<Value>> {
    read(c, path)?["items"].as_array().cloned().with_context(|| format!("{path} is not a list"))
}

pub fn pods(c: &Cluster, app: &str) -> Result<Vec<Value>> {
    items(c, &format!("{PODS}?labelSelector=app%3D{app}"))
}

/// The string at a JSON pointer.
pub fn text<'a>(object: &'a Value, pointer: &str) -> Result<&'a str> {
    object.pointer(pointer).and_then(Value::as_str).with_context(|| format!("no string at {pointer} in {object}"))
}

/// Runs `kubectl VERB -f -`. The oldest releases serve no schema to validate against.
pub fn submit(c: &Cluster, verb: &str, manifest: &str) -> Result<()> {
    // kubectl takes input that starts with a brace for JSON.
    let input = format!("---\n{manifest}");
    c.kubectl_with(&[verb, "--validate=false", "-f", "-"], &input)?.ok().context(format!("kubectl {verb}")).map(drop)
}

pub fn wait_for_ready_pods(c: &Cluster, app: &str, count: usize) -> Result<()> {
    c.wait(&format!("{count} ready pods of {app}"), TIMEOUT, || Ok(c.ready_pods(&format!("app={app}"))?.len() == count))
        .map(drop)
}

/// What an upgrade must leave as it is, of all objects in some collections.
pub struct Snapshot {
    collections: Vec<&'static str>,
    objects: BTreeMap<String, Value>,
}

impl Snapshot {
    pub fn take(c: &Cluster, collections: Vec<&'static str>) -> Result<Self> {
        let mut objects = BTreeMap::new();
        for collection in &collections {
            for object in items(c, collection)? {
                let metadata = &object["metadata"];
                let kept = json!({
                    "uid": metadata["uid"],
                    "created": metadata["creationTimestamp"],
                    "labels": metadata["labels"],
                    "spec": object["spec"],
                    "data": object["data"],
                });
                objects.insert(format!("{collection}/{}", text(metadata, "/name")?), kept);
            }
        }

        Ok(Self { collections, objects })
    }

    /// Checks that each object still has each of its values. A new release may add defaults.
    pub fn ensure_kept(&self, c: &Cluster) -> Result<()> {
        let current = Self::take(c, self.collections.clone())?;
        for (path, before) in &self.objects {
            let after = current.objects.get(path).with_context(|| format!("{path} is lost"))?;
            ensure!(contains(after, before), "{path} has changed from {before} to {after}");
        }
        Ok(())
    }
}

/// Whether `whole` equals `part`, apart from additional fields.
fn contains(whole: &Value, part: &Value) -> bool {
    match (whole, part) {
        (_, Value::Null) => true,
        (Value::Null, Value::Array(items)) => items.is_empty(),
        (_, Value::Object(fields)) => fields.iter().all(|(name, value)| contains(&whole[name], value)),
        (Value::Array(all), Value::Array(items)) => {
            all.len() == items.len() && all.iter().zip(items).all(|(whole, part)| contains(whole, part))
        }
        _ => whole == part,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_added_fields_count_as_unchanged() {
        let before = json!({"spec": {"ports": [{"port": 80}]}});
        assert!(contains(&json!({"spec": {"ports": [{"port": 80, "protocol": "TCP"}]}}), &before));

        for changed in [json!([{"port": 81}]), json!([{}]), json!([]), json!([{"port": 80}, {"port": 81}]), json!(null)]
        {
            assert!(!contains(&json!({"spec": {"ports": changed}}), &before), "{changed}");
        }
    }
}
