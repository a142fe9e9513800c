//! Evaluates compiled expressions. Each step is paid from the budget, so that each evaluation ends.

use super::budget::{Budget, Fault};
use super::constructed::Constructed;
use super::inputs::Inputs;
use super::node::{Call, Defined, Fold, Gather, Node};
use super::operators::{no_index, order};
use super::pattern::Pattern;
use super::text::Text;
use super::value::{Key, Map, Value};
use cel::common::ast::operators;
use std::borrow::Cow;
use std::cmp::Ordering;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

pub(super) type Outcome<'a> = Result<Value<'a>, Fault>;

pub(super) fn failed<'a>(message: impl Into<Cow<'static, str>>) -> Outcome<'a> {
    Err(Fault::Failed(message.into()))
}

/// The types of the values do not fit what is done with them.
pub(super) fn overload<'a>() -> Outcome<'a> {
    failed("no such overload")
}

/// Upstream charges nothing for literals, but a loop over a long list literal allocates without limit: so many cost one unit.
const LITERALS_PER_UNIT: u64 = 4;
/// Cost of compiling a small regular expression during an evaluation.
const PATTERN_COST: u64 = 1000;

/// An evaluation under way.
pub(super) struct Work<'w, 'a> {
    pub budget: &'w mut Budget,
    inputs: &'w Inputs<'a>,
    /// Those that stand in the expression.
    patterns: &'w HashMap<String, Arc<Pattern>>,
    /// Those that it has made.
    made: HashMap<String, Arc<Pattern>>,
    /// The variables of the macros around the place that is evaluated.
    locals: Vec<Value<'a>>,
    /// Literals evaluated so far.
    literals: u64,
}

impl<'w, 'a> Work<'w, 'a> {
    pub fn new(inputs: &'w Inputs<'a>, patterns: &'w HashMap<String, Arc<Pattern>>, budget: &'w mut Budget) -> Self {
        Self { budget, inputs, patterns, made: HashMap::new(), locals: Vec::new(), literals: 0 }
    }

    /// The regular expression of a text, compiled once in an evaluation.
    pub fn pattern(&mut self, text: &str) -> Result<Arc<Pattern>, Fault> {
        if let Some(known) = self.patterns.get(text).or_else(|| self.made.get(text)) {
            return Ok(Arc::clone(known));
        }
        self.budget.spend(PATTERN_COST + text.len() as u64)?;
        let pattern = Pattern::new(text);
        self.budget.spend(PATTERN_COST * (Pattern::weight_of(&pattern) - 1))?;
        let pattern = Arc::new(pattern.map_err(|wrong| Fault::Failed(wrong.into()))?);
        self.made.insert(text.to_owned(), Arc::clone(&pattern));
        Ok(pattern)
    }

