//! Import controller: keeps a ServiceImport, a derived Service and EndpointSlices for each Service that some cluster
//! exports, if its namespace exists here.

use super::derived::{self, DERIVED_SERVICE_ANNOTATION, Import};
use super::report::IpFamily;
use super::updates::{Condition, update_fields, update_status};
use super::{API_VERSION, SERVICE_IMPORTS, merge, sources};
use crate::membership::{json_of, local_cluster};
use raftsman_api::clusterset::{IMPORT_CONTROLLER, derived_name, is_derived_name};
use raftsman_apimachinery::meta;
use raftsman_apimachinery::value::{At, set};
use raftsman_reconciler::objects::{self, ENDPOINT_SLICES, NAMESPACES, SERVICES};
use raftsman_reconciler::{Action, ConditionStatus, Controller, Now, Plan, TypeMeta, WorkKey, ownership, templates};
use raftsman_state::{Change, Key, Object, View};
use serde_json::{Value, json};

const IMPORT_FIELDS: &[&str] = &["metadata.labels", "metadata.annotations", "spec"];
const SERVICE_FIELDS: &[&str] = &[
    "metadata.ownerReferences",
    "spec.type",
    "spec.externalIPs",
    "spec.selector",
    "spec.ports",
    "spec.ipFamilies",
    "spec.ipFamilyPolicy",
    "spec.sessionAffinity",
    "spec.sessionAffinityConfig",
    "spec.internalTrafficPolicy",
    "spec.trafficDistribution",
];
const SLICE_FIELDS: &[&str] = &["metadata.labels", "metadata.ownerReferences", "ports", "endpoints"];

pub struct ImportController;

impl Controller for ImportController {
    fn name(&self) -> &'static str {
        IMPORT_CONTROLLER
    }

    fn affected_keys(&self, change: &Change, view: &View) -> Vec<WorkKey> {
        let key = change.key();
        if key.resource == *SERVICE_IMPORTS {
            vec![key.clone()]
        } else if key.resource == *NAMESPACES {
            sources::subjects(view, Some(key.name()), &SERVICE_IMPORTS)
        } else if key.resource == *SERVICES && is_derived_name(key.name()) {
            // By name, because the Service may be a foreign one that occupied it.
            let imports = view.list(&SERVICE_IMPORTS, Some(key.namespace())).map(|import| &import.key);
            imports.filter(|import| derived_name(import.name()) == key.name()).cloned().collect()
        } else if key.resource == *ENDPOINT_SLICES {
            let slices = change.previous.iter().chain([&change.object]);
            let imports = slices.filter_map(|slice| derived::import_of_slice(slice));
            imports.map(|name| Key::new(&SERVICE_IMPORTS, key.namespace(), name)).collect()
        } else {
            sources::subject(key, &SERVICE_IMPORTS).into_iter().collect()
        }
    }

    fn all_keys(&self, view: &View) -> Vec<WorkKey> {
        let mut keys = objects::keys(view, &SERVICE_IMPORTS);
        keys.extend(sources::subjects(view, None, &SERVICE_IMPORTS));
        keys.sort_unstable();
        keys.dedup();
        keys
    }

    fn plan(&self, view: &View, key: &WorkKey, now: &Now) -> Plan {
        let mut plan = Plan::none();
        let Some(local) = local_cluster(view) else { return plan };
        let stored = view.get(key);
        let namespace = view.get(&Key::new(&NAMESPACES, "", key.namespace()));
        if namespace.is_none_or(|namespace| namespace.meta.deleting) || stored.is_some_and(|it| it.meta.deleting) {
            return plan;
        }
        let sources = sources::sources(view, &local.name, key);
        // In a template namespace, a policy would place the derived Service on the members.
        let is_template = templates::target_namespace(view, key.namespace()).is_some();
        let Some(mut properties) = merge::merge(&sources).filter(|_| !is_template) else {
            // The garbage collector deletes the derived objects.
            plan.chain(stored.filter(|it| is_managed_import(it)).map(|it| Action::delete(it)).into_iter().collect());
            return plan;
        };

        let service = view.get(&service_key(key)).filter(|it| derived::import_of_service(it) == Some(key.name()));
        let service = service.map(|service| json_of(service)).unwrap_or_default();
        let is_supported = |family: &IpFamily| local.pod_cidrs.iter().any(|cidr| IpFamily::of(cidr.addr()) == *family);
        properties.ip_families.retain(is_supported);
        // Keep the primary family, and with it the address, when the oldest export changes.
        let current = stored.map(|stored| json_of(stored)).unwrap_or_default();
        let primary = derived::primary_family(&service).or_else(|| derived::primary_family(&current));
        properties.ip_families.sort_by_key(|family| Some(*family) != primary);
        let import = Import { key, local_cluster: &local.name, sources: &sources, properties };

        match stored {
            None => plan.push(Action::Create { key: key.clone(), object: import.service_import(&[]) }),
            Some(stored) if is_managed_import(stored) => plan = reconcile(view, &import, stored, &service, now),
            Some(stored) => {
                let message = "raftsman did not create this ServiceImport. Delete it to import the Service.".to_owned();
                let type_meta = TypeMeta { api_version: API_VERSION, kind: "ServiceImport" };
                plan.push(objects::warning_event(stored, type_meta, "NotManaged", message));
            }
        }
        plan
    }
}

