//! Real hosts: a local cluster that the driver in `../real` creates, changes and removes.

use crate::app::manifest;
use crate::hosts::{Hosts, Observation, Step};
use crate::sequence::{Sequence, name};
use anyhow::{Context, Result};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Write};
use std::process::{Child, ChildStdout, Command, Stdio};

/// Relative to the repository.
const DRIVER: &str = "chaos-tests/operator/real/main.py";

pub struct RealHosts {
    driver: Child,
    responses: BufReader<ChildStdout>,
    /// The objects of each app.
    manifests: Vec<Vec<Value>>,
}

impl RealHosts {
    pub fn create(cluster: &str, sequence: &Sequence) -> Result<Self> {
        let home = name(&sequence.shape.nodes()[0]);
        let manifests = sequence.apps.iter().enumerate().map(|(index, app)| manifest(app, index, &home)).collect();
        let workloads = if sequence.apps.is_empty() { "fixed" } else { "apps" };

        let mut command = Command::new("scripts/isolate.sh");
        command.args(["python3", "-B", DRIVER, cluster, &name(&sequence.shape), workloads]);
        command.stdin(Stdio::piped()).stdout(Stdio::piped());

        let mut driver = command.spawn().context("start the driver; run this in the repository's root")?;
        let responses = BufReader::new(driver.stdout.take().context("the driver has no output")?);
        Ok(Self { driver, responses, manifests })
    }

    fn call<T: DeserializeOwned>(&mut self, request: &Value) -> Result<T> {
        let requests = self.driver.stdin.as_mut().context("the driver has no input")?;
        writeln!(requests, "{request}")?;

        let mut response = String::new();
        self.responses.read_line(&mut response)?;
        serde_json::from_str(&response).with_context(|| format!("the driver failed at {request}"))
    }
}

impl Hosts for RealHosts {
    fn execute(&mut self, step: Step) -> Result<()> {
        println!("  {step:?}");

        let mut request = serde_json::to_value(step)?;
        if let Step::Deploy(index) = step {
            request["on"] = json!(self.manifests[index]);
        }
        self.call(&request)
    }

    fn observe(&mut self) -> Result<Observation> {
        self.call(&json!({ "step": "observe" }))
    }

    fn now(&mut self) -> Result<u64> {
        self.call(&json!({ "step": "now" }))
    }

    fn status(&mut self) -> Result<Vec<String>> {
        self.call(&json!({ "step": "status" }))
    }
}

impl Drop for RealHosts {
    fn drop(&mut self) {
        // This closes the driver's input, at which it removes the cluster.
        let _ = self.driver.wait();
    }
}