    pub fn evaluate(&mut self, node: &Node) -> Outcome<'a> {
        match node {
            Node::Constant(value) => self.literal(value),
            Node::Input(name) => self.input(name),
            Node::Local(place) => {
                self.budget.spend(1)?;
                self.locals.get(*place).cloned().map_or_else(overload, Ok)
            }
            Node::Defined(defined) => self.defined(defined),
            Node::Select(of, name) => self.select(of, name),
            Node::SelectOptional(of, name) => self.select_optional(of, name),
            Node::Has(of, name) => self.has(of, name),
            Node::Not(of) => self.truth(of).map(|truth| Value::Bool(!truth)),
            Node::And(terms) => self.until(terms, false),
            Node::Or(terms) => self.until(terms, true),
            Node::If(parts) => self.condition(parts),
            Node::List(items) => self.list(items),
            Node::Map(entries) => self.map(entries),
            Node::Construct(name, fields) => self.construct(name, fields),
            Node::Call(call) => self.call(call),
            Node::Otherwise { optional, other, unwrap } => self.otherwise(optional, other, *unwrap),
            Node::OptionalMap { optional, body, flat } => self.optional_map(optional, body, *flat),
            Node::Bind(parts) => self.bind(parts),
            Node::Fold(fold) => self.fold(fold),
        }
    }

    fn literal(&mut self, value: &Value<'static>) -> Outcome<'a> {
        self.literals += 1;
        self.budget.spend(u64::from(self.literals.is_multiple_of(LITERALS_PER_UNIT)))?;
        Ok(value.clone())
    }

    /// Charges for an error that `&&`, `||`, `all` or `exists` may go on after: its message can quote a long value.
    fn absorb(&mut self, fault: Fault) -> Result<Fault, Fault> {
        let Fault::Failed(message) = &fault else { return Err(fault) };
        self.budget.spend(message.len() as u64 / 100)?;
        Ok(fault)
    }

    /// Charges for a very long string that is hashed or compared by a step of constant cost.
    fn touch(&mut self, value: &Value<'a>) -> Result<(), Fault> {
        match value {
            Value::Text(text) => self.budget.spend(text.len() as u64 / 1000),
            _ => Ok(()),
        }
    }

    fn input(&mut self, name: &str) -> Outcome<'a> {
        self.budget.spend(1)?;
        self.inputs.get(name).map_or_else(|| failed(format!("no such attribute(s): {name}")), Ok)
    }

    fn defined(&mut self, defined: &Arc<Defined>) -> Outcome<'a> {
        self.budget.spend(1)?;
        if let Some(found) = self.inputs.found(defined) {
            return found;
        }
        let inputs = self.inputs;
        let found = self.budget.expression(|budget| defined.expression.run(inputs, budget));
        let found = found.map_err(|fault| match fault {
            Fault::Failed(wrong) => {
                Fault::Failed(format!("composited variable \"{}\" fails to evaluate: {wrong}", defined.name).into())
            }
            last => last,
        });
        inputs.keep(defined, found.clone());
        found
    }

    fn select(&mut self, of: &Node, name: &Text<'static>) -> Outcome<'a> {
        let value = self.evaluate(of)?;
        self.budget.spend(1)?;
        let found = match &value {
            Value::Optional(value) => optional_field(value.as_deref(), name),
            value => field(value, name)?.map_or_else(|| failed(format!("no such key: {name}")), Ok),
        };
        self.paid(found)
    }

    /// Bytes of the inputs are decoded each time that somebody looks at them.
    fn paid(&mut self, found: Outcome<'a>) -> Outcome<'a> {
        let found = found?;
        let value: &Value<'a> = if let Value::Optional(Some(value)) = &found { value } else { &found };
        if let Value::Bytes(bytes) = value {
            self.budget.spend(bytes.len() as u64 / 100)?;
        }
        Ok(found)
    }

    fn select_optional(&mut self, of: &Node, name: &Text<'static>) -> Outcome<'a> {
        let value = self.evaluate(of)?;
        self.budget.spend(1)?;
        let found = match &value {
            Value::Optional(value) => optional_field(value.as_deref(), name),
            value => optional_field(Some(value), name),
        };
        self.paid(found)
    }

    fn has(&mut self, of: &Node, name: &Text<'static>) -> Outcome<'a> {
        let value = self.evaluate(of)?;
        let value: &Value<'a> = match &value {
            Value::Optional(Some(value)) => value,
            value => value,
        };
        match value {
            Value::Map(map) => Ok(Value::Bool(map.has_field(name))),
            value => Ok(Value::Bool(field(value, name)?.is_some())),
        }
    }

    fn truth(&mut self, node: &Node) -> Result<bool, Fault> {
        match self.evaluate(node)? {
            Value::Bool(truth) => Ok(truth),
            _ => Err(Fault::Failed("no such overload".into())),
        }
    }

    /// The first term that is `end` decides, even if one before it has failed.
    fn until(&mut self, terms: &[Node], end: bool) -> Outcome<'a> {
        let mut wrong = None;
        for term in terms {
            match self.truth(term) {
                Ok(truth) if truth == end => return Ok(Value::Bool(end)),
                Ok(_) => {}
                Err(fault) => wrong = wrong.or(Some(self.absorb(fault)?)),
            }
        }
        wrong.map_or(Ok(Value::Bool(!end)), Err)
    }

    fn condition(&mut self, [condition, yes, no]: &[Node; 3]) -> Outcome<'a> {
        let truth = self.truth(condition)?;
        self.evaluate(if truth { yes } else { no })
    }

    /// A value that may stand for none: `None` if it does.
    fn present(&mut self, node: &Node, optional: bool) -> Result<Option<Value<'a>>, Fault> {
        match self.evaluate(node)? {
            Value::Optional(value) if optional => Ok(value.map(|value| Value::clone(&value))),
            _ if optional => Err(Fault::Failed("no such overload".into())),
            value => Ok(Some(value)),
        }
    }

    fn list(&mut self, items: &[(Node, bool)]) -> Outcome<'a> {
        self.budget.spend(10)?;
        let mut out = Vec::with_capacity(items.len());
        for (item, optional) in items {
            out.extend(self.present(item, *optional)?);
        }
        Ok(Value::list(out))
    }

    fn map(&mut self, entries: &[(Node, Node, bool)]) -> Outcome<'a> {
        self.budget.spend(30)?;
        let mut out = BTreeMap::new();
        for (key, value, optional) in entries {
            let key = self.evaluate(key)?;
            self.touch(&key)?;
            let Some(key) = Key::of(&key) else {
                return failed(format!("unsupported key type: {}", key.type_name()));
            };
            if let Some(value) = self.present(value, *optional)? {
                out.insert(key, value);
            }
        }
        Ok(Value::Map(Map::Built(Arc::new(out))))
    }

    fn construct(&mut self, name: &Text<'static>, fields: &[(Text<'static>, Node, bool)]) -> Outcome<'a> {
        self.budget.spend(40)?;
        let mut out = BTreeMap::new();
        for (name, value, optional) in fields {
            if let Some(value) = self.present(value, *optional)? {
                out.insert(name.clone(), value);
            }
        }
        Ok(Value::Constructed(Arc::new(Constructed { name: name.clone(), fields: out })))
    }

    fn call(&mut self, call: &Call) -> Outcome<'a> {
        let mut arguments = Vec::with_capacity(call.arguments.len());
        for argument in &call.arguments {
            arguments.push(self.evaluate(argument)?);
        }
        self.budget.spend(1)?;
        if matches!(call.function.name, operators::INDEX | operators::OPT_INDEX | operators::IN) {
            arguments.iter().try_for_each(|argument| self.touch(argument))?;
        }
        let found = call.function.run(self, call.member, &arguments);
        self.paid(found)
    }

    fn otherwise(&mut self, optional: &Node, other: &Node, unwrap: bool) -> Outcome<'a> {
        match self.evaluate(optional)? {
            Value::Optional(Some(value)) if unwrap => Ok(Value::clone(&value)),
            Value::Optional(None) => self.evaluate(other),
            value @ Value::Optional(_) => Ok(value),
            _ => overload(),
        }
    }

    fn optional_map(&mut self, optional: &Node, body: &Node, flat: bool) -> Outcome<'a> {
        let value = match self.evaluate(optional)? {
            Value::Optional(Some(value)) => value,
            Value::Optional(None) => return Ok(Value::Optional(None)),
            _ => return overload(),
        };
        let found = self.within(vec![Value::clone(&value)], |work| work.evaluate(body))?;
        match found {
            Value::Optional(_) if flat => Ok(found),
            _ if flat => overload(),
            found => Ok(Value::some(found)),
        }
    }

    fn bind(&mut self, [value, body]: &[Node; 2]) -> Outcome<'a> {
        let value = self.evaluate(value)?;
        self.within(vec![value], |work| work.evaluate(body))
    }

    /// Evaluates with variables of a macro.
    fn within<T>(&mut self, variables: Vec<Value<'a>>, run: impl FnOnce(&mut Self) -> T) -> T {
        let outer = self.locals.len();
        self.locals.extend(variables);
        let found = run(self);
        self.locals.truncate(outer);
        found
    }

    fn fold(&mut self, fold: &Fold) -> Outcome<'a> {
        let over = self.evaluate(&fold.over)?;
        let keys = match &over {
            Value::Map(map) => {
                self.budget.traverse(map.len())?;
                map.keys()
            }
            Value::List(_) => Vec::new(),
            _ => return overload(),
        };
        let mut gathered = Gathered::default();
        for at in 0..over.size() {
            self.budget.spend(match fold.gather {
                // Upstream's loops look at what they have gathered before and after each round.
                Gather::All | Gather::Exists => 3,
                Gather::ExistsOne | Gather::Filter => 1,
                Gather::List | Gather::Map | Gather::Entries | Gather::Sorted => 2,
            })?;
            let Some((first, second)) = round(&over, &keys, at, fold.pairs) else { continue };
            let mut variables = vec![self.paid(Ok(first.clone()))?];
            variables.extend(second.map(|second| self.paid(Ok(second))).transpose()?);
            if self.within(variables, |work| work.round(fold, first, &mut gathered))? {
                break;
            }
        }
        self.gathered(fold.gather, gathered)
    }

    /// One round. Answers whether it is the last.
    fn round(&mut self, fold: &Fold, first: Value<'a>, gathered: &mut Gathered<'a>) -> Result<bool, Fault> {
        if let Some(filter) = &fold.filter
            && !self.truth(filter)?
        {
            return Ok(false);
        }
        match fold.gather {
            Gather::All | Gather::Exists => match self.truth(&fold.body) {
                Ok(truth) if truth == (fold.gather == Gather::Exists) => {
                    gathered.count = 1;
                    return Ok(true);
                }
                Ok(_) => {}
                Err(fault) => gathered.wrong = gathered.wrong.take().or(Some(self.absorb(fault)?)),
            },
            Gather::ExistsOne => gathered.count += usize::from(self.truth(&fold.body)?),
            Gather::Filter => {
                if self.truth(&fold.body)? {
                    self.budget.spend(10)?;
                    gathered.items.push(first);
                }
            }
            Gather::List => {
                self.budget.spend(10)?;
                gathered.items.push(self.evaluate(&fold.body)?);
            }
            Gather::Sorted => gathered.sorted.push((self.evaluate(&fold.body)?, first)),
            Gather::Map => {
                let value = self.evaluate(&fold.body)?;
                gathered.entries.extend(Key::of(&first).map(|key| (key, value)));
            }
            Gather::Entries => {
                let Value::Map(entries) = self.evaluate(&fold.body)? else {
                    return Err(Fault::Failed("no such overload".into()));
                };
                self.budget.traverse(entries.len())?;
                for key in entries.keys() {
                    let Some(value) = entries.get(&key) else { continue };
                    if gathered.entries.insert(key.clone(), value).is_some() {
                        let key = key.show();
                        return Err(Fault::Failed(format!("insert failed: key {key} already exists").into()));
                    }
                }
            }
        }
        Ok(false)
    }

    fn gathered(&mut self, gather: Gather, gathered: Gathered<'a>) -> Outcome<'a> {
        let decided = gathered.count > 0;
        match gather {
            Gather::All | Gather::Exists if decided => Ok(Value::Bool(gather == Gather::Exists)),
            Gather::All | Gather::Exists => gathered.wrong.map_or(Ok(Value::Bool(gather == Gather::All)), Err),
            Gather::ExistsOne => Ok(Value::Bool(gathered.count == 1)),
            Gather::Filter | Gather::List => Ok(Value::list(gathered.items)),
            Gather::Map | Gather::Entries => Ok(Value::Map(Map::Built(Arc::new(gathered.entries)))),
            Gather::Sorted => sort(self.budget, gathered.sorted),
        }
    }
}

