//! Parses one YAML document into JSON.

use super::encoding::{NO_BREAK_SPACE_MESSAGE, no_break_space_in_line};
use super::scalar::{Scalar, resolve};
use crate::bounds::{MAX_REPORTED, expansion_limit, truncated};
use crate::value::{depth_within, size_within};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use granit_parser::{Event, Options, Parser, ScalarStyle, Span, Tag};
use serde_json::{Map, Value};
use std::collections::HashMap;

/// Maximum nesting depth after alias expansion.
const MAX_DEPTH: usize = 120;

/// The memory limit, as estimated by [`memory_of`], for the copies of all anchors, and separately for those of all
/// aliases. Limiting JSON bytes is not enough: a five-byte map takes over 600 bytes.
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

/// The remaining allowance for copying anchors and aliases, in JSON bytes and in memory. Nested aliases grow
/// exponentially ("billion laughs").
#[derive(Debug)]
pub struct AliasBudget {
    limit: usize,
    anchors: usize,
    aliases: usize,
    anchor_memory: usize,
    alias_memory: usize,
}

impl AliasBudget {
    /// The budget for an input stream of `bytes` bytes.
    pub fn for_input(bytes: usize) -> Self {
        let limit = expansion_limit(bytes);
        Self { limit, anchors: limit, aliases: limit, anchor_memory: MAX_COPY_MEMORY, alias_memory: MAX_COPY_MEMORY }
    }

    fn exceeded(&self) -> String {
        format!("anchors and aliases expand to more than {} bytes", self.limit)
    }
}

/// An anchored value, and what each alias of it costs.
struct Anchor {
    value: Value,
    bytes: usize,
    memory: usize,
    depth: usize,
}

/// A YAML error with its position.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("line {line}, column {column}: {problem}")]
pub struct ParseError {
    /// 1-based.
    pub line: usize,
    /// 1-based.
    pub column: usize,
    pub problem: String,
}

/// Parses a document. Plain scalars resolve as in YAML 1.1, quoted scalars are strings, and keys become strings.
///
/// # Errors
///
/// The text is invalid YAML, has a duplicate key or a value that JSON cannot represent, or contains several documents.
pub fn read(text: &str) -> Result<Value, ParseError> {
    let (value, mut duplicates) = read_leniently(text, &mut AliasBudget::for_input(text.len()))?;
    if duplicates.is_empty() { Ok(value) } else { Err(duplicates.swap_remove(0)) }
}

/// Like [`read`], but for a duplicate key the last value wins, and the duplicates are returned as well.
///
/// # Errors
///
/// As [`read`], except for duplicate keys.
pub fn read_leniently(text: &str, budget: &mut AliasBudget) -> Result<(Value, Vec<ParseError>), ParseError> {
    let mut options = Options::default();
    options.emit_comments = false;

    let mut reader = Reader::default();
    for next in Parser::new_from_str_with_options(text, options) {
        let (event, span) = next.map_err(|error| {
            let line = error.marker().line();
            let column = error.marker().col() + 1;
            // A no-break space makes the parser fail on the same line or the next.
            let mut near = text.lines().enumerate().take(line).skip(line.saturating_sub(2));
            let nbsp_error = near.find_map(|(index, text)| no_break_space_in_line(text, index + 1));
            nbsp_error.unwrap_or_else(|| ParseError { line, column, problem: error.info() })
        })?;

        reader.handle_event(event, budget).map_err(|problem| error_at(&span, problem))?;
        if let Some(key) = reader.duplicate_key.take().filter(|_| reader.duplicates.len() < MAX_REPORTED) {
            reader.duplicates.push(error_at(&span, format!("key {:?} already set in map", truncated(&key))));
        }
    }

    Ok((reader.root.unwrap_or_default(), reader.duplicates))
}

fn error_at(at: &Span, problem: String) -> ParseError {
    ParseError { line: at.start.line(), column: at.start.col() + 1, problem }
}

/// A collection that is not closed yet.
enum Collection {
    List(Vec<Value>),
    Map {
        map: Map<String, Value>,
        key: Option<Key>,
        /// Maps merged with `<<`. Earlier ones take precedence.
        merged: Vec<Map<String, Value>>,
    },
}

enum Key {
    Text(String),
    Merge,
}

#[derive(Default)]
struct Reader {
    open: Vec<(Collection, usize)>,
    anchors: HashMap<usize, Anchor>,
    root: Option<Value>,
    documents: usize,
    /// The key whose duplicate value was just read.
    duplicate_key: Option<String>,
    duplicates: Vec<ParseError>,
}

