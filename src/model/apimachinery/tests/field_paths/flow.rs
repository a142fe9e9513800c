//! What is known of expressions, and how string literals reach constants and the parameters of functions.

use crate::tokens::Token::{Atom, Group};
use crate::tokens::{Literal, Source, Token, split_before};
use raftsman_apimachinery::schema::Shape;
use std::collections::{BTreeSet, HashMap};

/// What is known of an expression. A collection, an iterator and an `Option` are each described by their items.
#[derive(Clone, Default, PartialEq)]
pub enum Known<'a> {
    #[default]
    Nothing,
    /// One of these strings.
    Texts(BTreeSet<Literal<'a>>),
    /// A JSON value of one of these shapes.
    Json(Vec<&'a Shape>),
    /// A JSON value below a path that is in no schema, and has been reported.
    Foreign,
    Tuple(Vec<Known<'a>>),
    Closure(Symbol<'a>),
}

impl Known<'_> {
    /// The strings of both. JSON types are dropped: a function that one caller passes a pod may get anything from another.
    pub fn union(self, other: Self) -> Self {
        match (self, other) {
            (Self::Texts(left), Self::Texts(right)) => Self::Texts(&left | &right),
            (Self::Tuple(left), Self::Tuple(right)) if left.len() == right.len() => {
                Self::Tuple(left.into_iter().zip(right).map(|(left, right)| left.union(right)).collect())
            }
            (texts @ Self::Texts(_), _) | (_, texts @ Self::Texts(_)) => texts,
            (Self::Tuple(parts), _) | (_, Self::Tuple(parts)) => {
                Self::Tuple(parts.into_iter().map(|part| part.union(Self::Nothing)).collect())
            }
            _ => Self::Nothing,
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub enum Symbol<'a> {
    /// A function or a constant.
    Item {
        file: &'a str,
        name: &'a str,
    },
    Method {
        file: &'a str,
        name: &'a str,
    },
    /// A closure that `let` names, numbered in the order of the scan.
    Closure(usize),
}

/// The strings that have been seen to reach each parameter. A constant counts as having one parameter, its value.
#[derive(Default)]
pub struct Flow<'a> {
    /// The files that define a function or a constant with this name.
    definitions: HashMap<&'a str, BTreeSet<&'a str>>,
    arguments: HashMap<Symbol<'a>, Vec<Known<'a>>>,
    has_grown: bool,
}

impl<'a> Flow<'a> {
    pub fn new(sources: &[Source<'a>]) -> Self {
        let mut flow = Self::default();
        for source in sources {
            flow.add_definitions(source.file, &source.tokens);
        }
        flow
    }

    fn add_definitions(&mut self, file: &'a str, tokens: &[Token<'a>]) {
        for start in 0..tokens.len() {
            match &tokens[start..] {
                [Atom("fn"), Atom(_), signature @ ..] if parameters(signature).contains(&Atom("self")) => {}
                [Atom("fn" | "const" | "static"), Atom(name), ..] => {
                    self.definitions.entry(name).or_default().insert(file);
                }
                [Group(_, inner), ..] => self.add_definitions(file, inner),
                _ => {}
            }
        }
    }

    /// The item that a name means in a file: the file's own, or else the only one in the workspace.
    pub fn resolve(&self, file: &'a str, name: &'a str) -> Option<Symbol<'a>> {
        let files = self.definitions.get(name)?;
        let file = files.get(file).or_else(|| files.first().filter(|_| files.len() == 1))?;

        Some(Symbol::Item { file, name })
    }

    pub fn pass(&mut self, symbol: Symbol<'a>, arguments: Vec<Known<'a>>) {
        let recorded = self.arguments.entry(symbol).or_default();
        recorded.resize(recorded.len().max(arguments.len()), Known::Nothing);

        for (recorded, argument) in recorded.iter_mut().zip(arguments) {
            let both = recorded.clone().union(argument);
            self.has_grown |= both != *recorded;
            *recorded = both;
        }
    }

    pub fn argument(&self, symbol: Symbol<'a>, position: usize) -> Known<'a> {
        self.arguments.get(&symbol).and_then(|arguments| arguments.get(position)).cloned().unwrap_or_default()
    }

    /// Whether a string has reached a new parameter since the last call.
    pub fn take_growth(&mut self) -> bool {
        std::mem::take(&mut self.has_grown)
    }
}

/// The parameters of a function, given the tokens after its name.
pub fn parameters<'t, 'a>(signature: &'t [Token<'a>]) -> &'t [Token<'a>] {
    match split_before(signature, |token| matches!(token, Group("(", _))) {
        (_, [Group(_, parameters), ..]) => parameters,
        _ => &[],
    }
}
