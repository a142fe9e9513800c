//! One YAML document into JSON.

use super::scalar::{Scalar, resolve};
use super::text::{ODD_SPACE, odd_space_in};
use crate::bounds::{MAX_REPORTED, expansion_limit, truncated};
use crate::value::{depth_within, size_within};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use granit_parser::{Event, Options, Parser, ScalarStyle, Span, Tag};
use serde_json::{Map, Value};
use std::collections::HashMap;

/// Deepest nesting of the result, with aliases expanded.
const DEEPEST: usize = 120;

/// Most memory, by [`memory_of`], for the copies of all anchors, and again for those of all aliases. A limit on bytes of JSON is
/// not enough: a map of five bytes takes over 600.
const MAX_COPY_MEMORY: usize = 32 << 20;
/// Estimated memory of a value with its key and the spare capacity of its parent.
const VALUE_MEMORY: usize = 128;
/// Memory of the first B-tree node of a map.
const MAP_MEMORY: usize = 640;

/// Estimates the memory of a value, without the text of its strings.
fn memory_of(value: &Value) -> usize {
    VALUE_MEMORY
        + match value {
            Value::Array(items) => items.iter().map(memory_of).sum::<usize>(),
            Value::Object(map) if !map.is_empty() => MAP_MEMORY + map.values().map(memory_of).sum::<usize>(),
            _ => 0,
        }
}

/// How much more may be copied for anchors and aliases, as bytes of JSON and as memory. Aliases of aliases grow exponentially.
#[derive(Debug)]
pub struct AliasBudget {
    limit: usize,
    anchors: usize,
    aliases: usize,
    anchor_memory: usize,
    alias_memory: usize,
}

impl AliasBudget {
    /// The budget of a stream of this many bytes.
    pub fn for_input(bytes: usize) -> Self {
        let limit = expansion_limit(bytes);
        Self { limit, anchors: limit, aliases: limit, anchor_memory: MAX_COPY_MEMORY, alias_memory: MAX_COPY_MEMORY }
    }

    fn exceeded(&self) -> String {
        format!("anchors and aliases unfold to more than {} bytes", self.limit)
    }
}

/// An anchored value, and what each alias of it costs.
struct Anchor {
    value: Value,
    bytes: usize,
    memory: usize,
    depth: usize,
}

/// Where a text stops to be YAML, and why.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("line {line}, column {column}: {problem}")]
pub struct Unreadable {
    /// From 1.
    pub line: usize,
    /// From 1.
    pub column: usize,
    /// What is wrong.
    pub problem: String,
}

/// Reads a document. Plain scalars are YAML 1.1's, quoted ones are strings; keys become strings.
///
/// # Errors
/// It is no YAML, holds a key twice or what JSON has no word for, or there are several documents.
pub fn read(text: &str) -> Result<Value, Unreadable> {
    let (value, mut twice) = read_leniently(text, &mut AliasBudget::for_input(text.len()))?;
    if twice.is_empty() { Ok(value) } else { Err(twice.swap_remove(0)) }
}

/// Reads a document; of a key that stands there twice the last one counts, and both are told of.
///
/// # Errors
/// As [`read`], but for such keys.
pub fn read_leniently(text: &str, budget: &mut AliasBudget) -> Result<(Value, Vec<Unreadable>), Unreadable> {
    let mut options = Options::default();
    options.emit_comments = false;
    let mut reader = Reader::default();
    for next in Parser::new_from_str_with_options(text, options) {
        let (event, span) = next.map_err(|error| {
            let (line, column) = (error.marker().line(), error.marker().col() + 1);
            // The parser stumbles over an odd space in its line or in the next.
            let mut near = text.lines().enumerate().take(line).skip(line.saturating_sub(2));
            let odd = near.find_map(|(index, text)| odd_space_in(text, index + 1));
            odd.unwrap_or_else(|| Unreadable { line, column, problem: error.info() })
        })?;
        reader.event(event, budget).map_err(|problem| unreadable(&span, problem))?;
        if let Some(key) = reader.again.take().filter(|_| reader.twice.len() < MAX_REPORTED) {
            reader.twice.push(unreadable(&span, format!("key {:?} already set in map", truncated(&key))));
        }
    }
    Ok((reader.root.unwrap_or_default(), reader.twice))
}

