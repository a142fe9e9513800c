//! Bodies of requests and answers, as events hold them.

use crate::{cbor, protobuf};
use flate2::read::GzDecoder;
use raftsman_api::value::{At, list_mut, remove};
use raftsman_api::yaml;
use serde_json::Value;
use std::io::Read as _;

/// No packed answer is unpacked beyond this, in bytes.
const MOST: u64 = 1 << 30;

/// The JSON of a body in whatever form; `None`: it has none.
pub(super) fn read(body: &[u8], content_type: &str, packed: bool) -> Option<Value> {
    let mut unpacked = Vec::new();
    let body = if packed {
        GzDecoder::new(body).take(MOST).read_to_end(&mut unpacked).ok()?;
        unpacked.as_slice()
    } else {
        body
    };
    let kind = content_type.split(';').next().unwrap_or_default().trim().to_ascii_lowercase();
    if kind == protobuf::CONTENT_TYPE {
        return protobuf::decode(body).ok();
    }
    if kind.ends_with("cbor") {
        return cbor::decode(body).ok();
    }
    let value: Value = if kind.ends_with("yaml") {
        yaml::read(str::from_utf8(body).ok()?).ok()?
    } else {
        serde_json::from_slice(body).ok()?
    };
    Some(value).filter(|value| !value.is_null())
}

/// Takes `metadata.managedFields` out of an object, of the items of a list and of the rows of a table.
pub(super) fn without_managed_fields(object: &mut Value) {
    let of = |object: &mut Value| drop(remove(object, "metadata.managedFields"));
    of(object);
    list_mut(object, "items").iter_mut().for_each(of);
    if object.text("kind") == "Table" {
        for row in list_mut(object, "rows") {
            row.get_mut("object").into_iter().for_each(of);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn bodies_are_read_in_every_form() {
        let object = json!({ "apiVersion": "v1", "kind": "ConfigMap", "metadata": { "name": "a" } });
        let text = object.to_string();
        assert_eq!(read(text.as_bytes(), "application/json; charset=utf-8", false), Some(object.clone()));
        assert_eq!(read(text.as_bytes(), "", false), Some(object.clone()));
        let yaml = b"apiVersion: v1\nkind: ConfigMap\nmetadata: {name: a}\n";
        assert_eq!(read(yaml, "application/apply-patch+yaml", false), Some(object.clone()));
        assert_eq!(read(&cbor::body(text.as_bytes()), "application/apply-patch+CBOR", false), Some(object.clone()));
        let packed = protobuf::body(text.as_bytes()).unwrap_or_default();
        let found = read(&packed, protobuf::CONTENT_TYPE, false).unwrap_or_default();
        assert_eq!(found.text("metadata.name"), "a");
        for (body, kind, packed) in [("", "", false), ("x", "", false), ("{}", "application/json", true)] {
            assert_eq!(read(body.as_bytes(), kind, packed), None, "{body}");
        }
    }

    #[test]
    fn managed_fields_are_left_out_everywhere() {
        let one = || json!({ "metadata": { "name": "a", "managedFields": [{}] } });
        let mut list = json!({ "items": [one()], "metadata": {} });
        let mut table = json!({ "kind": "Table", "rows": [{ "object": one(), "cells": [] }, { "cells": [] }] });
        let mut single = one();
        [&mut list, &mut table, &mut single].into_iter().for_each(without_managed_fields);
        for text in [list, table, single].map(|value| value.to_string()) {
            assert!(!text.contains("managedFields") && text.contains("\"a\""), "{text}");
        }
    }
}
