//! Tests for values with a schema: types, formats and order-independent lists.

use crate::{Budget, Environment, Inputs, Kind, ListType, Schema, Type};
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;

/// A minimal CRD schema.
struct Node {
    kind: Kind,
    fields: BTreeMap<String, Node>,
    element: Option<Box<Node>>,
    list: String,
    keys: Vec<String>,
}

impl Node {
    fn from_json(json: &Json) -> Self {
        let text = |name: &str| json[name].as_str().unwrap_or("").to_owned();
        let kind = match (text("type").as_str(), text("format").as_str()) {
            ("boolean", _) => Kind::Bool,
            ("integer", _) => Kind::Int,
            ("number", _) => Kind::Double,
            ("string", "byte") => Kind::Bytes,
            ("string", "date") => Kind::Date,
            ("string", "date-time") => Kind::Timestamp,
            ("string", "duration") => Kind::Duration,
            ("string", _) => Kind::Text,
            ("array", _) => Kind::List,
            ("object", _) if json.get("additionalProperties").is_some() => Kind::Map,
            ("object", _) => Kind::Object,
            _ => Kind::Any,
        };

        let fields = json["properties"].as_object().into_iter().flatten();
        let element = json.get("items").or(json.get("additionalProperties"));
        let keys = json["x-kubernetes-list-map-keys"].as_array().into_iter().flatten();
        Self {
            kind,
            fields: fields.map(|(name, schema)| (name.clone(), Self::from_json(schema))).collect(),
            element: element.map(|schema| Box::new(Self::from_json(schema))),
            list: text("x-kubernetes-list-type"),
            keys: keys.filter_map(|key| Some(key.as_str()?.to_owned())).collect(),
        }
    }
}

impl Schema for Node {
    fn kind(&self) -> Kind {
        self.kind
    }

    fn field(&self, name: &str) -> Option<&dyn Schema> {
        self.fields.get(name).map(|node| node as &dyn Schema)
    }

    fn element(&self) -> Option<&dyn Schema> {
        self.element.as_deref().map(|node| node as &dyn Schema)
    }

    fn list_type(&self) -> ListType<'_> {
        match self.list.as_str() {
            "set" => ListType::Set,
            "map" => ListType::Map(&self.keys),
            _ => ListType::Atomic,
        }
    }
}

fn schema() -> Node {
    let port =
        json!({ "type": "object", "properties": { "name": { "type": "string" }, "port": { "type": "integer" } } });
    Node::from_json(&json!({ "type": "object", "properties": {
        "count": { "type": "integer" },
        "ratio": { "type": "number" },
        "either": { "x-kubernetes-int-or-string": true },
        "at": { "type": "string", "format": "date-time" },
        "day": { "type": "string", "format": "date" },
        "every": { "type": "string", "format": "duration" },
        "data": { "type": "string", "format": "byte" },
        "foo-bar": { "type": "string" },
        "namespace": { "type": "string" },
        "labels": { "type": "object", "additionalProperties": { "type": "string", "format": "duration" } },
        "set": { "type": "array", "x-kubernetes-list-type": "set", "items": { "type": "string" } },
        "ports": { "type": "array", "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["name"], "items": port },
        "list": { "type": "array", "items": { "type": "integer" } },
    }}))
}

fn run(text: &str) -> Result<Json, String> {
    let schema = schema();
    let new = json!({
        "count": 1.0, "ratio": 1, "either": "50%", "at": "2023-01-01T00:00:00Z", "day": "2023-01-01", "every": "1h",
        "data": "aGk=", "foo-bar": "x", "namespace": "n", "labels": { "a-b": "1m" }, "set": ["a", "b"],
        "ports": [{ "name": "a", "port": 1 }, { "name": "b", "port": 2 }], "list": [1, 2],
    });
    let old = json!({
        "set": ["b", "a"], "ports": [{ "name": "b", "port": 2 }, { "name": "a", "port": 1 }], "list": [2, 1],
        "ratio": null, "labels": { "a": null },
    });

    let kind = Type::from_schema(&schema);
    let environment = Environment::new().with_variable("self", kind.clone()).with_variable("oldSelf", kind.clone());
    let expression = environment.with_variable("before", Type::optional(kind)).compile(text)?;

    let inputs = Inputs::new().with_schema("self", &new, &schema).with_schema("oldSelf", &old, &schema);
    let inputs = inputs.with_optional("before", Some(&old), Some(&schema));
    expression.evaluate(&inputs, &mut Budget::for_request()).map_err(|error| error.to_string())
}

#[test]
fn values_have_the_types_of_their_schema() {
    for text in [
        "type(self.count) == int && self.count == 1 && self.ratio == 1.0 && type(self.ratio) == double",
        "type(self.either) == string && self.either.endsWith('%')",
        "self.at == timestamp('2023-01-01T00:00:00Z') && self.day.getFullYear() == 2023 && self.at == self.day",
        "self.every == duration('1h') && self.data == b'hi' && self.labels['a-b'] == duration('1m')",
        "self.foo__dash__bar == 'x' && self.__namespace__ == 'n' && has(self.foo__dash__bar)",
        "self.set == ['b', 'a'] && ['b', 'a'] != self.set && self.set == oldSelf.set && self.ports == oldSelf.ports && self.list != oldSelf.list",
        "self.set + ['c', 'a'] == ['a', 'b', 'c']",
        "(self.ports + [{'name': dyn('a'), 'port': dyn(5)}])[0].port == 5 && (self.list + [1]).size() == 3",
        "before.hasValue() && before.?set.orValue([]) == self.set && before.value().list == [2, 1]",
        "!has(oldSelf.count)",
        "!has(oldSelf.ratio) && oldSelf.?ratio.orValue(2.0) == 2.0 && has(oldSelf.labels.a)",
        "self.set + oldSelf.set == oldSelf.set && size(self.ports + oldSelf.ports + self.ports) == 2",
    ] {
        assert_eq!(run(text), Ok(Json::Bool(true)), "{text}");
    }

    for (text, message) in [
        ("self.nothing == 1", "1:5: undefined field 'nothing'"),
        ("has(self.nothing)", "undefined field 'nothing'"),
        ("self.count == 'a'", "found no matching overload for '_==_' applied to '(int, string)'"),
        ("self.ports.all(p, p.host == '')", "undefined field 'host'"),
        ("self.at > 5", "found no matching overload for '_>_' applied to '(timestamp, int)'"),
        ("self.size() == 1", "found no matching overload for 'size' applied to 'object.()'"),
        ("oldSelf.count == 1", "no such key: count"),
    ] {
        let error = run(text).expect_err(text);
        assert!(error.contains(message), "{text}: {error}");
    }
}