/// Whether raftsman created this ServiceImport.
pub fn is_managed_import(import: &Object) -> bool {
    meta::annotation(&json_of(import), DERIVED_SERVICE_ANNOTATION).is_some()
}

fn service_key(import: &Key) -> Key {
    Key::new(&SERVICES, import.namespace(), &derived_name(import.name()))
}

/// `service` is the derived Service, or null.
fn reconcile(view: &View, import: &Import<'_>, stored: &Object, service: &Value, now: &Now) -> Plan {
    let mut plan = Plan::none();
    let current = json_of(stored);
    let ips: &[Value] = match view.get(&service_key(import.key)) {
        _ if import.properties.headless => &[],
        Some(_) if can_update(import, service) => service.list("spec.clusterIPs"),
        // A deleted derived Service returns with the same addresses, unless the API server rejects them.
        None if now.failure.is_none() && current["spec"]["ipFamilies"] == json!(import.properties.ip_families) => {
            current.list("spec.ips")
        }
        _ => &[],
    };

    let ready = plan_derived_objects(&mut plan, view, import, stored, service, ips, now);
    let mut clusters: Vec<&str> = import.sources.iter().map(|source| source.cluster.as_str()).collect();
    clusters.sort_unstable();
    let clusters: Vec<Value> = clusters.into_iter().map(|cluster| json!({ "cluster": cluster })).collect();

    let update = update_fields(stored, &import.service_import(ips), IMPORT_FIELDS);
    let status =
        update_status(stored, json!({ "clusters": clusters, "endpointSliceObjects": "Present" }), &[ready], now);
    // One chain, so that the import has its address before it is ready.
    plan.chain(update.into_iter().chain(status).collect());
    plan.limit_burst()
}

/// Whether the immutable fields of the derived Service fit the import.
fn can_update(import: &Import<'_>, service: &Value) -> bool {
    (service.text("spec.clusterIP") == "None") == import.properties.headless
        && derived::primary_family(service) == import.properties.ip_families.first().copied()
}

/// Plans the derived Service and the EndpointSlices, and returns the import's Ready condition.
fn plan_derived_objects(
    plan: &mut Plan,
    view: &View,
    import: &Import<'_>,
    owner: &Object,
    service: &Value,
    ips: &[Value],
    now: &Now,
) -> Condition {
    let not_ready = |reason: &str, message: &str| Condition::new("Ready", ConditionStatus::False, reason, message);
    let key = service_key(import.key);
    let stored = view.get(&key);
    if stored.is_some() && service.is_null() {
        return not_ready("NameConflict", &format!("The import needs the name of Service {}. Delete it.", key.name()));
    }

    plan_slices(plan, view, import, owner);
    let is_supported = !import.properties.ip_families.is_empty();
    match stored {
        Some(stored) if stored.meta.deleting => {}
        Some(stored) if !can_update(import, service) => plan.push(Action::delete(stored)),
        Some(stored) => {
            plan.chain(update_fields(stored, &import.service(owner), SERVICE_FIELDS).into_iter().collect());
            if now.failure.is_none() || plan.is_empty() {
                return Condition::new("Ready", ConditionStatus::True, "Ready", "The Service is imported.");
            }
        }
        None if is_supported => {
            let mut object = import.service(owner);
            if let Some(primary) = ips.first() {
                set(&mut object, "spec.clusterIP", primary.clone());
                set(&mut object, "spec.clusterIPs", ips.to_vec());
            }
            plan.push(Action::Create { key, object });
        }
        None => {}
    }

    match &now.failure {
        _ if !is_supported => not_ready("IPFamilyNotSupported", "This cluster has none of the Service's IP families."),
        Some(failure) => not_ready("Failed", &format!("Cannot {} a derived object: {}", failure.verb, failure.message)),
        None => not_ready("Pending", "The derived Service is being created."),
    }
}

fn plan_slices(plan: &mut Plan, view: &View, import: &Import<'_>, owner: &Object) {
    let desired = import.slices(owner);
    for slice in ownership::controlled(view, owner, &ENDPOINT_SLICES) {
        if !desired.contains_key(slice.key.name()) && !slice.meta.deleting {
            plan.push(Action::delete(slice));
        }
    }

    for (name, object) in desired {
        let key = Key::new(&ENDPOINT_SLICES, import.key.namespace(), &name);
        match view.get(&key) {
            Some(stored) => plan.chain(update_fields(stored, &object, SLICE_FIELDS).into_iter().collect()),
            None => plan.push(Action::Create { key, object }),
        }
    }
}
