//! Export controller: keeps the ClusterReports of each ServiceExport, and its conditions.

use super::collect::{self, LocalEndpoints};
use super::report::{ExportReport, MAX_ENDPOINTS_PER_SHARD, MAX_SHARDS, check_metadata, check_report};
use super::updates::{Condition, update_fields, update_status};
use super::{SERVICE_EXPORTS, SLICE_SERVICE_LABEL, derived, merge, sources};
use crate::membership::{self, CLUSTER_REPORTS, LocalCluster, json_of, local_cluster, report_key, report_spec};
use crate::model::{ReportSpec, ReportType};
use raftsman_apimachinery::time;
use raftsman_apimachinery::value::At;
use raftsman_reconciler::objects::{self, ENDPOINT_SLICES, NAMESPACES, SERVICES};
use raftsman_reconciler::{Action, ConditionStatus, Controller, Now, Plan, WorkKey, templates};
use raftsman_state::{Change, Key, Object, View};
use serde_json::json;

pub struct ExportController;

impl Controller for ExportController {
    fn name(&self) -> &'static str {
        "federation-service-export-controller"
    }

    fn affected_keys(&self, change: &Change, view: &View) -> Vec<WorkKey> {
        let key = change.key();
        let export = |name: &str| Key::new(&SERVICE_EXPORTS, key.namespace(), name);

        let mut keys: Vec<WorkKey> = if key.resource == *SERVICE_EXPORTS {
            return vec![key.clone()];
        } else if key.resource == *CLUSTER_REPORTS {
            return sources::subject(key, &SERVICE_EXPORTS).into_iter().collect();
        } else if key.resource == *NAMESPACES {
            return view.list(&SERVICE_EXPORTS, Some(key.name())).map(|export| export.key.clone()).collect();
        } else if key.resource == *SERVICES {
            vec![export(key.name())]
        } else if key.resource == *ENDPOINT_SLICES {
            let slices = change.previous.iter().chain([&change.object]);
            slices.filter_map(|slice| slice.meta.label(SLICE_SERVICE_LABEL)).map(export).collect()
        } else {
            sources::subject(key, &SERVICE_EXPORTS).into_iter().collect()
        };

        keys.retain(|key| view.get(key).is_some());
        keys
    }

    fn all_keys(&self, view: &View) -> Vec<WorkKey> {
        let mut keys = objects::keys(view, &SERVICE_EXPORTS);
        let reports = view.list(&CLUSTER_REPORTS, None);
        keys.extend(reports.filter_map(|report| sources::subject(&report.key, &SERVICE_EXPORTS)));
        keys.sort_unstable();
        keys.dedup();
        keys
    }

    fn plan(&self, view: &View, key: &WorkKey, now: &Now) -> Plan {
        let Some(local) = local_cluster(view) else { return Plan::none() };

        // A template takes effect on the members that it is placed on.
        let is_template = templates::target_namespace(view, key.namespace()).is_some();
        let Some(object) = view.get(key).filter(|object| !object.meta.deleting && !is_template) else {
            return write_reports(view, &local, key, &[]);
        };

        let (reports, conditions) = match build(view, &local, object) {
            Ok(export) => {
                let valid = Condition::new("Valid", ConditionStatus::True, "Valid", "The Service can be exported.");
                let conditions = [valid, ready_condition(view, &local, key, &export), conflict(view, &local, key)];
                (export.reports, conditions)
            }
            Err(Invalid { reason, message }) => {
                let ready = Condition::new("Ready", ConditionStatus::False, "Failed", "The export is not valid.");
                (Vec::new(), [Condition::new("Valid", ConditionStatus::False, reason, message), ready, no_conflict()])
            }
        };

        let mut plan = write_reports(view, &local, key, &reports);
        plan.chain(update_status(object, json!({}), &conditions, now).into_iter().collect());
        plan
    }
}

/// A valid export.
struct Export {
    reports: Vec<ExportReport>,
    /// Messages about the metadata and endpoints that could not be exported.
    omissions: Vec<String>,
}

struct Invalid {
    reason: &'static str,
    message: String,
}