fn unreadable(at: &Span, problem: String) -> Unreadable {
    Unreadable { line: at.start.line(), column: at.start.col() + 1, problem }
}

/// A collection that is not closed yet.
enum Open {
    List(Vec<Value>),
    Map {
        map: Map<String, Value>,
        key: Option<Key>,
        /// What `<<` named, the first before the others.
        merged: Vec<Map<String, Value>>,
    },
}

enum Key {
    Text(String),
    Merge,
}

#[derive(Default)]
struct Reader {
    open: Vec<(Open, usize)>,
    anchors: HashMap<usize, Anchor>,
    root: Option<Value>,
    documents: usize,
    /// The key whose second value has just been read.
    again: Option<String>,
    twice: Vec<Unreadable>,
}

impl Reader {
    fn event(&mut self, event: Event<'_>, budget: &mut AliasBudget) -> Result<(), String> {
        match event {
            Event::DocumentStart(..) => {
                self.documents += 1;
                if self.documents > 1 {
                    return Err("another document begins; a line `---` parts them".to_owned());
                }
            }
            Event::Alias(anchor) => {
                let anchor = self.anchors.get(&anchor).ok_or("an alias within what it names")?;
                if self.open.len() + anchor.depth > DEEPEST {
                    return Err(too_deep());
                }
                budget.aliases = budget.aliases.checked_sub(anchor.bytes).ok_or_else(|| budget.exceeded())?;
                budget.alias_memory = budget.alias_memory.checked_sub(anchor.memory).ok_or_else(too_many_values)?;
                let value = anchor.value.clone();
                return self.put(value, None);
            }
            Event::Scalar(text, style, anchor, tag) => {
                let plain = style == ScalarStyle::Plain;
                let (value, scalar) = scalar(&text, plain, tag.as_deref())?;
                self.remember(anchor, &value, budget)?;
                return self.put(value, Some((scalar, text.into_owned())));
            }
            Event::SequenceStart(_, anchor, _) => self.begin(Open::List(Vec::new()), anchor)?,
            Event::MappingStart(_, anchor, _) => {
                self.begin(Open::Map { map: Map::new(), key: None, merged: Vec::new() }, anchor)?;
            }
            Event::SequenceEnd | Event::MappingEnd => {
                let Some((open, anchor)) = self.open.pop() else {
                    return Ok(());
                };
                let value = match open {
                    Open::List(items) => Value::Array(items),
                    Open::Map { mut map, merged, .. } => {
                        for (key, value) in merged.into_iter().flatten() {
                            map.entry(key).or_insert(value);
                        }
                        Value::Object(map)
                    }
                };
                self.remember(anchor, &value, budget)?;
                return self.put(value, None);
            }
            _ => {}
        }
        Ok(())
    }

    /// Keeps a copy of a value that has an anchor; 0 is no anchor.
    fn remember(&mut self, anchor: usize, value: &Value, budget: &mut AliasBudget) -> Result<(), String> {
        if anchor > 0 {
            let bytes = size_within(value, budget.anchors).ok_or_else(|| budget.exceeded())?;
            let depth = depth_within(value, DEEPEST).ok_or_else(too_deep)?;
            let memory = memory_of(value);
            budget.anchors -= bytes;
            budget.anchor_memory = budget.anchor_memory.checked_sub(memory).ok_or_else(too_many_values)?;
            self.anchors.insert(anchor, Anchor { value: value.clone(), bytes, memory, depth });
        }
        Ok(())
    }

    fn begin(&mut self, open: Open, anchor: usize) -> Result<(), String> {
        if self.open.len() >= DEEPEST {
            return Err(too_deep());
        }
        if let Some((Open::Map { key: None, .. }, _)) = self.open.last() {
            return Err("a list or an object cannot be a key".to_owned());
        }
        self.open.push((open, anchor));
        Ok(())
    }

