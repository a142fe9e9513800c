use super::*;
use crate::openapi::fragment::{Format, built_in_v2};
use serde_json::{Map, json};

fn read_varint(rest: &mut &[u8]) -> u64 {
    let mut value = 0;
    for shift in (0..64).step_by(7) {
        let (byte, left) = rest.split_first().unwrap();
        *rest = left;
        value |= u64::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            break;
        }
    }
    value
}

/// Splits a message into field numbers and contents. Numeric values are returned as little-endian bytes.
fn fields(mut rest: &[u8]) -> Vec<(u32, Vec<u8>)> {
    let mut out = Vec::new();
    while !rest.is_empty() {
        let tag = read_varint(&mut rest);
        let content = match tag & 7 {
            0 => read_varint(&mut rest).to_le_bytes().to_vec(),
            1 => rest.split_off(..8).unwrap().to_vec(),
            2 => {
                let length = read_varint(&mut rest);
                rest.split_off(..usize::try_from(length).unwrap()).unwrap().to_vec()
            }
            other => unreachable!("wire type {other}"),
        };
        out.push((u32::try_from(tag >> 3).unwrap(), content));
    }

    out
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8(bytes.to_vec()).unwrap()
}

fn only_field(bytes: &[u8], number: u32) -> Vec<u8> {
    let mut all = fields(bytes);
    assert_eq!((all.len(), all[0].0), (1, number));
    all.remove(0).1
}

fn read(kind: &Message, bytes: &[u8]) -> Value {
    let mut out = Map::new();
    for (number, content) in fields(bytes) {
        if number == kind.extensions {
            let pair = fields(&content);
            out.insert(text(&pair[0].1), value(&Any, &pair[1].1));
            continue;
        }

        let (name, _, encoding) = kind.fields.iter().find(|(_, field_number, _)| *field_number == number).unwrap();
        match encoding {
            List(encoding) => {
                let list = out.entry(*name).or_insert_with(|| json!([]));
                list.as_array_mut().unwrap().push(value(encoding, &content));
            }
            encoding => {
                out.insert((*name).to_owned(), value(encoding, &content));
            }
        }
    }

    out.into()
}

fn value(encoding: &Encoding, bytes: &[u8]) -> Value {
    match encoding {
        Text => text(bytes).into(),
        Flag => (bytes[0] == 1).into(),
        Int64 => i64::from_le_bytes(bytes.try_into().unwrap()).into(),
        Double => f64::from_le_bytes(bytes.try_into().unwrap()).into(),
        Any => serde_json::from_slice(&only_field(bytes, 2)).unwrap(),
        List(encoding) => value(encoding, bytes),
        Wrapper(field_number, encoding) => value(encoding, &only_field(bytes, *field_number)),
        Named(field_number, encoding) => {
            let entry = |(number, content): (u32, Vec<u8>)| {
                assert_eq!(number, *field_number);
                let pair = fields(&content);
                (text(&pair[0].1), value(encoding, &pair[1].1))
            };
            Value::Object(fields(bytes).into_iter().map(entry).collect())
        }
        Encoding::Message(kind) => read(kind, bytes),
        Parameter => {
            let item = only_field(bytes, 1);
            let (at, inner) = fields(&item).remove(0);
            if at == 1 {
                return read(&BODY, &inner);
            }

            let (at, inner) = fields(&inner).remove(0);
            read(if at == 3 { &QUERY } else { &PATH }, &inner)
        }
    }
}

/// Protobuf does not distinguish an empty list from an absent one.
fn without_empty_lists(value: &mut Value) {
    if let Value::Object(map) = value {
        map.retain(|_, value| !value.as_array().is_some_and(Vec::is_empty));
        map.values_mut().for_each(without_empty_lists);
    }
}

#[test]
fn document_round_trips() {
    let mut document: Value = serde_json::from_slice(&built_in_v2(Format::V2Json)).unwrap();
    let read = read(&DOCUMENT, &built_in_v2(Format::V2Protobuf));
    without_empty_lists(&mut document);
    for section in ["paths", "definitions"] {
        for (name, expected) in document[section].as_object().unwrap() {
            assert_eq!(&read[section][name], expected, "{section} {name}");
        }
    }
    assert_eq!(read, document);
}

#[test]
fn uses_gnostic_field_numbers() {
    let document = json!({ "swagger": "2.0", "definitions": { "a": { "type": "string", "x-y": [1] } } });
    let any = [&[0x12, 3][..], b"[1]"].concat();
    let extension = [&[0x0a, 3][..], b"x-y", &[0x12, 5], &any].concat();
    let schema = [&[0xb2, 1, 8, 0x0a, 6][..], b"string", &[0xfa, 1, 12], &extension].concat();
    let pair = [&[0x0a, 1][..], b"a", &[0x12, 26], &schema].concat();
    let definitions = [&[0x0a, 31][..], &pair].concat();
    assert_eq!(encode_message(&DOCUMENT, &document), [&[0x4a, 33][..], &definitions, &[0x0a, 3], b"2.0"].concat());
}