/// The one or two variables of a macro in a round.
fn round<'a>(over: &Value<'a>, keys: &[Key<'a>], at: usize, pairs: bool) -> Option<(Value<'a>, Option<Value<'a>>)> {
    match over {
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

/// What the rounds of a macro have come to.
#[derive(Default)]
struct Gathered<'a> {
    count: usize,
    wrong: Option<Fault>,
    items: Vec<Value<'a>>,
    /// With what they are sorted by.
    sorted: Vec<(Value<'a>, Value<'a>)>,
    entries: BTreeMap<Key<'a>, Value<'a>>,
}

/// Sorts the second values by the first, which are of one type.
pub(super) fn sort<'a>(budget: &mut Budget, mut pairs: Vec<(Value<'a>, Value<'a>)>) -> Outcome<'a> {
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
    // Paid before it begins: a sort that ends half way would see values without order.
    let rounds = pairs.len().checked_ilog2().unwrap_or(0) as usize + 1;
    budget.spend((pairs.len() * rounds) as u64)?;
    budget.traverse(bytes * rounds)?;
    pairs.sort_by(|(left, _), (right, _)| order(left, right).unwrap_or(Ordering::Equal));
    Ok(Value::list(pairs.into_iter().map(|(_, item)| item).collect()))
}

/// A field, by the name that stands in the expression.
fn field<'a>(value: &Value<'a>, name: &Text<'static>) -> Result<Option<Value<'a>>, Fault> {
    match value {
        Value::Map(map) => Ok(map.field(name)),
        Value::Constructed(made) => Ok(made.fields.get(&**name).cloned()),
        Value::List(_) => Err(no_index(&Value::Text(name.clone()))),
        _ => Ok(None),
    }
}

fn optional_field<'a>(value: Option<&Value<'a>>, name: &Text<'static>) -> Outcome<'a> {
    let found = value.map_or(Ok(None), |value| field(value, name))?;
    Ok(Value::Optional(found.map(Arc::new)))
}