    /// A value that is whole; of a scalar also what it resolved to and its text.
    fn put(&mut self, value: Value, scalar: Option<(Scalar, String)>) -> Result<(), String> {
        match self.open.last_mut() {
            None => self.root = Some(value),
            Some((Open::List(items), _)) => items.push(value),
            Some((Open::Map { map, key, merged }, _)) => match key.take() {
                None => *key = Some(as_key(value, scalar)?),
                Some(Key::Merge) => merge(merged, value)?,
                Some(Key::Text(name)) => {
                    if map.contains_key(&name) {
                        self.again = Some(name.clone());
                    }
                    map.insert(name, value);
                }
            },
        }
        Ok(())
    }
}

fn too_many_values() -> String {
    format!("anchors and aliases unfold to more values than fit in {} MiB of memory", MAX_COPY_MEMORY >> 20)
}

fn too_deep() -> String {
    format!("nested deeper than {DEEPEST} levels")
}

fn as_key(value: Value, scalar: Option<(Scalar, String)>) -> Result<Key, String> {
    Ok(match (value, scalar) {
        (_, Some((Scalar::Merge, _))) => Key::Merge,
        (Value::String(text), _) if text.starts_with('\u{a0}') => return Err(ODD_SPACE.to_owned()),
        (Value::String(text), _) => Key::Text(text),
        (Value::Bool(flag), _) => Key::Text(flag.to_string()),
        (Value::Number(number), _) => Key::Text(number.to_string()),
        _ => return Err("null, a list or an object cannot be a key".to_owned()),
    })
}

fn merge(merged: &mut Vec<Map<String, Value>>, value: Value) -> Result<(), String> {
    match value {
        Value::Object(map) => merged.push(map),
        Value::Array(items) if items.iter().all(Value::is_object) => {
            items.into_iter().try_for_each(|item| merge(merged, item))?;
        }
        _ => return Err("<<: takes an object, or a list of them".to_owned()),
    }
    Ok(())
}

/// A scalar's value, and what it resolved to.
fn scalar(text: &str, plain: bool, tag: Option<&Tag>) -> Result<(Value, Scalar), String> {
    let resolved = match tag {
        None if plain => resolve(text),
        None => Scalar::Text,
        Some(tag) => match tag.suffix_in_namespace("tag:yaml.org,2002:").as_deref() {
            Some("binary") => return binary(text),
            Some(kind @ ("null" | "bool" | "int" | "float")) => tagged(kind, text)?,
            _ => Scalar::Text,
        },
    };
    let value = resolved.clone().into_value(text).ok_or_else(|| format!("{text} is no number that JSON knows"))?;
    Ok((value, resolved))
}

fn tagged(kind: &str, text: &str) -> Result<Scalar, String> {
    let resolved = resolve(text);
    let fits = match &resolved {
        Scalar::Null => kind == "null",
        Scalar::Bool(_) => kind == "bool",
        Scalar::Number(number) => kind == "float" || kind == "int" && !number.is_f64(),
        Scalar::NotFinite => kind == "float",
        Scalar::Merge | Scalar::Text => false,
    };
    if fits { Ok(resolved) } else { Err(format!("{text:?} is no !!{kind}")) }
}

