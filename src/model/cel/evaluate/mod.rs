//! Evaluator for compiled expressions. Every step is charged to the budget, so evaluation always terminates.

use super::budget::{Budget, EvalError};
use super::constructed::Constructed;
use super::inputs::Inputs;
use super::node::{Call, CompositeVariable, Comprehension, ComprehensionKind, Element, Node};
use super::operators::{invalid_list_index, order};
use super::pattern::Pattern;
use super::text::Text;
use super::value::{Key, Map, Value};
use cel::common::ast::operators;
use std::borrow::Cow;
use std::cmp::Ordering;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

pub(super) type EvalResult<'a> = Result<Value<'a>, EvalError>;

pub(super) fn failed<'a>(message: impl Into<Cow<'static, str>>) -> EvalResult<'a> {
    Err(EvalError::Failed(message.into()))
}

/// The operand types do not match the operation.
pub(super) fn no_such_overload<'a>() -> EvalResult<'a> {
    failed("no such overload")
}

/// Number of literals that cost one unit. Upstream charges nothing for them, but a loop over a long list literal would
/// then allocate without limit.
const LITERALS_PER_UNIT: u64 = 4;
/// Cost of compiling a small regular expression during an evaluation.
const PATTERN_COST: u64 = 1000;

/// State of one evaluation.
pub(super) struct Evaluator<'w, 'a> {
    pub budget: &'w mut Budget,
    inputs: &'w Inputs<'a>,
    /// Regular expressions compiled from literals in the expression.
    patterns: &'w HashMap<String, Arc<Pattern>>,
    /// Regular expressions compiled during this evaluation.
    runtime_patterns: HashMap<String, Arc<Pattern>>,
    /// Variables of the enclosing macros.
    locals: Vec<Value<'a>>,
    /// Literals evaluated so far.
    literals: u64,
}

impl<'w, 'a> Evaluator<'w, 'a> {
    pub fn new(inputs: &'w Inputs<'a>, patterns: &'w HashMap<String, Arc<Pattern>>, budget: &'w mut Budget) -> Self {
        Self { budget, inputs, patterns, runtime_patterns: HashMap::new(), locals: Vec::new(), literals: 0 }
    }

    /// Compiles a regular expression, at most once per evaluation.
    pub fn pattern(&mut self, text: &str) -> Result<Arc<Pattern>, EvalError> {
        if let Some(cached) = self.patterns.get(text).or_else(|| self.runtime_patterns.get(text)) {
            return Ok(Arc::clone(cached));
        }
        self.budget.spend(PATTERN_COST + text.len() as u64)?;
        let pattern = Pattern::new(text);
        self.budget.spend(PATTERN_COST * (Pattern::weight_of(text, &pattern) - 1))?;
        let pattern = Arc::new(pattern.map_err(|error| EvalError::Failed(error.to_string().into()))?);
        self.runtime_patterns.insert(text.to_owned(), Arc::clone(&pattern));
        Ok(pattern)
    }

