//! Splits Rust source into token trees, without its comments and its test-only items.

use regex::Regex;
use std::sync::LazyLock;

static TOKEN: LazyLock<Regex> = LazyLock::new(|| {
    let comment = r"//[^\n]*|/\*(?s:.*?)\*/";
    let raw_string = r###"b?r##"(?s:.*?)"##|b?r#"(?s:.*?)"#|b?r"[^"]*""###;
    let string = r#"b?"(?s:[^"\\]|\\.)*""#;
    let character = r"b?'(?:[^'\\]|\\.[^']*)'";
    let atom = r"'?[0-9A-Za-z_]+|::|->|=>|[=!<>]=|&&|\|\||\.\.|\S";

    Regex::new(&[comment, raw_string, string, character, atom].join("|")).unwrap()
});

/// A string literal, without its quotes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Literal<'a> {
    pub file: &'a str,
    pub line: usize,
    pub text: &'a str,
}

#[derive(Debug, PartialEq)]
pub enum Token<'a> {
    /// A word, a number or punctuation.
    Atom(&'a str),
    Text(Literal<'a>),
    /// The opening bracket, and what it encloses.
    Group(&'a str, Vec<Token<'a>>),
}

use Token::{Atom, Group, Text};

pub struct Source<'a> {
    pub file: &'a str,
    pub tokens: Vec<Token<'a>>,
    /// The modules in other files that only tests compile.
    pub test_modules: Vec<&'a str>,
    /// Whether the file imports anything that works with JSON values.
    pub uses_json: bool,
}

impl<'a> Source<'a> {
    pub fn parse(file: &'a str, code: &'a str) -> Self {
        let mut enclosing = Vec::new();
        let mut tokens = Vec::new();
        let mut test_modules = Vec::new();
        let mut line = 1;
        let mut counted = 0;

        for token in TOKEN.find_iter(code) {
            match token.as_str() {
                bracket @ ("(" | "[" | "{") => enclosing.push((bracket, std::mem::take(&mut tokens))),
                ")" | "]" | "}" => {
                    let (bracket, outer) = enclosing.pop().expect(file);
                    let inner = std::mem::replace(&mut tokens, outer);
                    tokens.push(Group(bracket, without_test_items(inner, &mut test_modules)));
                }
                comment if comment.starts_with("//") || comment.starts_with("/*") => {}
                quoted if quoted.starts_with('"') => {
                    line += code[counted..token.start()].matches('\n').count();
                    counted = token.start();
                    tokens.push(Text(Literal { file, line, text: &quoted[1..quoted.len() - 1] }));
                }
                atom => tokens.push(Atom(atom)),
            }
        }
        assert!(enclosing.is_empty(), "unbalanced brackets in {file}");

        let tokens = without_test_items(tokens, &mut test_modules);
        let uses_json = code.contains("serde_json") || code.contains("value::");
        Self { file, tokens, test_modules, uses_json }
    }
}

fn without_test_items<'a>(mut tokens: Vec<Token<'a>>, test_modules: &mut Vec<&'a str>) -> Vec<Token<'a>> {
    while let Some(start) = tokens.windows(2).position(is_test_attribute) {
        let last = tokens[start..].iter().position(|token| matches!(token, Atom(";" | ",") | Group("{", _)));
        let end = last.map_or(tokens.len(), |last| start + last + 1);

        if let [.., Atom("mod"), Atom(name), Atom(";")] = &tokens[start..end] {
            test_modules.push(name);
        }
        tokens.drain(start..end);
    }

    tokens
}

fn is_test_attribute(tokens: &[Token<'_>]) -> bool {
    let [Atom("#"), Group("[", attribute)] = tokens else { return false };
    let [Atom("cfg"), Group("(", condition)] = attribute.as_slice() else { return false };

    match condition.as_slice() {
        [Atom("any"), Group("(", alternatives)] => alternatives.first() == Some(&Atom("test")),
        [Atom("feature"), Atom("="), Text(feature)] => feature.text == "testing",
        condition => condition == [Atom("test")],
    }
}

pub fn is_word(atom: &str) -> bool {
    atom.starts_with(|first: char| first.is_ascii_alphanumeric() || first == '_')
}

/// Splits before the first token that matches, or at the end.
pub fn split_before<'t, 'a>(
    tokens: &'t [Token<'a>],
    matches: impl Fn(&Token<'a>) -> bool,
) -> (&'t [Token<'a>], &'t [Token<'a>]) {
    tokens.split_at(tokens.iter().position(matches).unwrap_or(tokens.len()))
}

/// Splits at commas, except those between a closure's parameters.
pub fn split_at_commas<'t, 'a>(mut tokens: &'t [Token<'a>]) -> Vec<&'t [Token<'a>]> {
    let mut parts = Vec::new();

    while !tokens.is_empty() {
        let body = Closure::parse(tokens).map_or(tokens, |closure| closure.body);
        let (_, rest) = split_before(body, |token| *token == Atom(","));

        parts.push(&tokens[..tokens.len() - rest.len()]);
        tokens = rest.get(1..).unwrap_or_default();
    }

    parts
}

pub struct Closure<'t, 'a> {
    pub parameters: &'t [Token<'a>],
    /// Everything after the parameters.
    pub body: &'t [Token<'a>],
}

impl<'t, 'a> Closure<'t, 'a> {
    pub fn parse(tokens: &'t [Token<'a>]) -> Option<Self> {
        match tokens {
            [Atom("move" | "async"), rest @ ..] => Self::parse(rest),
            [Atom("|"), rest @ ..] => {
                let (parameters, rest) = split_before(rest, |token| *token == Atom("|"));
                Some(Self { parameters, body: rest.get(1..)? })
            }
            _ => None,
        }
    }
}
