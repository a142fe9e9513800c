//! Encodes the OpenAPI v2 document as protobuf (gnostic's `openapi.v2.Document`), which Go clients request.

use serde_json::{Value, json};

/// Field numbers of the document's two maps, and of the entries in each.
const PATHS: u32 = 8;
const PATH_ENTRY: u32 = 2;
const DEFINITIONS: u32 = 9;
const DEFINITION_ENTRY: u32 = 1;

/// The protobuf encoding of a JSON member.
enum Encoding {
    Text,
    Flag,
    Int64,
    Double,
    /// gnostic's `Any`, which holds YAML. JSON is valid YAML.
    Any,
    /// A repeated field; one value counts as a list of one.
    List(&'static Encoding),
    /// A message with one field.
    Wrapper(u32, &'static Encoding),
    /// A map: a message with one repeated field of pairs.
    Named(u32, &'static Encoding),
    Message(&'static Message),
    /// A parameter, whose message type depends on its `in` member.
    Parameter,
}

/// Maps JSON member names to protobuf field numbers.
struct Message {
    fields: &'static [(&'static str, u32, Encoding)],
    /// The field number for `x-` extensions.
    extensions: u32,
}

use Encoding::{Any, Double, Flag, Int64, List, Named, Parameter, Text, Wrapper};

static DOCUMENT: Message = Message {
    fields: &[
        ("swagger", 1, Text),
        ("info", 2, Encoding::Message(&INFO)),
        ("paths", PATHS, Named(PATH_ENTRY, &Encoding::Message(&PATH_ITEM))),
        ("definitions", DEFINITIONS, Named(DEFINITION_ENTRY, &Encoding::Message(&SCHEMA))),
    ],
    extensions: 16,
};

static INFO: Message = Message { fields: &[("title", 1, Text), ("version", 2, Text)], extensions: 7 };

static PATH_ITEM: Message = Message {
    fields: &[
        ("get", 2, Encoding::Message(&OPERATION)),
        ("put", 3, Encoding::Message(&OPERATION)),
        ("post", 4, Encoding::Message(&OPERATION)),
        ("delete", 5, Encoding::Message(&OPERATION)),
        ("patch", 8, Encoding::Message(&OPERATION)),
        ("parameters", 9, List(&Parameter)),
    ],
    extensions: 10,
};

static OPERATION: Message = Message {
    fields: &[
        ("tags", 1, List(&Text)),
        ("description", 3, Text),
        ("operationId", 5, Text),
        ("produces", 6, List(&Text)),
        ("consumes", 7, List(&Text)),
        ("parameters", 8, List(&Parameter)),
        ("responses", 9, Named(1, &Wrapper(1, &Encoding::Message(&RESPONSE)))),
    ],
    extensions: 13,
};

static RESPONSE: Message = Message {
    fields: &[("description", 1, Text), ("schema", 2, Wrapper(1, &Encoding::Message(&SCHEMA)))],
    extensions: 5,
};

static BODY: Message = Message {
    fields: &[
        ("description", 1, Text),
        ("name", 2, Text),
        ("in", 3, Text),
        ("required", 4, Flag),
        ("schema", 5, Encoding::Message(&SCHEMA)),
    ],
    extensions: 6,
};

static QUERY: Message = Message {
    fields: &[
        ("required", 1, Flag),
        ("in", 2, Text),
        ("description", 3, Text),
        ("name", 4, Text),
        ("type", 6, Text),
        ("uniqueItems", 20, Flag),
    ],
    extensions: 23,
};

static PATH: Message = Message {
    fields: &[
        ("required", 1, Flag),
        ("in", 2, Text),
        ("description", 3, Text),
        ("name", 4, Text),
        ("type", 5, Text),
        ("uniqueItems", 19, Flag),
    ],
    extensions: 22,
};

static SCHEMA: Message = Message {
    fields: &[
        ("$ref", 1, Text),
        ("format", 2, Text),
        ("title", 3, Text),
        ("description", 4, Text),
        ("maximum", 7, Double),
        ("minimum", 9, Double),
        ("maxLength", 11, Int64),
        ("minLength", 12, Int64),
        ("pattern", 13, Text),
        ("maxItems", 14, Int64),
        ("minItems", 15, Int64),
        ("uniqueItems", 16, Flag),
        ("required", 19, List(&Text)),
        ("enum", 20, List(&Any)),
        ("additionalProperties", 21, Wrapper(1, &Encoding::Message(&SCHEMA))),
        ("type", 22, Wrapper(1, &List(&Text))),
        ("items", 23, Wrapper(1, &Encoding::Message(&SCHEMA))),
        ("properties", 25, Named(1, &Encoding::Message(&SCHEMA))),
    ],
    extensions: 31,
};

/// Returns the field numbers that wrap a parameter in `ParametersItem`, outermost first, and its message type.
fn parameter_layout(value: &Value) -> Option<(&'static [u32], &'static Message)> {
    match value.get("in").and_then(Value::as_str)? {
        "body" => Some((&[1, 1], &BODY)),
        "query" => Some((&[1, 2, 3], &QUERY)),
        "path" => Some((&[1, 2, 4], &PATH)),
        _ => None,
    }
}

/// Encodes one of a document's `paths`.
pub(super) fn path_entry(name: &str, item: &Value) -> Vec<u8> {
    entry(PATH_ENTRY, name, &PATH_ITEM, item)
}

/// Encodes one of a document's `definitions`.
pub(super) fn definition_entry(name: &str, schema: &Value) -> Vec<u8> {
    entry(DEFINITION_ENTRY, name, &SCHEMA, schema)
}

fn entry(number: u32, name: &str, message: &'static Message, value: &Value) -> Vec<u8> {
    let mut out = Vec::new();
    write_bytes(&mut out, number, &encode_pair(name, &Encoding::Message(message), value));
    out
}

/// Joins encoded entries into a document.
pub(super) fn document(info: &Value, paths: &[&[u8]], definitions: &[&[u8]]) -> Vec<u8> {
    let len = |entries: &[&[u8]]| entries.iter().map(|entry| entry.len()).sum::<usize>();

    let mut out = encode_message(&DOCUMENT, &json!({ "swagger": "2.0", "info": info }));
    for (number, entries) in [(PATHS, paths), (DEFINITIONS, definitions)] {
        write_length(&mut out, number, len(entries));
        out.reserve_exact(len(entries));
        entries.iter().for_each(|entry| out.extend_from_slice(entry));
    }

    out
}

fn encode_message(message: &Message, value: &Value) -> Vec<u8> {
    let mut out = Vec::new();
    for (name, value) in value.as_object().into_iter().flatten() {
        if name.starts_with("x-") {
            write_bytes(&mut out, message.extensions, &encode_pair(name, &Any, value));
        } else if let Some((_, number, encoding)) = message.fields.iter().find(|(field_name, ..)| field_name == name) {
            write_field(&mut out, *number, encoding, value);
        }
    }
    out
}

fn encode_pair(name: &str, encoding: &Encoding, value: &Value) -> Vec<u8> {
    let mut out = Vec::new();
    write_bytes(&mut out, 1, name.as_bytes());
    write_field(&mut out, 2, encoding, value);
    out
}

fn write_field(out: &mut Vec<u8>, number: u32, encoding: &Encoding, value: &Value) {
    let mut inner = Vec::new();
    match (encoding, value) {
        (Text, Value::String(text)) => return write_bytes(out, number, text.as_bytes()),
        (Flag, Value::Bool(flag)) => {
            write_varint(out, u64::from(number) << 3);
            return write_varint(out, u64::from(*flag));
        }
        (Int64, value) => {
            write_varint(out, u64::from(number) << 3);
            return write_varint(out, value.as_i64().unwrap_or_default().cast_unsigned());
        }
        (Double, value) => {
            write_varint(out, u64::from(number) << 3 | 1);
            return out.extend(value.as_f64().unwrap_or_default().to_le_bytes());
        }
        (List(encoding), Value::Array(items)) => {
            return items.iter().for_each(|item| write_field(out, number, encoding, item));
        }
        (List(encoding), value) => return write_field(out, number, encoding, value),
        (Any, value) => write_bytes(&mut inner, 2, value.to_string().as_bytes()),
        (Wrapper(inner_number, encoding), value) => write_field(&mut inner, *inner_number, encoding, value),
        (Named(inner_number, encoding), value) => {
            for (name, value) in value.as_object().into_iter().flatten() {
                write_bytes(&mut inner, *inner_number, &encode_pair(name, encoding, value));
            }
        }
        (Encoding::Message(kind), value) => inner = encode_message(kind, value),
        (Parameter, value) => {
            let Some((path, kind)) = parameter_layout(value) else {
                return;
            };
            inner = path.iter().rev().fold(encode_message(kind, value), |content, inner_number| {
                let mut outer = Vec::new();
                write_bytes(&mut outer, *inner_number, &content);
                outer
            });
        }
        (Text | Flag, _) => return,
    }

    write_bytes(out, number, &inner);
}

fn write_bytes(out: &mut Vec<u8>, number: u32, content: &[u8]) {
    write_length(out, number, content.len());
    out.extend_from_slice(content);
}

/// Begins a length-delimited field.
fn write_length(out: &mut Vec<u8>, number: u32, length: usize) {
    write_varint(out, u64::from(number) << 3 | 2);
    write_varint(out, length as u64);
}

fn write_varint(out: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}

#[cfg(test)]
mod tests;