    pub fn evaluate(&mut self, node: &Node) -> EvalResult<'a> {
        match node {
            Node::Constant(value) => self.literal(value),
            Node::Input(name) => self.input(name),
            Node::Local(index) => {
                self.budget.spend(1)?;
                self.locals.get(*index).cloned().map_or_else(no_such_overload, Ok)
            }
            Node::CompositeVariable(defined) => self.composite_variable(defined),
            Node::Select(operand, name) => self.select(operand, name),
            Node::SelectOptional(operand, name) => self.select_optional(operand, name),
            Node::Has(operand, name) => self.has(operand, name),
            Node::Not(operand) => self.evaluate_bool(operand).map(|boolean| Value::Bool(!boolean)),
            Node::And(terms) => self.short_circuit_on(false, terms),
            Node::Or(terms) => self.short_circuit_on(true, terms),
            Node::If(parts) => self.condition(parts),
            Node::List(items) => self.list(items),
            Node::Map(entries) => self.map(entries),
            Node::Construct(name, fields) => self.construct(name, fields),
            Node::Call(call) => self.call(call),
            Node::OptionalOr { optional, other, unwrap } => self.optional_or(optional, other, *unwrap),
            Node::OptionalMap { optional, body, flat } => self.optional_map(optional, body, *flat),
            Node::Bind(parts) => self.bind(parts),
            Node::Comprehension(fold) => self.comprehension(fold),
        }
    }

    fn literal(&mut self, value: &Value<'static>) -> EvalResult<'a> {
        self.literals += 1;
        self.budget.spend(u64::from(self.literals.is_multiple_of(LITERALS_PER_UNIT)))?;
        Ok(value.clone())
    }

    /// Charges for an error that `&&`, `||`, `all` or `exists` may continue past: its message can quote a long value.
    fn absorb_error(&mut self, error: EvalError) -> Result<EvalError, EvalError> {
        let EvalError::Failed(message) = &error else { return Err(error) };
        self.budget.spend(message.len() as u64 / 100)?;
        Ok(error)
    }

    /// Charges for a very long string that is hashed or compared by a step of constant cost.
    fn charge_long_string(&mut self, value: &Value<'a>) -> Result<(), EvalError> {
        match value {
            Value::Text(text) => self.budget.spend(text.len() as u64 / 1000),
            _ => Ok(()),
        }
    }

    fn input(&mut self, name: &str) -> EvalResult<'a> {
        self.budget.spend(1)?;
        self.inputs.get(name).map_or_else(|| failed(format!("no such attribute(s): {name}")), Ok)
    }

    fn composite_variable(&mut self, defined: &Arc<CompositeVariable>) -> EvalResult<'a> {
        self.budget.spend(1)?;
        if let Some(cached_outcome) = self.inputs.cached(defined) {
            return cached_outcome;
        }

        let inputs = self.inputs;
        let outcome = self.budget.with_expression_limit(|budget| defined.expression.run(inputs, budget));
        let outcome = outcome.map_err(|error| match error {
            EvalError::Failed(error) => {
                EvalError::Failed(format!("composited variable \"{}\" fails to evaluate: {error}", defined.name).into())
            }
            fatal => fatal,
        });

        inputs.cache(defined, outcome.clone());
        outcome
    }

    fn select(&mut self, operand: &Node, name: &Text<'static>) -> EvalResult<'a> {
        let value = self.evaluate(operand)?;
        self.budget.spend(1)?;

        let selected = match &value {
            Value::Optional(value) => optional_field(value.as_deref(), name),
            value => field(value, name)?.map_or_else(|| failed(format!("no such key: {name}")), Ok),
        };
        self.charge_bytes(selected)
    }

    /// Charges for a bytes value: bytes from the inputs are decoded on every access.
    fn charge_bytes(&mut self, evaluated: EvalResult<'a>) -> EvalResult<'a> {
        let evaluated = evaluated?;
        let value: &Value<'a> = if let Value::Optional(Some(value)) = &evaluated { value } else { &evaluated };
        if let Value::Bytes(bytes) = value {
            self.budget.spend(bytes.len() as u64 / 100)?;
        }
        Ok(evaluated)
    }

    fn select_optional(&mut self, operand: &Node, name: &Text<'static>) -> EvalResult<'a> {
        let value = self.evaluate(operand)?;
        self.budget.spend(1)?;

        let selected = match &value {
            Value::Optional(value) => optional_field(value.as_deref(), name),
            value => optional_field(Some(value), name),
        };
        self.charge_bytes(selected)
    }

    fn has(&mut self, operand: &Node, name: &Text<'static>) -> EvalResult<'a> {
        let value = self.evaluate(operand)?;
        let value: &Value<'a> = match &value {
            Value::Optional(Some(value)) => value,
            value => value,
        };
        match value {
            Value::Map(map) => Ok(Value::Bool(map.has_field(name))),
            value => Ok(Value::Bool(field(value, name)?.is_some())),
        }
    }

    fn evaluate_bool(&mut self, node: &Node) -> Result<bool, EvalError> {
        match self.evaluate(node)? {
            Value::Bool(boolean) => Ok(boolean),
            _ => Err(EvalError::Failed("no such overload".into())),
        }
    }

    /// The first term that equals `decisive` determines the result, even if an earlier term failed.
    fn short_circuit_on(&mut self, decisive: bool, terms: &[Node]) -> EvalResult<'a> {
        let mut first_error = None;
        for term in terms {
            match self.evaluate_bool(term) {
                Ok(boolean) if boolean == decisive => return Ok(Value::Bool(decisive)),
                Ok(_) => {}
                Err(error) => first_error = first_error.or(Some(self.absorb_error(error)?)),
            }
        }
        first_error.map_or(Ok(Value::Bool(!decisive)), Err)
    }

    fn condition(&mut self, [condition, yes, no]: &[Node; 3]) -> EvalResult<'a> {
        let boolean = self.evaluate_bool(condition)?;
        self.evaluate(if boolean { yes } else { no })
    }

    /// Evaluates an element of a literal. `None` if it is optional (`?x`) and has no value.
    fn element(&mut self, element: &Element) -> Result<Option<Value<'a>>, EvalError> {
        match self.evaluate(&element.value)? {
            Value::Optional(value) if element.is_optional => Ok(value.map(|value| Value::clone(&value))),
            _ if element.is_optional => Err(EvalError::Failed("no such overload".into())),
            value => Ok(Some(value)),
        }
    }

    fn list(&mut self, items: &[Element]) -> EvalResult<'a> {
        self.budget.spend(10)?;
        let mut out = Vec::with_capacity(items.len());
        for item in items {
            out.extend(self.element(item)?);
        }
        Ok(Value::list(out))
    }

    fn map(&mut self, entries: &[(Node, Element)]) -> EvalResult<'a> {
        self.budget.spend(30)?;

        let mut out = BTreeMap::new();
        for (key, element) in entries {
            let key = self.evaluate(key)?;
            self.charge_long_string(&key)?;
            let Some(key) = Key::from_value(&key) else {
                return failed(format!("unsupported key type: {}", key.type_name()));
            };
            if let Some(value) = self.element(element)? {
                out.insert(key, value);
            }
        }

        Ok(Value::Map(Map::Built(Arc::new(out))))
    }

    fn construct(&mut self, name: &Text<'static>, fields: &[(Text<'static>, Element)]) -> EvalResult<'a> {
        self.budget.spend(40)?;
        let mut out = BTreeMap::new();
        for (name, element) in fields {
            if let Some(value) = self.element(element)? {
                out.insert(name.clone(), value);
            }
        }
        Ok(Value::Constructed(Arc::new(Constructed { name: name.clone(), fields: out })))
    }

    fn call(&mut self, call: &Call) -> EvalResult<'a> {
        let mut arguments = Vec::with_capacity(call.arguments.len());
        for argument in &call.arguments {
            arguments.push(self.evaluate(argument)?);
        }

        self.budget.spend(1)?;
        if matches!(call.function.name, operators::INDEX | operators::OPT_INDEX | operators::IN) {
            arguments.iter().try_for_each(|argument| self.charge_long_string(argument))?;
        }

        let returned = call.function.run(self, call.style, &arguments);
        self.charge_bytes(returned)
    }

    fn optional_or(&mut self, optional: &Node, other: &Node, unwrap: bool) -> EvalResult<'a> {
        match self.evaluate(optional)? {
            Value::Optional(Some(value)) if unwrap => Ok(Value::clone(&value)),
            Value::Optional(None) => self.evaluate(other),
            value @ Value::Optional(_) => Ok(value),
            _ => no_such_overload(),
        }
    }

    fn optional_map(&mut self, optional: &Node, body: &Node, flat: bool) -> EvalResult<'a> {
        let value = match self.evaluate(optional)? {
            Value::Optional(Some(value)) => value,
            Value::Optional(None) => return Ok(Value::Optional(None)),
            _ => return no_such_overload(),
        };

        let mapped = self.with_locals(vec![Value::clone(&value)], |evaluator| evaluator.evaluate(body))?;
        match mapped {
            Value::Optional(_) if flat => Ok(mapped),
            _ if flat => no_such_overload(),
            mapped => Ok(Value::some(mapped)),
        }
    }

    fn bind(&mut self, [value, body]: &[Node; 2]) -> EvalResult<'a> {
        let value = self.evaluate(value)?;
        self.with_locals(vec![value], |evaluator| evaluator.evaluate(body))
    }

    /// Runs with a macro's variables in scope.
    fn with_locals<T>(&mut self, variables: Vec<Value<'a>>, run: impl FnOnce(&mut Self) -> T) -> T {
        let outer = self.locals.len();
        self.locals.extend(variables);
        let output = run(self);
        self.locals.truncate(outer);
        output
    }

    fn comprehension(&mut self, fold: &Comprehension) -> EvalResult<'a> {
        let range = self.evaluate(&fold.range)?;
        let keys = match &range {
            Value::Map(map) => {
                self.budget.spend_bytes(map.len())?;
                map.keys()
            }
            Value::List(_) => Vec::new(),
            _ => return no_such_overload(),
        };

        let mut accumulator = Accumulator::default();
        for at in 0..range.size() {
            self.budget.spend(match fold.kind {
                // Upstream's loops read the accumulator before and after each iteration.
                ComprehensionKind::All | ComprehensionKind::Exists => 3,
                ComprehensionKind::ExistsOne | ComprehensionKind::Filter => 1,
                ComprehensionKind::List
                | ComprehensionKind::Map
                | ComprehensionKind::Entries
                | ComprehensionKind::Sorted => 2,
            })?;

            let Some((first, second)) = iteration_variables(&range, &keys, at, fold.two_variables) else { continue };
            let mut variables = vec![self.charge_bytes(Ok(first.clone()))?];
            variables.extend(second.map(|second| self.charge_bytes(Ok(second))).transpose()?);
            if self.with_locals(variables, |evaluator| evaluator.step(fold, first, &mut accumulator))? {
                break;
            }
        }

        self.finish(fold.kind, accumulator)
    }

    /// Runs one iteration. Returns true to stop the loop.
    fn step(
        &mut self,
        fold: &Comprehension,
        first: Value<'a>,
        accumulator: &mut Accumulator<'a>,
    ) -> Result<bool, EvalError> {
        if let Some(filter) = &fold.filter
            && !self.evaluate_bool(filter)?
        {
            return Ok(false);
        }

        match fold.kind {
            ComprehensionKind::All | ComprehensionKind::Exists => match self.evaluate_bool(&fold.body) {
                Ok(boolean) if boolean == (fold.kind == ComprehensionKind::Exists) => {
                    accumulator.count = 1;
                    return Ok(true);
                }
                Ok(_) => {}
                Err(error) => {
                    accumulator.first_error = accumulator.first_error.take().or(Some(self.absorb_error(error)?))
                }
            },
            ComprehensionKind::ExistsOne => accumulator.count += usize::from(self.evaluate_bool(&fold.body)?),
            ComprehensionKind::Filter => {
                if self.evaluate_bool(&fold.body)? {
                    self.budget.spend(10)?;
                    accumulator.items.push(first);
                }
            }
            ComprehensionKind::List => {
                self.budget.spend(10)?;
                accumulator.items.push(self.evaluate(&fold.body)?);
            }
            ComprehensionKind::Sorted => accumulator.sorted.push((self.evaluate(&fold.body)?, first)),
            ComprehensionKind::Map => {
                let value = self.evaluate(&fold.body)?;
                accumulator.entries.extend(Key::from_value(&first).map(|key| (key, value)));
            }
            ComprehensionKind::Entries => {
                let Value::Map(entries) = self.evaluate(&fold.body)? else {
                    return Err(EvalError::Failed("no such overload".into()));
                };

                self.budget.spend_bytes(entries.len())?;
                for key in entries.keys() {
                    let Some(value) = entries.get(&key) else { continue };
                    if accumulator.entries.insert(key.clone(), value).is_some() {
                        let key = key.to_json_key();
                        return Err(EvalError::Failed(format!("insert failed: key {key} already exists").into()));
                    }
                }
            }
        }

        Ok(false)
    }

    fn finish(&mut self, kind: ComprehensionKind, accumulator: Accumulator<'a>) -> EvalResult<'a> {
        let decided = accumulator.count > 0;
        match kind {
            ComprehensionKind::All | ComprehensionKind::Exists if decided => {
                Ok(Value::Bool(kind == ComprehensionKind::Exists))
            }
            ComprehensionKind::All | ComprehensionKind::Exists => {
                accumulator.first_error.map_or(Ok(Value::Bool(kind == ComprehensionKind::All)), Err)
            }
            ComprehensionKind::ExistsOne => Ok(Value::Bool(accumulator.count == 1)),
            ComprehensionKind::Filter | ComprehensionKind::List => Ok(Value::list(accumulator.items)),
            ComprehensionKind::Map | ComprehensionKind::Entries => {
                Ok(Value::Map(Map::Built(Arc::new(accumulator.entries))))
            }
            ComprehensionKind::Sorted => sort(self.budget, accumulator.sorted),
        }
    }
}

