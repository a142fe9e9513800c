//! Runs `raftsman chaos` on new copies of an application, and checks what it reports.

use super::applications::{ADDRESS, Application};
use super::objects::programs;
use crate::cluster::Cluster;
use crate::environment::image_archive;
use crate::steps::federation::with_new_cluster;
use anyhow::{Context, Result, ensure};
use raftsman_apimachinery::yaml;
use serde::Deserialize;
use serde_json::{Value, json};
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

/// Names the directory in which each case leaves its scenarios and reports.
const REPORTS_VARIABLE: &str = "EXPLORE_REPORTS";
const MANIFEST_FILE: &str = "app.yaml";
const SCENARIO_FILE: &str = "scenario.yaml";
const FINDING_FILE: &str = "found.yaml";

const NAMESPACE: &str = "app";
const ADDRESS_TIMEOUT: Duration = Duration::from_secs(30);

/// The search hits only pods and nodes, so further masters would only take CPU time from the application.
const SEARCH_CLUSTER: &str = "--masters 1 --nodes 3";
const SAMPLE_CLUSTER: &str = "--masters 3 --nodes 3";

/// The search finds at most two faults that break the application, and they break a new copy too.
pub fn finds_and_replays(c: &Cluster, application: &Application) -> Result<()> {
    with_case(c, application, SEARCH_CLUSTER, |case| {
        case.explore(Verdict::Broken)?;
        case.run(FINDING_FILE, Verdict::Broken)
    })
}

pub fn finds_nothing(c: &Cluster, application: &Application) -> Result<()> {
    with_case(c, application, SEARCH_CLUSTER, |case| case.explore(Verdict::Passed))
}

pub fn passes_own_scenario(c: &Cluster, application: &Application) -> Result<()> {
    with_case(c, application, SAMPLE_CLUSTER, |case| case.run(SCENARIO_FILE, Verdict::Passed))
}

fn with_case(c: &Cluster, application: &Application, hosts: &str, test: fn(&Case<'_>) -> Result<()>) -> Result<()> {
    let reports = std::env::var_os(REPORTS_VARIABLE).with_context(|| format!("{REPORTS_VARIABLE} is not set"))?;
    let directory = PathBuf::from(reports).join(&application.name);

    // The results of an earlier run must not pass for this one's.
    if directory.try_exists()? {
        std::fs::remove_dir_all(&directory).with_context(|| directory.display().to_string())?;
    }
    std::fs::create_dir_all(&directory).with_context(|| directory.display().to_string())?;

    let mut flags = hosts.to_owned();
    for image in application.images {
        let archive = image_archive(image)?;
        flags.push_str(&format!(" --image {}", archive.display()));
    }

    with_new_cluster(c, &flags, |cluster| test(&Case { cluster, application, directory }))
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Verdict {
    Passed,
    Broken,
}

/// What the steps read of the file that `--json` writes.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ChaosResult {
    passed: bool,
    checks: Value,
    faults: Vec<Value>,
    outages: Vec<Value>,
    lost_writes: Vec<Value>,
}

struct Case<'a> {
    cluster: &'a Cluster,
    application: &'a Application,
    directory: PathBuf,
}

impl Case<'_> {
    fn explore(&self, expected: Verdict) -> Result<()> {
        let mut command = self.cluster.raftsman_command("chaos explore --for 5m --save");
        command.arg(self.directory.join(FINDING_FILE)).arg(self.directory.join(SCENARIO_FILE));

        self.on_new_copy(command, "explore", expected).map(drop)
    }

    fn run(&self, scenario_file: &str, expected: Verdict) -> Result<()> {
        let mut command = self.cluster.raftsman_command("chaos run");
        command.arg(self.directory.join(scenario_file));
        let result = self.on_new_copy(command, "run", expected)?;

        for fault in &result.faults {
            ensure!(fault["skipped"].is_null() && fault["error"].is_null(), "a fault was skipped or failed: {fault}");
        }
        Ok(())
    }

    /// The command prints its progress as it goes. After a wrong verdict the copy stays, for the cluster's diagnostics.
    fn on_new_copy(&self, mut command: Command, verb: &str, expected: Verdict) -> Result<ChaosResult> {
        let result_file = self.directory.join(format!("{verb}.json"));
        let report = result_file.with_extension("html");
        command.arg("--json").arg(&result_file).arg("--report").arg(&report);

        self.prepare_copy()?;
        let status = command.status().context("raftsman")?;

        let expected_code = if expected == Verdict::Passed { 0 } else { 1 };
        ensure!(
            status.code() == Some(expected_code),
            "chaos {verb} ended with {status}, not {expected_code}; see {}",
            report.display()
        );

        let text = std::fs::read_to_string(&result_file).with_context(|| format!("chaos {verb} wrote no result"))?;
        let result: ChaosResult = serde_json::from_str(&text).with_context(|| result_file.display().to_string())?;
        self.check(&result, expected).with_context(|| format!("chaos {verb}"))?;

        self.cluster.k(&format!("delete namespace {NAMESPACE} --timeout=3m"))?;
        Ok(result)
    }

    fn check(&self, result: &ChaosResult, expected: Verdict) -> Result<()> {
        let checks = &result.checks;
        ensure!(result.passed == (expected == Verdict::Passed), "the result contradicts the exit status: {checks}");
        if expected == Verdict::Passed {
            return Ok(());
        }

        let faults = &result.faults;
        ensure!((1..=2).contains(&faults.len()), "expected one or two faults, got {}: {checks}", json!(faults));

        if self.application.scenario["writes"].is_object() {
            ensure!(!result.lost_writes.is_empty(), "the failure has no lost writes: {checks}");
        } else {
            ensure!(!result.outages.is_empty(), "the failure has no outages: {checks}");
        }
        Ok(())
    }

    /// Writes the manifest and the scenario. It creates only the load balancer, because the chaos command must add fault
    /// disks to the pods.
    fn prepare_copy(&self) -> Result<()> {
        self.cluster.k(&format!("create namespace {NAMESPACE}"))?;

        let mut scenario = self.application.scenario.clone();
        scenario["manifests"] = json!([MANIFEST_FILE]);
        let mut scenario = yaml::write(&scenario);

        let mut manifest = String::new();
        for mut object in std::iter::once(programs()).chain(self.application.objects.iter().cloned()) {
            object["metadata"]["namespace"] = json!(NAMESPACE);
            manifest.push_str(&format!("---\n{object}\n"));

            if object["spec"]["type"] == "LoadBalancer" {
                scenario = scenario.replace(ADDRESS, &self.create_load_balancer(&object)?);
            }
        }

        std::fs::write(self.directory.join(MANIFEST_FILE), manifest).context(MANIFEST_FILE)?;
        std::fs::write(self.directory.join(SCENARIO_FILE), scenario).context(SCENARIO_FILE)
    }

    /// Returns its address. A Service of the same name gets the same one again, so a finding's address holds in a replay.
    fn create_load_balancer(&self, service: &Value) -> Result<String> {
        let c = self.cluster;
        let name = service["metadata"]["name"].as_str().context("the Service has no name")?;
        let address = || c.field(&format!("service -n {NAMESPACE} {name}"), ".status.loadBalancer.ingress[0].ip");

        c.apply(&service.to_string())?;
        c.wait("the load balancer has an address", ADDRESS_TIMEOUT, || Ok(!address()?.is_empty()))?;

        address()
    }
}
