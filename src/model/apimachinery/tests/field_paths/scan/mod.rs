//! Walks the source, follows strings and JSON types through variables, and checks each path that reaches an accessor.
//!
//! This is no parser of Rust. It knows the statements that bind names, and chains of calls and indexes. Of any other
//! expression it knows nothing, and a path from a value of which nothing is known may start at any type.

mod expression;

use crate::access::Form;
use crate::flow::{Flow, Known, Symbol, parameters};
use crate::schemas::Schemas;
use crate::tokens::Token::{Atom, Group};
use crate::tokens::{Closure, Literal, Source, Token, is_word, split_at_commas, split_before};
use std::collections::{BTreeMap, BTreeSet};

/// A limit to the passes over the source, each of which follows a string through one more function.
const MAX_PASSES: usize = 6;

#[derive(Default)]
pub struct Findings<'a> {
    pub checked: BTreeMap<Form, BTreeSet<Literal<'a>>>,
    /// Each invalid path, with the file that uses it.
    pub invalid: BTreeMap<Literal<'a>, &'a str>,
}

pub fn scan<'a>(schemas: &'a Schemas, sources: &'a [Source<'a>]) -> Findings<'a> {
    let mut flow = Flow::new(sources);
    let mut findings = Findings::default();

    for _ in 0..MAX_PASSES {
        findings = Findings::default();
        let mut closures = 0;

        for source in sources {
            let mut scanner =
                Scanner { schemas, source, flow: &mut flow, findings: &mut findings, closures, variables: Vec::new() };
            scanner.scope(&source.tokens);
            closures = scanner.closures;
        }

        if !flow.take_growth() {
            break;
        }
    }

    findings
}