/// The values of a macro's one or two variables in iteration `at`.
fn iteration_variables<'a>(
    range: &Value<'a>,
    keys: &[Key<'a>],
    at: usize,
    pairs: bool,
) -> Option<(Value<'a>, Option<Value<'a>>)> {
    match range {
        Value::List(list) if pairs => Some((Value::Int(i64::try_from(at).ok()?), Some(list.get(at)?))),
        Value::List(list) => Some((list.get(at)?, None)),
        Value::Map(map) => {
            let key = keys.get(at)?;
            let value = if pairs { Some(map.get(key)?) } else { None };
            Some((key.clone().into_value(), value))
        }
        _ => None,
    }
}

/// Intermediate result of a comprehension.
#[derive(Default)]
struct Accumulator<'a> {
    count: usize,
    first_error: Option<EvalError>,
    items: Vec<Value<'a>>,
    /// (sort key, item) pairs.
    sorted: Vec<(Value<'a>, Value<'a>)>,
    entries: BTreeMap<Key<'a>, Value<'a>>,
}

/// Sorts (key, item) pairs by key and returns the items. All keys must have the same type.
pub(super) fn sort<'a>(budget: &mut Budget, mut pairs: Vec<(Value<'a>, Value<'a>)>) -> EvalResult<'a> {
    let name = pairs.first().map(|(key, _)| key.type_name().to_owned()).unwrap_or_default();
    let mut bytes = 0;
    for (key, _) in &pairs {
        if key.type_name() != name {
            return failed("list elements must have the same type");
        }
        if order(key, key).is_err() {
            return failed("list elements must be comparable");
        }
        bytes += key.size();
    }

    // Charge up front: aborting in the middle of the sort would give it an inconsistent order.
    let passes = pairs.len().checked_ilog2().unwrap_or(0) as usize + 1;
    budget.spend((pairs.len() * passes) as u64)?;
    budget.spend_bytes(bytes * passes)?;

    pairs.sort_by(|(left, _), (right, _)| order(left, right).unwrap_or(Ordering::Equal));
    Ok(Value::list(pairs.into_iter().map(|(_, item)| item).collect()))
}

/// Looks up a field by its name as written in the expression.
fn field<'a>(value: &Value<'a>, name: &Text<'static>) -> Result<Option<Value<'a>>, EvalError> {
    match value {
        Value::Map(map) => Ok(map.field(name)),
        Value::Constructed(object) => Ok(object.fields.get(&**name).cloned()),
        Value::List(_) => Err(invalid_list_index(&Value::Text(name.clone()))),
        _ => Ok(None),
    }
}

fn optional_field<'a>(value: Option<&Value<'a>>, name: &Text<'static>) -> EvalResult<'a> {
    let field_value = match value {
        None => None,
        Some(value) => field(value, name)?,
    };

    Ok(Value::Optional(field_value.map(Arc::new)))
}

#[cfg(test)]
mod tests;
