//! Parser for function signatures: `list(A).indexOf(A) int`, `jsonpatch.escapeKey(string) string`.

use crate::node::CallStyle;
use crate::types::Type;
use std::sync::Arc;

/// Opaque types: (name in signatures, CEL type name).
const OPAQUE_TYPES: &[(&str, &str)] = &[
    ("URL", "kubernetes.URL"),
    ("IP", "net.IP"),
    ("CIDR", "net.CIDR"),
    ("Quantity", "kubernetes.Quantity"),
    ("Semver", "kubernetes.Semver"),
    ("Format", "kubernetes.NamedFormat"),
    ("Authorizer", "kubernetes.authorization.Authorizer"),
    ("PathCheck", "kubernetes.authorization.PathCheck"),
    ("GroupCheck", "kubernetes.authorization.GroupCheck"),
    ("ResourceCheck", "kubernetes.authorization.ResourceCheck"),
    ("Decision", "kubernetes.authorization.Decision"),
];

pub(super) struct Signature {
    pub name: &'static str,
    pub style: CallStyle,
    /// The receiver of a member function comes first.
    pub parameters: Vec<Type<'static>>,
    pub result: Type<'static>,
}

pub(super) fn parse(text: &'static str) -> Option<Signature> {
    let mut open = Vec::new();
    for (at, byte) in text.bytes().enumerate() {
        match byte {
            b'(' => open.push(at),
            b')' => {
                let from = open.pop()?;
                // The argument list is the parenthesized group that is followed by the result type.
                if let Some(result) = text.get(at + 1..)?.strip_prefix(' ').filter(|_| open.is_empty()) {
                    return from_parts(text.get(..from)?, text.get(from + 1..at)?, result);
                }
            }
            _ => {}
        }
    }

    None
}

fn from_parts(head: &'static str, arguments: &str, result: &str) -> Option<Signature> {
    let receiver = head.rsplit_once('.').and_then(|(receiver, name)| Some((name, parse_type(receiver)?)));
    let style = if receiver.is_some() { CallStyle::Member } else { CallStyle::Global };

    let (name, mut parameters) = receiver.map_or((head, Vec::new()), |(name, receiver)| (name, vec![receiver]));
    for argument in split_arguments(arguments) {
        parameters.push(parse_type(argument)?);
    }

    Some(Signature { name, style, parameters, result: parse_type(result)? })
}

/// Splits at commas outside of parentheses.
fn split_arguments(text: &str) -> Vec<&str> {
    let mut out = Vec::new();
    let mut from = 0;
    let mut depth = 0;
    for (at, byte) in text.bytes().enumerate() {
        match byte {
            b'(' => depth += 1,
            b')' => depth -= 1,
            b',' if depth == 0 => {
                out.extend(text.get(from..at));
                from = at + 1;
            }
            _ => {}
        }
    }

    out.extend(text.get(from..));
    out.into_iter().map(str::trim).filter(|part| !part.is_empty()).collect()
}

fn parse_type(text: &str) -> Option<Type<'static>> {
    if let Some((head, inner)) = text.strip_suffix(')').and_then(|text| text.split_once('(')) {
        let mut inner = split_arguments(inner).into_iter().map(parse_type);
        return match head {
            "list" => Some(Type::list(inner.next()??)),
            "optional" => Some(Type::optional(inner.next()??)),
            "map" => Some(Type::Map(Arc::new(inner.next()??), Arc::new(inner.next()??))),
            _ => None,
        };
    }

    Some(match text {
        "A" => Type::Parameter(0),
        "B" => Type::Parameter(1),
        "dyn" => Type::Dyn,
        "null" => Type::Null,
        "bool" => Type::Bool,
        "int" => Type::Int,
        "uint" => Type::Uint,
        "double" => Type::Double,
        "string" => Type::Text,
        "bytes" => Type::Bytes,
        "timestamp" => Type::Timestamp,
        "duration" => Type::Duration,
        "type" => Type::Type,
        _ => OPAQUE_TYPES.iter().find(|(short, _)| *short == text).map(|(_, name)| Type::Named((*name).into()))?,
    })
}
