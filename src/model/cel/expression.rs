//! A compiled expression.

use super::budget::{Budget, EvalError};
use super::evaluate::{EvalResult, Evaluator};
use super::inputs::Inputs;
use super::json;
use super::node::Node;
use super::pattern::Pattern;
use super::types::Type;
use serde_json::Value as Json;
use std::collections::{BTreeSet, HashMap};
use std::fmt;
use std::sync::Arc;

/// A compiled expression. Cheap to clone.
#[derive(Clone)]
pub struct Expression(Arc<Compiled>);

pub(super) struct Compiled {
    pub root: Node,
    /// Variables used directly or through composite variables.
    pub used_variables: BTreeSet<String>,
    /// Regular expressions compiled from its literals.
    pub patterns: HashMap<String, Arc<Pattern>>,
    pub result: Type<'static>,
    /// Nesting depth, including that of the composite variables it uses.
    pub depth: usize,
}

impl Expression {
    /// Compiles `text` with these variables declared as `dyn`.
    #[cfg(test)]
    pub(super) fn compile(text: &str, variables: &[&str]) -> Result<Self, String> {
        let empty = super::Environment::new();
        let environment = variables.iter().fold(empty, |all, name| all.with_variable(name, Type::Dyn));

        environment.compile(text)
    }

    pub(super) fn new(compiled: Compiled) -> Self {
        Self(Arc::new(compiled))
    }

    pub(super) fn compiled(&self) -> &Compiled {
        &self.0
    }

    /// Whether the expression uses a variable. A rule that uses `oldSelf` is a transition rule.
    pub fn uses(&self, variable: &str) -> bool {
        self.0.used_variables.contains(variable)
    }

    /// Whether the expression accesses this field of a variable.
    pub fn selects(&self, variable: &str, field: &str) -> bool {
        self.0.root.any(&|node| match node {
            Node::Select(operand, name) | Node::SelectOptional(operand, name) | Node::Has(operand, name) => {
                &**name == field && matches!(&**operand, Node::Input(input) if &**input == variable)
            }
            _ => false,
        })
    }

    /// Checks that the result has one of these types: `bool` for conditions, `string` for messages, `Object` and
    /// `list(JSONPatch)` for mutations. `dyn` matches none of them. The error uses upstream's wording.
    pub fn check_result_type(&self, types: &[&str]) -> Result<(), String> {
        let actual = match &self.0.result {
            Type::Null => "null_type".to_owned(),
            Type::Timestamp => "google.protobuf.Timestamp".to_owned(),
            Type::Duration => "google.protobuf.Duration".to_owned(),
            other => other.to_string(),
        };

        match types {
            _ if types.contains(&&*actual) => Ok(()),
            [expected] => Err(format!("must evaluate to {expected} but got {actual}")),
            _ => Err(format!("must evaluate to one of [{}] but got {actual}", types.join(" "))),
        }
    }

    /// Evaluates the expression. Fails on a runtime error or when the budget is exhausted.
    pub fn evaluate(&self, inputs: &Inputs<'_>, budget: &mut Budget) -> Result<Json, EvalError> {
        budget.with_expression_limit(|budget| {
            let value = self.run(inputs, budget)?;
            json::write(&value, budget)
        })
    }

    pub(super) fn run<'a>(&self, inputs: &Inputs<'a>, budget: &mut Budget) -> EvalResult<'a> {
        Evaluator::new(inputs, &self.0.patterns, budget).evaluate(&self.0.root)
    }
}

impl fmt::Debug for Expression {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Expression").field("uses", &self.0.used_variables).field("result", &self.0.result).finish()
    }
}
