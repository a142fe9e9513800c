//! From an object to what the store keeps: the bytes with a place for the revision, and what is known without decoding.

use super::Target;
use super::plan::Draft;
use memchr::memmem::Finder;
use raftsman_api::bounds::MAX_OBJECT_BYTES;
use raftsman_api::kind::Strategy;
use raftsman_api::status::Status;
use raftsman_api::value::{At, DEEPEST, depth_within};
use raftsman_api::{meta, schema};
use raftsman_state::{Body, Meta, Owner};
use serde_json::Value;
use std::sync::{Arc, LazyLock};

/// serde_json reads a map that begins with this key as the JSON in its value, or not at all.
const RESERVED: &str = "$serde_json::private::RawValue";
static MISREAD: LazyLock<Finder<'static>> = LazyLock::new(|| Finder::new(&format!("{{\"{RESERVED}\":")).into_owned());

/// An object ready for the store, under the target's key. Stored bytes are served as they are, so they get the keys that
/// kube-apiserver always writes.
///
/// # Errors
/// 413 if it is too large, 422 if it could not be read again, 500 if it cannot be written as JSON.
pub(super) fn draft(target: &Target, object: Value) -> Result<Draft, Status> {
    let (kind, mut object) = match target.kind.stored_as() {
        Some(stored) => (stored, target.kind.to_stored(object)),
        None => (&*target.kind, object),
    };
    schema::add_unset_fields(kind.schema(), &mut object);
    if depth_within(&object, DEEPEST).is_none() {
        let message = format!("the object must not be nested more than {DEEPEST} levels deep");
        return Err(Status::new(422, "Invalid", message));
    }
    let body =
        body(&object).map_err(|error| Status::internal(format!("{target:?} cannot be written as JSON: {error}")))?;
    if body.json.len() > MAX_OBJECT_BYTES {
        let message =
            format!("Request entity too large: with its defaults the object has more than {MAX_OBJECT_BYTES} bytes");
        return Err(Status::new(413, "RequestEntityTooLarge", message));
    }
    if MISREAD.find(&body.json).is_some() {
        return Err(Status::new(422, "Invalid", format!("no field of the object may be named {RESERVED:?}")));
    }
    Ok(Draft { key: target.key(), meta: Arc::new(extract(kind, &object)), body })
}

/// What must be known of an object without decoding it.
pub(super) fn extract(kind: &dyn Strategy, object: &Value) -> Meta {
    let pairs = |entries: Vec<(&'static str, String)>| {
        entries.into_iter().map(|(name, value)| (Arc::from(name), Arc::from(value))).collect()
    };
    let owner = |owner: meta::OwnerRef<'_>| Owner {
        uid: owner.uid.into(),
        controller: owner.controller,
        block_deletion: owner.block_deletion,
    };
    Meta {
        uid: meta::uid(object).into(),
        labels: meta::labels(object).into_iter().map(|(key, value)| (key.into(), value.into())).collect(),
        owners: meta::owners(object).into_iter().map(owner).collect(),
        fields: pairs(kind.fields(object)),
        index: pairs(kind.index(object)),
        deleting: meta::is_deleting(object),
    }
}

/// Members of `metadata` that stand first, in this order; the revision's place follows them.
const FIRST: &[&str] = &["name", "generateName", "namespace", "uid"];

/// The JSON, written so that the place of the revision is known.
pub(super) fn body(object: &Value) -> Result<Body, serde_json::Error> {
    let mut out = Vec::with_capacity(1024);
    out.push(b'{');
    for name in ["kind", "apiVersion"] {
        member(&mut out, name, object.at(name))?;
        out.push(b',');
    }
    out.extend_from_slice(b"\"metadata\":{");
    let metadata = object.get("metadata").and_then(Value::as_object);
    for name in FIRST {
        if let Some(value) = metadata.and_then(|metadata| metadata.get(*name)) {
            member(&mut out, name, value)?;
            out.push(b',');
        }
    }
    out.extend_from_slice(b"\"resourceVersion\":\"");
    let at = out.len();
    out.push(b'"');
    for (name, value) in metadata.into_iter().flatten() {
        if !FIRST.contains(&name.as_str()) && name != "resourceVersion" {
            out.push(b',');
            member(&mut out, name, value)?;
        }
    }
    out.push(b'}');
    for (name, value) in object.as_object().into_iter().flatten() {
        if !matches!(name.as_str(), "kind" | "apiVersion" | "metadata") {
            out.push(b',');
            member(&mut out, name, value)?;
        }
    }
    out.push(b'}');
    Ok(Body { json: out.into(), at: u32::try_from(at).ok() })
}

fn member(out: &mut Vec<u8>, name: &str, value: &Value) -> Result<(), serde_json::Error> {
    serde_json::to_writer(&mut *out, name)?;
    out.push(b':');
    serde_json::to_writer(out, value)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use raftsman_state::{Key, Object};
    use serde_json::json;

    #[test]
    fn what_could_not_be_read_again_is_not_written() {
        let target = Target::named("", "v1", "configmaps", "d", "c").unwrap();
        let nested = |levels| (0..levels).fold(json!({}), |inner, _| json!({ "metadata": inner }));
        assert!(draft(&target, nested(DEEPEST - 1)).is_ok());
        assert_eq!(draft(&target, nested(DEEPEST)).unwrap_err().code, 422);
        let reserved = json!({ "spec": { RESERVED: 1 } });
        assert!(serde_json::from_str::<Value>(&reserved.to_string()).is_err());
        assert_eq!(draft(&target, reserved.clone()).unwrap_err().code, 422);
        assert!(draft(&target, json!({ "data": { "text": reserved.to_string() } })).is_ok());
    }

    #[test]
    fn the_revision_goes_into_metadata_wherever_else_its_name_stands() {
        let object = json!({
            "apiVersion": "v1", "kind": "ConfigMap",
            "data": { "a": "\"resourceVersion\":\"\"" },
            "metadata": { "annotations": { "x": "\"resourceVersion\":\"\"" }, "name": "c", "resourceVersion": "7", "uid": "u" },
        });
        let stored = Object::new(Key::new(&"configmaps".into(), "d", "c"), Arc::default(), &body(&object).unwrap(), 42);
        let read: Value = serde_json::from_slice(&stored.json).unwrap();
        let mut expected = object;
        expected["metadata"]["resourceVersion"] = "42".into();
        assert_eq!(read, expected);
        assert_eq!(stored.body(), body(&expected).unwrap());
    }
}