fn binary(text: &str) -> Result<(Value, Scalar), String> {
    let packed: String = text.split_whitespace().collect();
    let bytes = STANDARD.decode(packed).map_err(|error| format!("!!binary: {error}"))?;
    let text = String::from_utf8(bytes).map_err(|_| "!!binary: JSON holds text only".to_owned())?;
    Ok((text.into(), Scalar::Text))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use serde_json::json;

    #[test]
    fn plain_scalars_are_resolved_and_quoted_ones_are_strings() {
        let text = "mode: 0400\nmany: 1_000\na: yes\nb: 'yes'\nc: \"0400\"\nd: |\n  no\ne: >-\n  12\nf: !!str on\ng: !!int \"7\"\nh: !x y\n\
                    on: 1\n1: one\n1.5: x\nt: 2001-01-02\nz:\n";
        let wanted = json!({
            "mode": 256, "many": 1000, "a": true, "b": "yes", "c": "0400", "d": "no\n", "e": "12", "f": "on", "g": 7, "h": "y",
            "true": 1, "1": "one", "1.5": "x", "t": "2001-01-02", "z": null,
        });
        assert_eq!(read(text).unwrap(), wanted);
        assert_eq!(read("").unwrap(), Value::Null);
        assert_eq!(read("!!binary aGk=").unwrap(), json!("hi"));
    }

    #[test]
    fn anchors_and_merges_are_unfolded() {
        let text = "base: &b {x: 1, k: 2}\none: {<<: *b, k: 3}\ntwo: {k: 4, <<: [*b, {z: 5, x: 9}]}\nlist: [*b, &s yes, *s]\n'<<': 1\n";
        let b = json!({ "x": 1, "k": 2 });
        let wanted = json!({
            "base": b, "one": { "x": 1, "k": 3 }, "two": { "x": 1, "k": 4, "z": 5 }, "list": [b, true, true], "<<": 1,
        });
        assert_eq!(read(text).unwrap(), wanted);
    }

    #[test]
    fn what_cannot_be_read_is_named_with_its_line() {
        for (text, line, part) in [
            ("a: 1\nb: 2\na: 3\n", 3, "key \"a\" already set"),
            ("yes: 1\ntrue: 2\n", 2, "key \"true\" already set"),
            ("a: [1\nb: 2\n", 0, ""),
            ("a: .nan\n", 1, "no number that JSON knows"),
            ("? [a]\n: 1\n", 1, "cannot be a key"),
            ("~: 1\n", 1, "cannot be a key"),
            ("a: &a [*a]\n", 1, ""),
            ("a: *b\n", 1, ""),
            ("a: !!int x\n", 1, "no !!int"),
            ("<<: 1\n", 1, "<<"),
            ("a: 1\n...\nb: 2\n", 0, "document"),
            ("a: 1\nb:\u{a0}2\nc: 3\n", 2, "no-break space"),
            ("a:\n\u{a0}\u{a0}b: 2\n", 2, "no-break space"),
        ] {
            let error = read(text).unwrap_err();
            assert!(line == 0 || error.line == line, "{text}: {error}");
            assert!(error.problem.contains(part), "{text}: {error}");
        }
    }

    #[test]
    fn of_a_key_that_stands_there_twice_the_last_one_counts() {
        let (value, twice) = read_leniently("a: 1\nb: {c: 1, c: 2}\na: 3\n", &mut AliasBudget::for_input(0)).unwrap();
        assert_eq!(value, json!({ "a": 3, "b": { "c": 2 } }));
        let told: Vec<String> = twice.iter().map(|key| format!("{} {}", key.line, key.problem)).collect();
        assert_eq!(told, ["2 key \"c\" already set in map", "3 key \"a\" already set in map"]);
    }

    #[test]
    fn aliases_of_aliases_end() {
        let mut text = "a0: &a0 [x, x, x, x, x, x, x, x, x, x]\n".to_owned();
        for n in 1..20 {
            let inner = vec![format!("*a{}", n - 1); 10].join(", ");
            text.push_str(&format!("a{n}: &a{n} [{inner}]\n"));
        }
        assert!(read(&text).unwrap_err().problem.contains("unfold"));
        assert!(read(&"[".repeat(1000)).is_err());
    }

    #[test]
    fn limits_apply_to_the_expanded_document() {
        let nested = |inner: &str| format!("{}{inner}{}", "{k: ".repeat(100), "}".repeat(100));
        let deep = format!("a: &a {}\nb: {}\n", nested("1"), nested("*a"));
        assert!(read(&deep).unwrap_err().problem.contains("deeper than 120"));
        let repeated = |count: usize| format!("a: &a {}\nb: [{}]\n", "x".repeat(50_000), vec!["*a"; count].join(","));
        assert!(read(&repeated(50)).is_ok());
        assert!(read(&repeated(100)).unwrap_err().problem.contains("unfold"));
    }

    #[test]
    fn aliases_of_small_maps_are_limited_by_their_memory() {
        let maps = vec!["{k: 1}"; 1000].join(",");
        let repeated = |count: usize| format!("a: &a [{maps}]\nb: [{}]\n", vec!["*a"; count].join(","));
        assert!(read(&repeated(20)).is_ok());
        assert!(read(&repeated(50)).unwrap_err().problem.contains("32 MiB of memory"));
    }
}