impl Reader {
    fn handle_event(&mut self, event: Event<'_>, budget: &mut AliasBudget) -> Result<(), String> {
        match event {
            Event::DocumentStart { .. } => {
                self.documents += 1;
                if self.documents > 1 {
                    return Err("unexpected start of another document; separate documents with a `---` line".to_owned());
                }
            }
            Event::Alias { anchor_id, .. } => {
                let anchor = self.anchors.get(&anchor_id).ok_or("an alias cannot appear inside its own anchor")?;
                if self.open.len() + anchor.depth > MAX_DEPTH {
                    return Err(too_deep());
                }

                budget.aliases = budget.aliases.checked_sub(anchor.bytes).ok_or_else(|| budget.exceeded())?;
                budget.alias_memory = budget.alias_memory.checked_sub(anchor.memory).ok_or_else(too_many_values)?;

                let value = anchor.value.clone();
                return self.put(value, None);
            }
            Event::Scalar { value: text, style, anchor_id, tag, .. } => {
                let plain = matches!(style, ScalarStyle::Plain { .. });
                let (value, scalar) = resolve_scalar(&text, plain, tag.as_deref())?;
                self.record_anchor(anchor_id, &value, budget)?;
                return self.put(value, Some((scalar, text.into_owned())));
            }
            Event::SequenceStart { anchor_id, .. } => self.begin(Collection::List(Vec::new()), anchor_id)?,
            Event::MappingStart { anchor_id, .. } => {
                self.begin(Collection::Map { map: Map::new(), key: None, merged: Vec::new() }, anchor_id)?;
            }
            Event::SequenceEnd { .. } | Event::MappingEnd { .. } => {
                let Some((open, anchor)) = self.open.pop() else {
                    return Ok(());
                };

                let value = match open {
                    Collection::List(items) => Value::Array(items),
                    Collection::Map { mut map, merged, .. } => {
                        for (key, value) in merged.into_iter().flatten() {
                            map.entry(key).or_insert(value);
                        }
                        Value::Object(map)
                    }
                };

                self.record_anchor(anchor, &value, budget)?;
                return self.put(value, None);
            }
            _ => {}
        }

        Ok(())
    }

    /// Stores a copy of an anchored value. `anchor` is 0 if there is none.
    fn record_anchor(&mut self, anchor: usize, value: &Value, budget: &mut AliasBudget) -> Result<(), String> {
        if anchor > 0 {
            let bytes = size_within(value, budget.anchors).ok_or_else(|| budget.exceeded())?;
            let depth = depth_within(value, MAX_DEPTH).ok_or_else(too_deep)?;
            let memory = memory_of(value);
            budget.anchors -= bytes;
            budget.anchor_memory = budget.anchor_memory.checked_sub(memory).ok_or_else(too_many_values)?;
            self.anchors.insert(anchor, Anchor { value: value.clone(), bytes, memory, depth });
        }
        Ok(())
    }

    fn begin(&mut self, open: Collection, anchor: usize) -> Result<(), String> {
        if self.open.len() >= MAX_DEPTH {
            return Err(too_deep());
        }
        if let Some((Collection::Map { key: None, .. }, _)) = self.open.last() {
            return Err("a list or an object cannot be a key".to_owned());
        }
        self.open.push((open, anchor));
        Ok(())
    }

    /// Adds a complete value to its parent. For a scalar, `scalar` holds its resolved type and text.
    fn put(&mut self, value: Value, scalar: Option<(Scalar, String)>) -> Result<(), String> {
        match self.open.last_mut() {
            None => self.root = Some(value),
            Some((Collection::List(items), _)) => items.push(value),
            Some((Collection::Map { map, key, merged }, _)) => match key.take() {
                None => *key = Some(as_key(value, scalar)?),
                Some(Key::Merge) => merge(merged, value)?,
                Some(Key::Text(name)) => {
                    if map.contains_key(&name) {
                        self.duplicate_key = Some(name.clone());
                    }
                    map.insert(name, value);
                }
            },
        }

        Ok(())
    }
}

fn too_many_values() -> String {
    format!("anchors and aliases expand to more values than fit in {} MiB of memory", MAX_COPY_MEMORY >> 20)
}

fn too_deep() -> String {
    format!("nested deeper than {MAX_DEPTH} levels")
}

