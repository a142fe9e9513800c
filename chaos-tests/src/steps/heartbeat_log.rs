//! Heartbeat files that pods append to while they run. They stay readable whatever happens to the node.

use crate::cluster::Cluster;
use crate::lab::uptime;
use crate::steps::BUSYBOX;
use anyhow::{Context, Result};
use serde_json::{Value, json};
use std::path::PathBuf;

/// A host directory shared by the pods of all nodes, which run on one machine.
pub struct HeartbeatLog(PathBuf);

/// One line of a heartbeat file.
#[derive(Debug, Clone, PartialEq)]
pub struct Heartbeat {
    /// Seconds of [`uptime`], with a resolution of 10 ms.
    pub at: f64,
    pub node: String,
    /// A random ID that changes with each start of the container.
    pub instance: String,
}

impl HeartbeatLog {
    /// Creates an empty directory, after deleting any writers left by an earlier step.
    pub fn new(c: &Cluster) -> Result<Self> {
        // Leftover pods would write into the removed directory.
        c.k("delete statefulsets keeper free --ignore-not-found --timeout=60s")?;
        c.k("delete pods keeper free served asks crashing --ignore-not-found --timeout=60s")?;
        let dir = c.dir().join("podlogs");
        let _ = std::fs::remove_dir_all(&dir);
        std::fs::create_dir_all(&dir)?;
        Ok(Self(dir))
    }

    /// The directory as a `hostPath` volume.
    pub fn volume(&self) -> Value {
        json!({"name": "podlogs", "hostPath": {"path": self.0}})
    }

    /// All heartbeats written under `name`.
    pub fn heartbeats(&self, name: &str) -> Vec<Heartbeat> {
        let text = std::fs::read_to_string(self.0.join(name)).unwrap_or_default();
        let parse = |parse: &str| {
            let mut fields = parse.split(' ');
            let at = fields.next()?.parse().ok()?;
            Some(Heartbeat { at, node: fields.next()?.to_owned(), instance: fields.next()?.to_owned() })
        };
        text.lines().filter_map(parse).collect()
    }

    /// The latest heartbeat of `name`. Fails if there is none.
    pub fn last(&self, name: &str) -> Result<Heartbeat> {
        self.heartbeats(name).pop().with_context(|| format!("pod {name} has written nothing"))
    }

    /// Seconds since the latest heartbeat of `name`. Fails if there is none.
    pub fn seconds_since_last(&self, name: &str) -> Result<f64> {
        Ok(uptime()?.as_secs_f64() - self.last(name)?.at)
    }

    /// The spec of a pod that writes 20 heartbeats a second.
    pub fn spec(&self, name: &str) -> Value {
        let script = format!(
            "instance=$(cat /proc/sys/kernel/random/uuid); while true; do read up rest < /proc/uptime; \
             echo \"$up $NODE $instance\" >> /podlogs/{name}; sleep 0.05; done"
        );
        json!({
            "terminationGracePeriodSeconds": 1,
            "volumes": [self.volume()],
            "containers": [{
                "name": "main", "image": BUSYBOX, "command": ["sh", "-c", script],
                "env": [{"name": "NODE", "valueFrom": {"fieldRef": {"fieldPath": "spec.nodeName"}}}],
                "volumeMounts": [{"name": "podlogs", "mountPath": "/podlogs"}],
            }],
        })
    }

    /// The manifest of a heartbeat pod with the given fencing policy.
    pub fn pod(&self, name: &str, fencing: &str) -> String {
        let metadata = json!({"name": name, "annotations": {"raftsman.io/fencing": fencing}});
        json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": self.spec(name)}).to_string()
    }
}
