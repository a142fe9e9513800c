//! A federation in which Helm has installed a chart as a template for all clusters.

use crate::cluster::{Cluster, CommandOutput};
use crate::steps::federation::Federation;
use crate::steps::federation_placement::{TEMPLATES, grant_shop, on_hub, wait_for_replicas};
use anyhow::{Context, Result};
use serde_json::json;
use std::process::{Command, Stdio};
use tempfile::TempDir;

const PLACEMENT: &str = include_str!("placement.yaml");

pub struct Shop<'a> {
    pub hub: &'a Cluster,
    /// The member that the policy updates first.
    pub first: &'a Cluster,
    /// The member whose hosts fail.
    pub faulty: &'a Cluster,
    chart: TempDir,
}

/// Runs `test` on a new federation, once the release is ready in all clusters.
pub fn with_shop(c: &Cluster, test: fn(&Shop<'_>) -> Result<()>) -> Result<()> {
    Federation::run(c, |federation| test(&Shop::install(federation)?))
}

fn write_chart() -> Result<TempDir> {
    let directory = tempfile::tempdir()?;
    std::fs::create_dir(directory.path().join("templates"))?;

    for (name, text) in [
        ("Chart.yaml", include_str!("chart/Chart.yaml")),
        ("values.yaml", include_str!("chart/values.yaml")),
        ("templates/web.yaml", include_str!("chart/templates/web.yaml")),
    ] {
        std::fs::write(directory.path().join(name), text)?;
    }

    Ok(directory)
}

impl<'a> Shop<'a> {
    fn install(federation: &'a Federation) -> Result<Self> {
        let [hub, first, faulty] = &federation.clusters;
        let shop = Self { hub, first, faulty, chart: write_chart()? };

        grant_shop(shop.clusters())?;
        hub.apply(&PLACEMENT.replace("FIRST_CLUSTER", &first.name))?;
        shop.helm(&format!("install web {} --wait --timeout 120s", shop.chart()))?.ok().context("helm install")?;

        // The hub may place the Deployment before Helm has created its autoscaler, and then divides the replicas again.
        wait_for_replicas("deployment/web", &shop.clusters(), 1)?;

        shop.wait_for_policy("Ready")?;
        on_hub(hub, "wait deployment/web --for=condition=Available")?;
        Ok(shop)
    }

    pub fn clusters(&self) -> [&'a Cluster; 3] {
        [self.hub, self.first, self.faulty]
    }

    /// The chart's directory.
    pub fn chart(&self) -> std::path::Display<'_> {
        self.chart.path().display()
    }

    /// Runs Helm with whitespace-separated arguments, in the namespace of the templates.
    pub fn helm(&self, line: &str) -> Result<CommandOutput> {
        let mut command = Command::new("helm");
        command.arg("--kubeconfig").arg(self.hub.dir().join("admin.kubeconfig")).args(["--namespace", TEMPLATES]);
        command.args(line.split_whitespace()).stdin(Stdio::null());

        Ok(CommandOutput::from_output(command.output().context("failed to run helm, which this lane needs")?))
    }

    pub fn rollout_status(&self) -> Result<CommandOutput> {
        self.hub.kubectl(&["-n", TEMPLATES, "rollout", "status", "deployment/web", "--timeout=60s"])
    }

    pub fn wait_for_policy(&self, condition: &str) -> Result<()> {
        on_hub(self.hub, &format!("wait placementpolicy/web --for=condition={condition} --timeout=120s")).map(drop)
    }

    pub fn wait_for_profile(&self, member: &Cluster, condition: &str) -> Result<()> {
        let profile = format!("-n raftsman-federation clusterprofile/{}", member.name);

        self.hub.k(&format!("wait {profile} --for=condition={condition} --timeout=120s")).map(drop)
    }

    /// Holds the rollout in exactly these clusters, and returns once the hub has observed that.
    pub fn hold(&self, clusters: &[&str]) -> Result<()> {
        let patch = json!({"spec": {"rollout": {"hold": clusters}}});
        let line = format!("patch placementpolicy/web --type=merge -p {patch} -ojsonpath={{.metadata.generation}}");
        let generation = on_hub(self.hub, &line)?;

        let observed = format!("jsonpath={{.status.conditions[0].observedGeneration}}={generation}");
        on_hub(self.hub, &format!("wait placementpolicy/web --for={observed}")).map(drop)
    }
}
