//! Decodes request and response bodies for audit events.

use flate2::read::GzDecoder;
use raftsman_apimachinery::value::{At, list_mut, remove};
use raftsman_apimachinery::yaml;
use raftsman_resources::{cbor, protobuf};
use serde_json::Value;
use std::io::Read as _;

/// Limit on the size of a decompressed response.
const MAX_DECOMPRESSED_BYTES: u64 = 1 << 30;

/// Decodes a body of any supported content type to JSON; `None` if it is empty or invalid.
pub(super) fn decode(body: &[u8], content_type: &str) -> Option<Value> {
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

/// Like [`decode`], for a body that is compressed with gzip.
pub(super) fn decode_gzipped(body: &[u8], content_type: &str) -> Option<Value> {
    let mut decompressed = Vec::new();
    GzDecoder::new(body).take(MAX_DECOMPRESSED_BYTES).read_to_end(&mut decompressed).ok()?;

    decode(&decompressed, content_type)
}

/// Removes `metadata.managedFields` from an object, from the items of a list and from the rows of a table.
pub(super) fn strip_managed_fields(object: &mut Value) {
    let strip = |object: &mut Value| drop(remove(object, "metadata.managedFields"));
    strip(object);
    list_mut(object, "items").iter_mut().for_each(strip);
    if object.text("kind") == "Table" {
        for row in list_mut(object, "rows") {
            row.get_mut("object").into_iter().for_each(strip);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn decodes_every_content_type() {
        let object = json!({ "apiVersion": "v1", "kind": "ConfigMap", "metadata": { "name": "a" } });
        let text = object.to_string();
        assert_eq!(decode(text.as_bytes(), "application/json; charset=utf-8"), Some(object.clone()));
        assert_eq!(decode(text.as_bytes(), ""), Some(object.clone()));

        let yaml = b"apiVersion: v1\nkind: ConfigMap\nmetadata: {name: a}\n";
        assert_eq!(decode(yaml, "application/apply-patch+yaml"), Some(object.clone()));
        assert_eq!(decode(&cbor::body(text.as_bytes()), "application/apply-patch+CBOR"), Some(object.clone()));

        let encoded = protobuf::body(text.as_bytes()).unwrap_or_default();
        let decoded = decode(&encoded, protobuf::CONTENT_TYPE).unwrap_or_default();
        assert_eq!(decoded.text("metadata.name"), "a");

        assert_eq!(decode(b"", ""), None);
        assert_eq!(decode(b"x", ""), None);
        assert_eq!(decode_gzipped(b"{}", "application/json"), None);
    }

    #[test]
    fn managed_fields_are_left_out_everywhere() {
        let item = || json!({ "metadata": { "name": "a", "managedFields": [{}] } });
        let mut list = json!({ "items": [item()], "metadata": {} });
        let mut table = json!({ "kind": "Table", "rows": [{ "object": item(), "cells": [] }, { "cells": [] }] });
        let mut single = item();
        [&mut list, &mut table, &mut single].into_iter().for_each(strip_managed_fields);
        for text in [list, table, single].map(|value| value.to_string()) {
            assert!(!text.contains("managedFields") && text.contains("\"a\""), "{text}");
        }
    }
}