fn as_key(value: Value, scalar: Option<(Scalar, String)>) -> Result<Key, String> {
    Ok(match (value, scalar) {
        (_, Some((Scalar::Merge, _))) => Key::Merge,
        (Value::String(text), _) if text.starts_with('\u{a0}') => return Err(NO_BREAK_SPACE_MESSAGE.to_owned()),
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

/// Returns a scalar's value and resolved type.
fn resolve_scalar(text: &str, plain: bool, tag: Option<&Tag>) -> Result<(Value, Scalar), String> {
    let resolved = match tag {
        None if plain => resolve(text),
        None => Scalar::Text,
        Some(tag) => match tag.suffix_in_namespace("tag:yaml.org,2002:").as_deref() {
            Some("binary") => return binary(text),
            Some(kind @ ("null" | "bool" | "int" | "float")) => tagged(kind, text)?,
            _ => Scalar::Text,
        },
    };
    let value =
        resolved.clone().into_value(text).ok_or_else(|| format!("the number {text} is not representable in JSON"))?;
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
    if fits { Ok(resolved) } else { Err(format!("{text:?} is not a valid !!{kind}")) }
}

fn binary(text: &str) -> Result<(Value, Scalar), String> {
    let packed: String = text.split_whitespace().collect();
    let bytes = STANDARD.decode(packed).map_err(|error| format!("!!binary: {error}"))?;
    let text = String::from_utf8(bytes).map_err(|_| "!!binary: the data is not valid UTF-8".to_owned())?;
    Ok((text.into(), Scalar::Text))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn plain_scalars_are_resolved_and_quoted_ones_are_strings() {
        let text = "mode: 0400\nmany: 1_000\na: yes\nb: 'yes'\nc: \"0400\"\nd: |\n  no\ne: >-\n  12\nf: !!str on\ng: !!int \"7\"\nh: !x y\n\
                    on: 1\n1: one\n1.5: x\nt: 2001-01-02\nz:\n";
        let expected = json!({
            "mode": 256, "many": 1000, "a": true, "b": "yes", "c": "0400", "d": "no\n", "e": "12", "f": "on", "g": 7, "h": "y",
            "true": 1, "1": "one", "1.5": "x", "t": "2001-01-02", "z": null,
        });
        assert_eq!(read(text).unwrap(), expected);
        assert_eq!(read("").unwrap(), Value::Null);
        assert_eq!(read("!!binary aGk=").unwrap(), json!("hi"));
    }

    #[test]
    fn anchors_and_merges_are_expanded() {
        let text = "base: &b {x: 1, k: 2}\none: {<<: *b, k: 3}\ntwo: {k: 4, <<: [*b, {z: 5, x: 9}]}\nlist: [*b, &s yes, *s]\n'<<': 1\n";
        let b = json!({ "x": 1, "k": 2 });
        let expected = json!({
            "base": b, "one": { "x": 1, "k": 3 }, "two": { "x": 1, "k": 4, "z": 5 }, "list": [b, true, true], "<<": 1,
        });
        assert_eq!(read(text).unwrap(), expected);
    }

    #[test]
    fn errors_report_their_line() {
        for (text, line, fragment) in [
            ("a: 1\nb: 2\na: 3\n", 3, "key \"a\" already set"),
            ("yes: 1\ntrue: 2\n", 2, "key \"true\" already set"),
            ("a: [1\nb: 2\n", 0, ""),
            ("a: .nan\n", 1, "not representable in JSON"),
            ("? [a]\n: 1\n", 1, "cannot be a key"),
            ("~: 1\n", 1, "cannot be a key"),
            ("a: &a [*a]\n", 1, ""),
            ("a: *b\n", 1, ""),
            ("a: !!int x\n", 1, "not a valid !!int"),
            ("<<: 1\n", 1, "<<"),
            ("a: 1\n...\nb: 2\n", 0, "document"),
            ("a: 1\nb:\u{a0}2\nc: 3\n", 2, "no-break space"),
            ("a:\n\u{a0}\u{a0}b: 2\n", 2, "no-break space"),
        ] {
            let error = read(text).unwrap_err();
            assert!(line == 0 || error.line == line, "{text}: {error}");
            assert!(error.problem.contains(fragment), "{text}: {error}");
        }
    }

    #[test]
    fn last_duplicate_key_wins() {
        let (value, duplicates) =
            read_leniently("a: 1\nb: {c: 1, c: 2}\na: 3\n", &mut AliasBudget::for_input(0)).unwrap();
        assert_eq!(value, json!({ "a": 3, "b": { "c": 2 } }));
        let messages: Vec<String> = duplicates.iter().map(|key| format!("{} {}", key.line, key.problem)).collect();
        assert_eq!(messages, ["2 key \"c\" already set in map", "3 key \"a\" already set in map"]);
    }

    #[test]
    fn nested_aliases_are_limited() {
        let mut text = "a0: &a0 [x, x, x, x, x, x, x, x, x, x]\n".to_owned();
        for n in 1..20 {
            let inner = vec![format!("*a{}", n - 1); 10].join(", ");
            text.push_str(&format!("a{n}: &a{n} [{inner}]\n"));
        }
        assert!(read(&text).unwrap_err().problem.contains("expand"));
        assert!(read(&"[".repeat(1000)).is_err());
    }

    #[test]
    fn limits_apply_to_the_expanded_document() {
        let nested = |inner: &str| format!("{}{inner}{}", "{k: ".repeat(100), "}".repeat(100));
        let deep = format!("a: &a {}\nb: {}\n", nested("1"), nested("*a"));
        assert!(read(&deep).unwrap_err().problem.contains("deeper than 120"));
        let repeated = |count: usize| format!("a: &a {}\nb: [{}]\n", "x".repeat(50_000), vec!["*a"; count].join(","));
        assert!(read(&repeated(50)).is_ok());
        assert!(read(&repeated(100)).unwrap_err().problem.contains("expand"));
    }

    #[test]
    fn aliases_of_small_maps_are_limited_by_their_memory() {
        let maps = vec!["{k: 1}"; 1000].join(",");
        let repeated = |count: usize| format!("a: &a [{maps}]\nb: [{}]\n", vec!["*a"; count].join(","));
        assert!(read(&repeated(20)).is_ok());
        assert!(read(&repeated(50)).unwrap_err().problem.contains("32 MiB of memory"));
    }
}
