//! The forms in which code names a field, and the check of one literal in such a form.

use crate::schemas::{Schemas, Step};
use raftsman_apimachinery::schema::Shape;
use regex::Regex;
use std::sync::LazyLock;

static ROOTED_PATH: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r"^(spec|status|metadata)(\.[[:word:]]+(\[[^\].]*\])?)+$").unwrap());

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Form {
    /// `object.text("a.b")` and the other methods of `At`.
    Method,
    /// `set(object, "a.b", …)` and the other functions of `value`.
    Function,
    /// `object["a"]`.
    Index,
    /// `object.get("a")` and similar methods of values and maps.
    Key,
    /// `object.pointer("/a/0/b")`.
    Pointer,
    /// `"spec.a[0].b"` wherever it stands, such as in a validation error or a field selector.
    Rooted,
}

/// A use of a path.
#[derive(Clone, Copy)]
pub struct Access<'a> {
    pub form: Form,
    /// The name of the method or function, which may imply the type of the field.
    pub accessor: &'a str,
}

pub enum Outcome<'a> {
    /// The shapes that the path may lead to.
    Valid(Vec<&'a Shape>),
    Invalid,
    /// The literal is a key such as a label's, in a value of unknown type.
    NotAField,
}

pub fn is_rooted_path(text: &str) -> bool {
    ROOTED_PATH.is_match(text)
}

impl Access<'_> {
    pub fn check<'a>(self, schemas: &'a Schemas, receiver: &[&'a Shape], path: &str) -> Outcome<'a> {
        let is_key = matches!(self.form, Form::Index | Form::Key) && !is_field_name(path);
        if path.is_empty() || is_key && receiver.contains(&&Shape::Any) {
            return Outcome::NotAField;
        }

        let mut shapes = receiver.to_vec();
        for step in self.steps(path) {
            shapes = schemas.step(&shapes, step);
        }
        shapes.retain(|shape| self.can_read(shape));

        if shapes.is_empty() { Outcome::Invalid } else { Outcome::Valid(shapes) }
    }

    fn steps(self, path: &str) -> Vec<Step<'_>> {
        match self.form {
            Form::Method | Form::Function => path.split('.').map(Step::Field).collect(),
            Form::Index | Form::Key => vec![Step::Field(path)],
            Form::Pointer => path.trim_start_matches('/').split('/').map(pointer_step).collect(),
            Form::Rooted => path.split(['.', '[']).map(message_step).collect(),
        }
    }

    /// An accessor of the wrong type reads as empty, just as a misspelled path does.
    fn can_read(self, shape: &Shape) -> bool {
        use Shape::{Any, Bool, Bytes, Int32, Int64, IntOrString, List, Map, MicroTime, Quantity, Struct, Text, Time};

        match self.accessor {
            "text" => matches!(shape, Any | Text | Bytes | Time | MicroTime | IntOrString | Quantity),
            "int" => matches!(shape, Any | Int32 | Int64 | IntOrString),
            "flag" => matches!(shape, Any | Bool),
            "list" | "list_mut" | "push" => matches!(shape, Any | List(_)),
            "map" | "ensure" => matches!(shape, Any | Map(_) | Struct(_)),
            _ => true,
        }
    }
}

fn is_field_name(key: &str) -> bool {
    let is_word = key.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');

    key.starts_with("x-kubernetes-") || is_word && key.starts_with(char::is_alphabetic)
}

fn pointer_step(segment: &str) -> Step<'_> {
    if segment.parse::<usize>().is_ok() { Step::Item } else { Step::Field(segment) }
}

fn message_step(segment: &str) -> Step<'_> {
    if segment.ends_with(']') { Step::Element } else { Step::Field(segment) }
}
