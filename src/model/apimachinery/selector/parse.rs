//! Label selector parser.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apimachinery/pkg/labels/selector.go`.

use super::{Operator, Requirement};
use crate::format;

/// An invalid label selector.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct SelectorError(String);

impl SelectorError {
    pub(super) fn new(message: impl Into<String>) -> Self {
        Self(message.into())
    }

    pub(super) fn invalid_operator(operator: &str) -> Self {
        Self(format!("\"{operator}\" is not a valid label selector operator"))
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Token {
    Identifier(String),
    Symbol(&'static str),
    End,
}

impl Token {
    fn as_str(&self) -> &str {
        match self {
            Self::Identifier(identifier) => identifier,
            Self::Symbol(symbol) => symbol,
            Self::End => "",
        }
    }
}

/// Longer symbols come first.
const SYMBOLS: &[&str] = &["!=", "==", "=", "!", "(", ")", ",", ">", "<"];

fn tokenize(text: &str) -> Vec<Token> {
    let mut out = Vec::new();
    let mut rest = text.trim_start();
    while !rest.is_empty() {
        if let Some(symbol) = SYMBOLS.iter().find(|symbol| rest.starts_with(**symbol)) {
            out.push(Token::Symbol(symbol));
            rest = rest[symbol.len()..].trim_start();
            continue;
        }

        let end = rest.find(|c: char| c.is_whitespace() || "=!(),><".contains(c)).unwrap_or(rest.len());
        out.push(Token::Identifier(rest[..end].to_owned()));
        rest = rest[end..].trim_start();
    }

    out
}

struct Parser {
    tokens: Vec<Token>,
    position: usize,
}

impl Parser {
    fn peek(&self) -> &Token {
        self.tokens.get(self.position).unwrap_or(&Token::End)
    }

    fn next(&mut self) -> Token {
        let token = self.peek().clone();
        self.position += 1;
        token
    }

    fn requirement(&mut self) -> Result<Requirement, SelectorError> {
        let absent = self.peek() == &Token::Symbol("!");
        if absent {
            self.position += 1;
        }

        let key = match self.next() {
            Token::Identifier(identifier) => identifier,
            other => return Err(unexpected(&other, "identifier")),
        };
        check_key(&key)?;
        if absent {
            return Ok(Requirement::new(key, Operator::DoesNotExist, Vec::new()));
        }

        let operator = match self.peek() {
            Token::End | Token::Symbol(",") => {
                return Ok(Requirement::new(key, Operator::Exists, Vec::new()));
            }
            _ => self.next(),
        };
        let (operator, values) = match &operator {
            Token::Symbol("=" | "==") => (Operator::In, vec![self.value()?]),
            Token::Symbol("!=") => (Operator::NotIn, vec![self.value()?]),
            Token::Symbol(">") => (Operator::GreaterThan, vec![self.value()?]),
            Token::Symbol("<") => (Operator::LessThan, vec![self.value()?]),
            Token::Identifier(identifier) if identifier == "in" => (Operator::In, self.values()?),
            Token::Identifier(identifier) if identifier == "notin" => (Operator::NotIn, self.values()?),
            other => return Err(unexpected(other, "in, notin, =, ==, !=, >, <")),
        };

        if matches!(operator, Operator::GreaterThan | Operator::LessThan)
            && values.iter().any(|value| value.parse::<i64>().is_err())
        {
            let listed = values.join(",");
            let message = format!(
                "values[0]: Invalid value: \"{listed}\": for 'Gt', 'Lt' operators, the value must be an integer"
            );
            return Err(SelectorError(message));
        }
        values.iter().try_for_each(|value| check_value(&key, value))?;

        Ok(Requirement::new(key, operator, values))
    }

    fn value(&mut self) -> Result<String, SelectorError> {
        match self.peek() {
            Token::End | Token::Symbol(",") => Ok(String::new()),
            Token::Identifier(_) => match self.next() {
                Token::Identifier(identifier) => Ok(identifier),
                other => Err(unexpected(&other, "identifier")),
            },
            other => Err(unexpected(other, "identifier")),
        }
    }

    fn values(&mut self) -> Result<Vec<String>, SelectorError> {
        match self.next() {
            Token::Symbol("(") => {}
            other => return Err(unexpected(&other, "'('")),
        }

        let mut values = Vec::new();
        loop {
            match self.next() {
                Token::Identifier(identifier) => {
                    values.push(identifier);
                    match self.next() {
                        Token::Symbol(",") if self.peek() == &Token::Symbol(")") => values.push(String::new()),
                        Token::Symbol(",") => {}
                        Token::Symbol(")") => return Ok(values),
                        other => return Err(unexpected(&other, "',' or ')'")),
                    }
                }
                Token::Symbol(",") => values.push(String::new()),
                Token::Symbol(")") => {
                    if values.is_empty() {
                        values.push(String::new());
                    }
                    return Ok(values);
                }
                other => return Err(unexpected(&other, "',', ')' or identifier")),
            }
        }
    }
}

fn unexpected(actual: &Token, expected: &str) -> SelectorError {
    SelectorError(format!("unable to parse requirement: found '{}', expected: {expected}", actual.as_str()))
}

fn check_key(key: &str) -> Result<(), SelectorError> {
    let errors = format::qualified_name(key);
    if errors.is_empty() {
        return Ok(());
    }
    let errors = errors.join("; ");
    Err(SelectorError(format!("unable to parse requirement: <nil>: Invalid value: \"{key}\": {errors}")))
}

fn check_value(key: &str, value: &str) -> Result<(), SelectorError> {
    let errors = format::label_value(value);
    if errors.is_empty() {
        return Ok(());
    }
    let errors = errors.join("; ");
    Err(SelectorError(format!("unable to parse requirement: values[0][{key}]: Invalid value: \"{value}\": {errors}")))
}

pub(super) fn labels(text: &str) -> Result<Vec<Requirement>, SelectorError> {
    let mut parser = Parser { tokens: tokenize(text), position: 0 };
    let mut out = Vec::new();
    if parser.peek() == &Token::End {
        return Ok(out);
    }

    loop {
        out.push(parser.requirement()?);
        match parser.next() {
            Token::End => break,
            Token::Symbol(",") => {
                if !matches!(parser.peek(), Token::Identifier(_) | Token::Symbol("!")) {
                    return Err(unexpected(parser.peek(), "identifier after ','"));
                }
            }
            other => return Err(unexpected(&other, "',' or 'end of string'")),
        }
    }

    out.sort_by(|a, b| a.key.cmp(&b.key));
    Ok(out)
}
