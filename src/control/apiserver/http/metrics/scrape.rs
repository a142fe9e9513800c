//! The body of `/metrics`.

use crate::http::Handler;
use crate::http::version::version;
use raftsman_apimachinery::value::At;
use raftsman_state::{Resource, View};
use raftsman_util::metrics::{Registry, process_metrics};
use serde_json::Value;

impl Handler {
    /// The metrics of the whole master, in the Prometheus text format.
    pub(crate) fn render_metrics(&self) -> String {
        let view = self.api.store().view();

        let mut registry = Registry::default();
        let has_quorum = self.api.store().health().borrow().ready;
        let help = "1 while this master reaches a quorum and has caught up with it, as in /readyz.";
        registry.const_gauge("raftsman_raft_has_quorum", help, u64::from(has_quorum));
        declare_build_info(&mut registry);
        declare_api_services(&mut registry, &view);

        [
            self.metrics.render(),
            self.fairness.metrics(&view),
            self.api.config().audit.as_ref().map(|audit| audit.metrics()).unwrap_or_default(),
            self.api.access().metrics(),
            self.api.store().metrics(),
            self.operations.metrics(),
            registry.encode(),
            process_metrics(),
        ]
        .concat()
    }
}

fn declare_build_info(registry: &mut Registry) {
    let version = version();
    let values = ["compiler", "gitVersion", "major", "minor", "platform"].map(|field| version.text(field));
    let labels = ["compiler", "git_version", "major", "minor", "platform"];
    let help = "Always 1. The labels give the version of this master.";
    registry.const_gauges("kubernetes_build_info", help, labels, [(values, 1_u64)]);
}

fn declare_api_services(registry: &mut Registry, view: &View) {
    let table = Resource::from("apiregistration.k8s.io/apiservices");
    let series = view.list(&table, None).filter_map(|object| {
        let service: Value = serde_json::from_slice(&object.json()).ok()?;
        let conditions = service.list("status.conditions");
        let available = conditions.iter().find(|condition| condition.text("type") == "Available")?;
        Some(([object.key.name().to_owned()], u64::from(available.text("status") != "True")))
    });
    let help = "1 while an APIService is not available.";
    registry.const_gauges("aggregator_unavailable_apiservice", help, ["name"], series);
}
