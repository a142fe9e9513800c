//! Prometheus discovers and scrapes masters and nodes, and evaluates the rules and the dashboard of
//! cluster-configs/monitoring.

use super::{TIMEOUT, delete, node_port, with_binary};
use crate::cluster::Cluster;
use crate::measurements::Measurements;
use anyhow::{Result, ensure};
use raftsman_apimachinery::value::At;
use raftsman_cli::resources::escape;
use serde_json::{Value, json};

const MANIFEST: &str = include_str!("prometheus.yaml");
const RULES: &str = include_str!("../../../../cluster-configs/monitoring/alerts.yaml");
const DASHBOARD: &str = include_str!("../../../../cluster-configs/monitoring/dashboard.json");

/// Each must return a series. They select by the labels that stock dashboards use.
const QUERIES: [&str; 12] = [
    r#"count(up{job="apiserver"} == 1) == 3"#,
    r#"count(up{job="nodes"} == 1) == 3"#,
    r#"count(up{job="cadvisor"} == 1) == 3"#,
    r#"apiserver_request_total{verb="LIST",resource="nodes",scope="cluster",code="200"}"#,
    // kubectl's requests arrive at the virtual IP, which is not a target.
    r#"apiserver_request_sli_duration_seconds_bucket{verb="POST",scope="resource",le=~"1(\\.0)?"}"#,
    r#"scheduler_schedule_attempts_total{result="scheduled"} > 0"#,
    r#"workqueue_adds_total{name="deployment"} > 0"#,
    r#"rest_client_requests_total{method="POST",code="201"}"#,
    r#"process_cpu_seconds_total{job="apiserver"} > 0"#,
    "kubelet_running_pods > 0",
    r#"container_memory_working_set_bytes{namespace="default",container="prometheus"} > 0"#,
    r#"rate(container_cpu_usage_seconds_total{namespace="default",container="prometheus"}[1m]) > 0"#,
];

pub fn scrapes_cluster(c: &Cluster, _: &mut Measurements) -> Result<()> {
    let rules = json!({
        "apiVersion": "v1", "kind": "ConfigMap", "metadata": { "name": "prometheus-rules" },
        "data": { "alerts.yaml": RULES },
    });
    let manifest = format!("{}---\n{}", serde_yaml::to_string(&rules)?, with_binary(MANIFEST, "prometheus")?);
    c.apply(&manifest)?;

    let address = node_port(c, "prometheus")?;
    let get = |path: &str| -> Result<Value> {
        Ok(serde_json::from_str(&c.http(&format!("http://{address}/api/v1/{path}"))?)?)
    };
    for query in QUERIES.into_iter().map(str::to_owned).chain(dashboard_queries()?) {
        let path = format!("query?query={}", escape(&query));
        c.wait(&format!("{query} has data"), TIMEOUT, || Ok(!get(&path)?.list("data.result").is_empty()))?;
    }

    c.wait("every rule is evaluated and no critical alert is pending", TIMEOUT, || {
        let response = get("rules")?;
        let rules: Vec<&Value> = response.list("data.groups").iter().flat_map(|group| group.list("rules")).collect();
        for rule in &rules {
            let is_quiet = rule.text("state") == "inactive" || rule.text("labels.severity") != "critical";
            ensure!(rule.text("health") == "ok" && is_quiet, "{rule}");
        }
        Ok(!rules.is_empty())
    })?;

    delete(c, &manifest)
}

/// The dashboard's queries, with Grafana's variables replaced.
fn dashboard_queries() -> Result<Vec<String>> {
    let dashboard: Value = serde_json::from_str(DASHBOARD)?;
    let targets = dashboard.list("panels").iter().flat_map(|panel| panel.list("targets"));
    let query = |target: &Value| target.text("expr").replace("$job", "apiserver").replace("$__rate_interval", "1m");
    let queries: Vec<String> = targets.map(query).collect();
    ensure!(!queries.is_empty(), "the dashboard has no queries");
    Ok(queries)
}