type Tokens<'a> = &'a [Token<'a>];

struct Scanner<'s, 'a> {
    schemas: &'a Schemas,
    source: &'a Source<'a>,
    flow: &'s mut Flow<'a>,
    findings: &'s mut Findings<'a>,
    /// The named closures seen so far.
    closures: usize,
    /// The variables in scope, innermost last.
    variables: Vec<(&'a str, Known<'a>)>,
}

impl<'a> Scanner<'_, 'a> {
    /// Scans any tokens, and forgets the variables that they bind. Returns their value if they are a single chain.
    fn scope(&mut self, tokens: Tokens<'a>) -> Known<'a> {
        self.scope_with(Vec::new(), tokens)
    }

    fn scope_with(&mut self, bindings: Vec<(Tokens<'a>, Known<'a>)>, tokens: Tokens<'a>) -> Known<'a> {
        let outer = self.variables.len();
        for (pattern, value) in bindings {
            self.bind(pattern, value);
        }

        let mut rest = tokens;
        while let [Atom("&" | "*" | "mut"), after @ ..] = rest {
            rest = after;
        }

        let mut value = Known::Nothing;
        if starts_chain(rest) {
            (value, rest) = self.chain(rest);
        }
        while !rest.is_empty() {
            value = Known::Nothing;
            rest = self.statement(&tokens[..tokens.len() - rest.len()], rest);
        }

        self.variables.truncate(outer);
        value
    }

    /// Scans the statement, chain or single token at the start of `tokens`, and returns what follows it.
    fn statement(&mut self, before: Tokens<'a>, tokens: Tokens<'a>) -> Tokens<'a> {
        match tokens {
            [Atom("fn"), Atom(name), rest @ ..] => self.function(name, rest),
            [Atom("const" | "static"), Atom(name), Atom(":"), rest @ ..] => self.constant(name, rest),
            [Atom("let"), rest @ ..] if matches!(before, [.., Atom("if" | "while" | "&&")]) => {
                // The end of a condition is not known, so its variables only hide others, until the enclosing block ends.
                let (pattern, rest) = split_before(rest, |token| *token == Atom("="));
                self.hide(pattern);
                rest
            }
            [Atom("let"), rest @ ..] => self.let_statement(rest),
            [Atom("for"), rest @ ..] => self.for_loop(rest),
            [Atom("=>"), rest @ ..] => {
                let arm = before.rsplit(|token| matches!(token, Atom("," | "=>"))).next().unwrap_or_default();
                self.hide(split_before(arm, |token| *token == Atom("if")).0);
                rest
            }
            _ if starts_chain(tokens) => self.chain(tokens).1,
            _ => match Closure::parse(tokens) {
                Some(closure) if matches!(before, [] | [.., Atom("," | ":" | ";" | "=" | "=>")]) => {
                    self.hide(closure.parameters);
                    closure.body
                }
                _ => &tokens[1..],
            },
        }
    }

    fn function(&mut self, name: &'a str, signature: Tokens<'a>) -> Tokens<'a> {
        let (_, rest) = split_before(signature, |token| matches!(token, Group("{", _) | Atom(";")));
        let [Group(_, body), rest @ ..] = rest else { return rest };

        let file = self.source.file;
        let parameters = parameters(signature);
        let is_method = parameters.contains(&Atom("self"));
        let symbol = if is_method { Symbol::Method { file, name } } else { Symbol::Item { file, name } };

        // This drops `self`, and the fragments of a type that has commas.
        let mut patterns = split_at_commas(parameters);
        patterns.retain(|pattern| pattern.contains(&Atom(":")) && !pattern.contains(&Atom("self")));

        self.callable(symbol, patterns, body);
        rest
    }

    /// Scans a body, with the strings that its callers pass.
    fn callable(&mut self, symbol: Symbol<'a>, patterns: Vec<Tokens<'a>>, body: Tokens<'a>) {
        let arguments = (0..).map(|position| self.flow.argument(symbol, position));
        let bindings = patterns.into_iter().zip(arguments).collect();

        self.scope_with(bindings, body);
    }

    fn constant(&mut self, name: &'a str, tokens: Tokens<'a>) -> Tokens<'a> {
        let (_, rest) = split_before(tokens, |token| matches!(token, Atom("=" | ";")));
        let [Atom("="), rest @ ..] = rest else { return tokens };
        let (expression, rest) = split_before(rest, |token| *token == Atom(";"));

        let value = self.scope(expression);
        self.flow.pass(Symbol::Item { file: self.source.file, name }, vec![value]);
        rest
    }

    fn let_statement(&mut self, tokens: Tokens<'a>) -> Tokens<'a> {
        let (pattern, rest) = split_before(tokens, |token| matches!(token, Atom("=" | ";")));
        let rest = rest.strip_prefix(&[Atom("=")]).unwrap_or(rest);
        let (expression, rest) = split_before(rest, |token| *token == Atom(";"));

        let value = match (Closure::parse(expression), expression) {
            (Some(closure), _) => {
                let symbol = Symbol::Closure(self.closures);
                self.closures += 1;
                self.callable(symbol, split_at_commas(closure.parameters), closure.body);
                Known::Closure(symbol)
            }
            (None, [expression @ .., Atom("else"), Group("{", otherwise)]) => {
                self.scope(otherwise);
                self.scope(expression)
            }
            (None, _) => self.scope(expression),
        };

        self.bind(pattern, value);
        rest
    }

    fn for_loop(&mut self, tokens: Tokens<'a>) -> Tokens<'a> {
        // `for` also stands in `impl` and in lifetime bounds.
        let (pattern, rest) = split_before(tokens, |token| matches!(token, Atom("in") | Group("{", _)));
        let [Atom("in"), rest @ ..] = rest else { return tokens };
        let (items, rest) = split_before(rest, |token| matches!(token, Group("{", _)));
        let [Group(_, body), rest @ ..] = rest else { return tokens };

        let item = self.scope(items);
        self.scope_with(vec![(pattern, item)], body);
        rest
    }

    fn bind(&mut self, pattern: Tokens<'a>, value: Known<'a>) {
        let (pattern, _type) = split_before(pattern, |token| *token == Atom(":"));

        match (pattern, value) {
            ([Atom(name)], value) => self.variables.push((name, value)),
            ([Atom("&"), inner @ ..], value) => self.bind(inner, value),
            ([Atom("Some"), Group("(", inner)], value) => self.bind(inner, value),
            ([Group("(", inner)], Known::Tuple(parts)) if split_at_commas(inner).len() == parts.len() => {
                for (pattern, part) in split_at_commas(inner).into_iter().zip(parts) {
                    self.bind(pattern, part);
                }
            }
            // This includes `mut` variables, which may be given another value.
            _ => self.hide(pattern),
        }
    }

    /// Makes each name in a pattern a variable of which nothing is known.
    fn hide(&mut self, pattern: Tokens<'a>) {
        for token in pattern {
            match token {
                Atom(name) if name.starts_with(char::is_lowercase) => self.variables.push((name, Known::Nothing)),
                Group("(" | "[" | "{", inner) => self.hide(inner),
                _ => {}
            }
        }
    }
}

fn starts_chain(tokens: &[Token<'_>]) -> bool {
    match tokens {
        [] | [Atom("fn" | "const" | "static" | "let" | "for" | "in" | "if" | "match" | "return" | "mut"), ..] => false,
        [Atom(atom), ..] => is_word(atom) && Closure::parse(tokens).is_none(),
        _ => true,
    }
}