fn build(view: &View, local: &LocalCluster, object: &Object) -> Result<Export, Invalid> {
    let namespace = object.key.namespace();
    let name = object.key.name();
    let key = Key::new(&SERVICES, namespace, name);
    let Some(stored) = view.get(&key).filter(|service| !service.meta.deleting) else {
        return Err(Invalid { reason: "NoService", message: format!("Create the Service {namespace}/{name}.") });
    };
    let service = json_of(stored);
    let export = json_of(object);
    let invalid_type = |message: &str| Invalid { reason: "InvalidServiceType", message: message.to_owned() };
    if service.text("spec.type") == "ExternalName" {
        return Err(invalid_type("An ExternalName Service cannot be exported. Create it in each cluster."));
    }
    if derived::import_of_service(stored).is_some() {
        return Err(invalid_type("This Service implements a ServiceImport. Export the original Service."));
    }

    let mut omissions = Vec::new();
    let mut properties = collect::properties(&service, &export);
    // A mistake in a label must not take a running Service away from the other clusters.
    if let Err(error) = check_metadata(&properties) {
        omissions.push(format!("No labels or annotations are exported: {error}."));
        properties.labels.clear();
        properties.annotations.clear();
    }
    let endpoints = LocalEndpoints::read(view, &key, &local.pod_cidrs);
    if let Some(address) = endpoints.unroutable.first() {
        omissions.push(format!(
            "Endpoints outside the pod ranges, such as {address}, are not exported. Use pods without hostNetwork."
        ));
    }
    // The number of shards never shrinks, so that it cannot flap.
    let own = sources::own_reports(view, &key);
    let in_use = own.into_iter().filter_map(|report| sources::decode(report)).map(|report| report.shard + 1).max();
    let (shards, omitted) = endpoints.shards(in_use.unwrap_or(1));
    if omitted > 0 {
        omissions.push(format!(
            "Some endpoints are not exported: they exceed {MAX_SHARDS} shards of {MAX_ENDPOINTS_PER_SHARD}."
        ));
    }

    let created = time::parse(export.text("metadata.creationTimestamp")).map_or(0, |time| time.as_second());
    let mut reports = Vec::new();
    for (shard, groups) in (0..).zip(shards) {
        let namespace = namespace.to_owned();
        let name = name.to_owned();
        let properties = properties.clone();
        let report = ExportReport { namespace, name, shard, created, properties, groups };
        check_report(&json!(report), &local.pod_cidrs)
            .map_err(|error| Invalid { reason: "UnsupportedService", message: error.to_string() })?;
        reports.push(report);
    }
    Ok(Export { reports, omissions })
}

/// Writes the reports that changed, and withdraws all others about the Service.
fn write_reports(view: &View, local: &LocalCluster, service: &Key, reports: &[ExportReport]) -> Plan {
    let mut plan = Plan::none();
    let mut unused = sources::own_reports(view, service);

    for report in reports {
        let name = sources::report_name(service, report.shard);
        let key = report_key(&name);
        unused.retain(|stored| stored.key != key);
        let stored = view.get(&key);
        if stored.and_then(|stored| sources::decode(stored)).is_some_and(|stored| *stored == *report) {
            continue;
        }

        let cluster = local.name.clone();
        let content = json!(report);
        let spec = ReportSpec { cluster, report_type: ReportType::Export, withdrawn: false, content };
        let object = membership::report(&name, &spec);
        match stored {
            Some(stored) => plan.chain(update_fields(stored, &object, &["spec"]).into_iter().collect()),
            None => plan.push(Action::Create { key, object }),
        }
    }

    for stored in unused.into_iter().filter(|stored| report_spec(stored).is_some_and(|spec| !spec.withdrawn)) {
        plan.push(Action::patch(stored, json!({ "spec": { "withdrawn": true } })));
    }

    plan
}

fn ready_condition(view: &View, local: &LocalCluster, key: &Key, export: &Export) -> Condition {
    if !export.omissions.is_empty() {
        return Condition::new("Ready", ConditionStatus::False, "Failed", export.omissions.join(" "));
    }

    // Endpoints are not compared: the condition would change twice with every pod.
    let is_published = sources::published(view, &local.name, key)
        .zip(export.reports.first())
        .is_some_and(|(published, own)| published.created == own.created && published.properties == own.properties);
    if is_published {
        Condition::new(
            "Ready",
            ConditionStatus::True,
            "Exported",
            "The hub has published the Service to the other clusters.",
        )
    } else {
        let message = "Waiting for the hub. If this persists, run `raftsman federation status`.";
        Condition::new("Ready", ConditionStatus::False, "Pending", message)
    }
}

fn conflict(view: &View, local: &LocalCluster, key: &Key) -> Condition {
    let conflict = merge::conflict(&sources::sources(view, &local.name, key));
    conflict.map_or_else(no_conflict, |conflict| {
        Condition::new("Conflict", ConditionStatus::True, &conflict.reasons, conflict.message)
    })
}

fn no_conflict() -> Condition {
    Condition::new("Conflict", ConditionStatus::False, "NoConflicts", "No other export differs from this one.")
}
