//! The host names that several namespaces use, as the gateway has recorded them.

use super::{Finding, parse, reference};
use raftsman_api::problems::{Problem, Scope};
use raftsman_apimachinery::value::At as _;
use raftsman_state::Object;
use serde_json::Value;

pub fn host_conflicts(object: &Object) -> Vec<Finding> {
    if (object.key.namespace(), object.key.name()) != ("raftsman-gateway", "gateway-hosts") {
        return Vec::new();
    }

    let config_map = parse(object);
    let text = config_map.at("data")["hosts.json"].as_str().unwrap_or_default();
    let record: Value = serde_json::from_str(text).unwrap_or_default();

    let notice = |conflict: &str| {
        let problem = Problem::new("HostNameConflict", Scope::Workload, reference(object, "ConfigMap"), conflict);
        Finding::new(problem.notice().part(conflict).next("raftsman get ingresses -A"))
    };
    record.list("conflicts").iter().filter_map(Value::as_str).map(notice).collect()
}
