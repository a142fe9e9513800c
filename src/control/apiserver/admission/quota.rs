//! The `ResourceQuota` plugin. A write updates quota usage in its own transaction, on condition that the quota is
//! unchanged, so concurrent writes on any number of masters never exceed a quota.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apiserver/pkg/admission/plugin/resourcequota/controller.go`.

use super::{AdmissionContext, AdmissionPlugin, Operation, Reads};
use crate::webhook_client::PlanError;
use crate::write::{Effects, Target, status_update};
use jiff::Timestamp;
use k8s_openapi::api::core::v1 as core;
use raftsman_api::pod::Resources;
use raftsman_apimachinery::status::Status;
use raftsman_apimachinery::value::At;
use raftsman_apimachinery::{meta, time};
use raftsman_decode::decoded;
use raftsman_resources::kind::Subresource;
use raftsman_resources::quota::{self, Evaluator, Quota, Rules, Write};
use raftsman_state::{Body, Compare, Key, Meta, Object, Op, Resource, View};
use serde_json::{Value, json};
use std::sync::Arc;

pub(super) struct ResourceQuota;

/// Marker keys that change whenever a namespace's quota specs do, one for each namespace that ever had a quota. The API
/// does not serve them. Every write that a quota may count compares its namespace's marker, so a write planned without
/// seeing a quota cannot commit.
const MARKER_RESOURCE: &str = "raftsman/quotas";
/// The field manager of the status, as upstream names it.
const MANAGER: &str = "kube-apiserver";

fn marker_key(namespace: &str) -> Key {
    Key::new(&Resource::from(MARKER_RESOURCE), "", namespace)
}

pub(super) fn touch_marker(namespace: &str) -> Op {
    Op::Put { key: marker_key(namespace), meta: Arc::new(Meta::default()), body: Body::plain("{}") }
}

impl AdmissionPlugin for ResourceQuota {
    fn name(&self) -> &'static str {
        "ResourceQuota"
    }

    fn reads(&self) -> Reads {
        Reads::resources(&[MARKER_RESOURCE])
    }

    fn validate(&self, review: &AdmissionContext<'_>, effects: &mut Effects) -> Result<(), PlanError> {
        let view = review.context.view;
        let target = review.target;
        let object = &*review.object;
        let info = target.info();

        if target.is_core("namespaces") {
            let key = marker_key(&target.name);
            // The namespace is empty by now.
            let is_finalized = meta::is_deleting(object) && object.list("spec.finalizers").is_empty();
            effects.ops.extend((is_finalized && view.get(&key).is_some()).then_some(Op::Delete { key }));
            return Ok(());
        }
        if !info.namespaced {
            return Ok(());
        }

        let key = marker_key(&target.namespace);
        if target.is_core("resourcequotas") && changes_quota_spec(review) {
            effects.ops.push(touch_marker(&target.namespace));
        }

        let measure = Evaluator::for_resource(info.group, info.plural);
        let Some(measure) = measure.filter(|measure| affects_usage(review, measure)) else {
            return Ok(());
        };
        effects.compares.push(match view.get(&key) {
            Some(marker) => Compare::Revision(key, marker.revision),
            None => Compare::Absent(key),
        });

        let timestamp = &review.context.request_time.now;
        let now = time::parse(timestamp).unwrap_or_default();
        let (objects, quotas) = matching_quotas(view, &target.namespace, &measure, now);
        if quotas.is_empty() {
            return Ok(());
        }

        let reports_usage = target.subresource == Some(Subresource::Status);
        let write = Write { evaluator: &measure, new: object, old: review.old, now, reports_usage };
        let charged = quota::charge(&write, &quotas)
            .map_err(|reason| Status::forbidden(info.group, info.plural, &target.name, &reason))?;
        for (index, used) in charged {
            let (Some(stored), Some(quota)) = (objects.get(index), quotas.get(index)) else { continue };
            let status =
                json!({ "hard": quota::to_resource_list(&quota.hard), "used": quota::to_resource_list(&used) });
            let Some(target) = Target::named("", "v1", "resourcequotas", &target.namespace, &quota.name) else {
                continue;
            };
            let (compare, op) = status_update(&target, stored, status, MANAGER, timestamp)?;
            effects.compares.push(compare);
            effects.ops.push(op);
        }

        Ok(())
    }
}

/// Whether the write creates a quota or changes its spec.
fn changes_quota_spec(review: &AdmissionContext<'_>) -> bool {
    let changed = review.old.is_none_or(|old| old.at("spec") != review.object.at("spec"));
    review.target.subresource.is_none() && review.operation != Operation::Delete && changed
}

fn affects_usage(review: &AdmissionContext<'_>, measure: &Evaluator) -> bool {
    match (review.operation, review.target.subresource.map(Subresource::path)) {
        (Operation::Create, None) => true,
        (Operation::Update, None | Some("resize")) => measure.depends_on_content(),
        // A volume may have grown beyond the requested size.
        (Operation::Update, Some("status")) => review.target.is_core("persistentvolumeclaims"),
        _ => false,
    }
}

/// The quotas that count objects of a kind, together with their stored objects.
fn matching_quotas(
    view: &View,
    namespace: &str,
    measure: &Evaluator,
    now: Timestamp,
) -> (Vec<Arc<Object>>, Vec<Quota>) {
    let all = view.list(&Resource::from("resourcequotas"), Some(namespace));
    let read = all.filter_map(|object| {
        let typed = object.typed(decoded::<core::ResourceQuota>).ok()?;
        let spec = typed.spec.as_ref()?;
        let status = typed.status.clone().unwrap_or_default();
        let rules = Rules::from_spec(spec);
        if !rules.tracks_kind(measure) {
            return None;
        }

        let hard = quota::parse_resources(&spec.hard);
        let mut used = quota::parse_resources(&status.used);
        let same_resources = quota::parse_resources(&status.hard).keys().eq(hard.keys());
        if !same_resources || rules.zero_usage().keys().any(|name| !used.contains_key(name)) {
            // The quota controller has not computed the usage yet.
            used = compute_usage(view, namespace, &rules, now);
        }

        Some((object.clone(), Quota { name: object.key.name().to_owned(), rules, hard, used }))
    });

    read.unzip()
}

/// The total usage of all objects in a namespace.
fn compute_usage(view: &View, namespace: &str, rules: &Rules, now: Timestamp) -> Resources {
    let mut used = rules.zero_usage();
    for (resource, _) in view.tables() {
        let measure =
            Evaluator::for_resource(resource.group(), resource.plural()).filter(|measure| rules.tracks_kind(measure));
        let Some(measure) = measure else { continue };

        for object in view.list(resource, Some(namespace)) {
            let json: Value = if measure.depends_on_content() {
                serde_json::from_slice(&object.json()).unwrap_or_default()
            } else {
                Value::Null
            };
            quota::add(&mut used, &rules.usage(&measure, &json, now));
        }
    }

    used
}
