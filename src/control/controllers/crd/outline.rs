//! The fields of a CRD that controllers read. The rest is mostly schemas, which may have megabytes.

use raftsman_state::Object;
use serde::{Deserialize, Serialize};
use serde_json::Value;

struct Outline(Value);

#[derive(Default, Deserialize, Serialize)]
#[serde(default)]
struct Fields {
    metadata: Metadata,
    spec: Spec,
    status: Value,
}

#[derive(Default, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
struct Metadata {
    deletion_timestamp: Value,
    finalizers: Value,
}

#[derive(Default, Deserialize, Serialize)]
#[serde(default)]
struct Spec {
    group: Value,
    names: Value,
    scope: Value,
    versions: Option<Vec<Version>>,
}

#[derive(Default, Deserialize, Serialize)]
#[serde(default)]
struct Version {
    served: Value,
}

/// The CRD's JSON with only the fields above, built once per revision. Null if it cannot be read.
pub(crate) fn outline(crd: &Object) -> &Value {
    let read = |json: &[u8]| serde_json::from_slice::<Fields>(json).and_then(serde_json::to_value);

    &crd.summary(|json| Outline(read(json).unwrap_or_default())).0
}
