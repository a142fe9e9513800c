//! Reduces shared objects to the fields that agents read, so that a change to any other field is sent to no node.
//!
//! An agent that starts to read another field of a Service, an EndpointSlice or another node's Node needs it listed here.

use bytes::Bytes;
use raftsman_api::backend::{HOST_ADDRESSES_ANNOTATION, REACHABILITY_ANNOTATION};
use raftsman_api::load_balancer::ANNOUNCER_ANNOTATION;
use raftsman_api::nat::{NAT_ANNOTATION, PRIVATE_NETWORK_LABEL};
use raftsman_api::orphans::HOLDS_ANNOTATION;
use raftsman_api::taints::OUT_OF_SERVICE;
use serde::Deserialize;
use serde_json::value::RawValue;
use std::collections::BTreeMap;

/// The part of a JSON value to keep.
enum Keep {
    All,
    Fields(&'static [(&'static str, Keep)]),
    Items(&'static Keep),
    /// Of a list of conditions, only `Ready`, without its timestamps and message.
    ReadyCondition,
    /// Of a list of taints, only those with this key.
    Taints(&'static str),
}

use Keep::{All, Fields, Items, ReadyCondition, Taints};

const NODE_LABELS: Keep = Fields(&[("topology.kubernetes.io/zone", All), (PRIVATE_NETWORK_LABEL, All)]);
const NODE_ANNOTATIONS: Keep = Fields(&[
    (REACHABILITY_ANNOTATION, All),
    (HOST_ADDRESSES_ANNOTATION, All),
    (NAT_ANNOTATION, All),
    (ANNOUNCER_ANNOTATION, All),
    (HOLDS_ANNOTATION, All),
]);
const NODE_STATUS: Keep = Fields(&[
    ("addresses", All),
    ("conditions", ReadyCondition),
    ("daemonEndpoints", All),
    ("images", Items(&Fields(&[("names", All)]))),
]);
const NODE: Keep = Fields(&[
    ("metadata", Fields(&[("name", All), ("labels", NODE_LABELS), ("annotations", NODE_ANNOTATIONS)])),
    ("spec", Fields(&[("podCIDR", All), ("podCIDRs", All), ("taints", Taints(OUT_OF_SERVICE))])),
    ("status", NODE_STATUS),
]);

const SERVICE_ANNOTATIONS: Keep = Fields(&[("service.beta.kubernetes.io/load-balancer-source-ranges", All)]);
const SERVICE: Keep = Fields(&[
    ("metadata", Fields(&[("name", All), ("namespace", All), ("labels", All), ("annotations", SERVICE_ANNOTATIONS)])),
    ("spec", All),
    ("status", Fields(&[("loadBalancer", All)])),
]);

const ENDPOINT: Keep =
    Fields(&[("addresses", All), ("conditions", All), ("hints", All), ("hostname", All), ("nodeName", All)]);
const SLICE_ANNOTATIONS: Keep = Fields(&[("endpoints.kubernetes.io/last-change-trigger-time", All)]);
const ENDPOINT_SLICE: Keep = Fields(&[
    ("metadata", Fields(&[("name", All), ("namespace", All), ("labels", All), ("annotations", SLICE_ANNOTATIONS)])),
    ("addressType", All),
    ("ports", All),
    ("endpoints", Items(&ENDPOINT)),
]);

#[derive(Deserialize)]
struct Condition {
    #[serde(rename = "type")]
    kind: String,
    status: String,
}

/// The object as agents receive it. An object of another resource, or of an unexpected form, stays whole.
pub fn project(resource: &str, json: &[u8]) -> Bytes {
    let keep = match resource {
        "nodes" => &NODE,
        "services" => &SERVICE,
        "discovery.k8s.io/endpointslices" => &ENDPOINT_SLICE,
        _ => &All,
    };
    let mut out = Vec::new();
    let is_projected = std::str::from_utf8(json).is_ok_and(|json| write(keep, json, &mut out).is_ok());
    Bytes::copy_from_slice(if is_projected { out.as_slice() } else { json })
}

fn write(keep: &Keep, json: &str, out: &mut Vec<u8>) -> serde_json::Result<()> {
    match keep {
        _ if json == "null" => out.extend_from_slice(b"null"),
        All => out.extend_from_slice(json.as_bytes()),
        Fields(fields) => {
            let all: BTreeMap<String, &RawValue> = serde_json::from_str(json)?;
            let present = fields.iter().filter_map(|(name, keep)| Some((name, keep, all.get(*name)?)));
            // An empty list would differ from none, so every cordon would be sent to every node.
            let present =
                present.filter(|(_, keep, value)| !matches!(keep, Taints(key) if !value.get().contains(*key)));

            out.push(b'{');
            for (index, (name, keep, value)) in present.enumerate() {
                out.extend((index > 0).then_some(b','));
                serde_json::to_writer(&mut *out, name)?;
                out.push(b':');
                write(keep, value.get(), out)?;
            }
            out.push(b'}');
        }
        Items(keep) => {
            let items: Vec<&RawValue> = serde_json::from_str(json)?;

            out.push(b'[');
            for (index, item) in items.into_iter().enumerate() {
                out.extend((index > 0).then_some(b','));
                write(keep, item.get(), out)?;
            }
            out.push(b']');
        }
        ReadyCondition => {
            let all: Vec<Condition> = serde_json::from_str(json)?;
            let ready = all.iter().filter(|condition| condition.kind == "Ready");
            let ready: Vec<_> =
                ready.map(|ready| serde_json::json!({ "type": "Ready", "status": ready.status })).collect();
            serde_json::to_writer(&mut *out, &ready)?;
        }
        Taints(key) => {
            let mut taints: Vec<serde_json::Value> = serde_json::from_str(json)?;
            taints.retain(|taint| taint.get("key").is_some_and(|own| own == *key));
            serde_json::to_writer(&mut *out, &taints)?;
        }
    }

    Ok(())
}
