//! A condition on a field of a line, such as `status>=500`.

use super::query::QueryError;
use crate::line::Fields;
use raftsman_apimachinery::duration;
use serde_json::Value;
use std::cmp::Ordering;
use std::time::Duration;

const SYNTAX: &str = "must be PATH=VALUE, or have one of != > >= < <= in place of =, without spaces around it";

pub(super) struct FieldFilter {
    path: String,
    condition: Condition,
}

enum Condition {
    Equal(String),
    NotEqual(String),
    Compare { bound: Bound, accepts: fn(Ordering) -> bool },
}

enum Bound {
    Number(f64),
    Duration(Duration),
}

impl FieldFilter {
    pub fn parse(text: &str) -> Result<Self, QueryError> {
        let invalid = |reason: &str| QueryError(format!("field={text:?}: {reason}"));

        let (path, rest) = text.split_at(text.find(['=', '!', '<', '>']).unwrap_or_default());
        let operator = ["!=", ">=", "<=", "=", ">", "<"].into_iter().find(|operator| rest.starts_with(operator));
        let has_path = !path.is_empty() && path.trim() == path && !path.ends_with('~');
        let operator = operator.filter(|_| has_path).ok_or_else(|| invalid(SYNTAX))?;
        let value = &rest[operator.len()..];

        let literal = || {
            parse_literal(value)
                .ok_or_else(|| invalid(&format!("{SYNTAX}; if {value:?} is the value, put it in double quotes")))
        };
        let compare = |accepts: fn(Ordering) -> bool| match Bound::parse(value) {
            Some(bound) => Ok(Condition::Compare { bound, accepts }),
            None => Err(invalid("a comparison needs a number, or a duration such as 250ms")),
        };
        let condition = match operator {
            "=" => Condition::Equal(literal()?),
            "!=" => Condition::NotEqual(literal()?),
            ">" => compare(Ordering::is_gt)?,
            ">=" => compare(Ordering::is_ge)?,
            "<" => compare(Ordering::is_lt)?,
            _ => compare(Ordering::is_le)?,
        };

        Ok(Self { path: path.to_owned(), condition })
    }

    pub fn matches(&self, fields: &Fields<'_>) -> bool {
        // A path may begin with a dot, as in jq and in counts.
        let value = fields.get(&self.path).or_else(|| fields.get(self.path.strip_prefix('.')?));
        let equals = |wanted: &str| match value.as_deref() {
            Some(Value::String(text)) => text == wanted,
            Some(other) => serde_json::from_str::<Value>(wanted).is_ok_and(|wanted| wanted == *other),
            None => false,
        };

        match &self.condition {
            Condition::Equal(wanted) => equals(wanted),
            Condition::NotEqual(unwanted) => !equals(unwanted),
            Condition::Compare { bound, accepts } => {
                value.as_deref().and_then(|value| bound.order_of(value)).is_some_and(*accepts)
            }
        }
    }
}

/// `None` for the rest of an operator from another query language, as in `==`, `=~` and `=>`.
fn parse_literal(text: &str) -> Option<String> {
    if let Some(quoted) = text.strip_prefix('"') {
        return quoted.strip_suffix('"').map(str::to_owned);
    }

    let is_operator =
        text.starts_with(['=', '~', ' ']) || text.strip_prefix(['<', '>']).and_then(Bound::parse).is_some();
    (!is_operator).then(|| text.to_owned())
}

impl Bound {
    fn parse(text: &str) -> Option<Self> {
        let number = text.parse::<f64>().ok().filter(|number| number.is_finite());
        number.map(Self::Number).or_else(|| duration::parse(text).map(Self::Duration))
    }

    /// How `value` compares to the bound. `None` if it is of another type.
    fn order_of(&self, value: &Value) -> Option<Ordering> {
        match self {
            Self::Number(bound) => value.as_f64().or_else(|| value.as_str()?.parse().ok())?.partial_cmp(bound),
            Self::Duration(bound) => Some(duration::parse(value.as_str()?)?.cmp(bound)),
        }
    }
}
