//! The values of one request.

use super::authorizer::{Authorizer, Check, Question, Stage};
use super::budget::Fault;
use super::library::Foreign;
use super::node::Defined;
use super::schema::{Known, Schema};
use super::value::Value;
use k8s_openapi::api::resource::v1::Device;
use serde_json::Value as Json;
use std::cell::RefCell;
use std::collections::HashMap;
use std::sync::Arc;

/// The variables of an evaluation. They are borrowed, and read where an expression looks.
///
/// What a policy's own variables (`variables.x`) came to is kept here, so that each is evaluated once for a request.
#[derive(Default)]
pub struct Inputs<'a> {
    given: Vec<(&'a str, Value<'a>)>,
    defined: RefCell<HashMap<usize, Found<'a>>>,
}

/// The definition is kept as long as the result: its address tells it from others.
type Found<'a> = (Arc<Defined>, Result<Value<'a>, Fault>);

impl<'a> Inputs<'a> {
    /// None yet.
    pub fn new() -> Self {
        Self::default()
    }

    fn put(mut self, name: &'a str, value: Value<'a>) -> Self {
        self.given.push((name, value));
        self
    }

    /// A variable whose types show in its JSON: `object`, `params`.
    #[must_use]
    pub fn with(self, name: &'a str, value: &'a Json) -> Self {
        self.put(name, Value::read(value, None))
    }

    /// A variable with a schema: `self`, `oldSelf`.
    #[must_use]
    pub fn with_schema(self, name: &'a str, value: &'a Json, schema: &'a dyn Schema) -> Self {
        self.put(name, Value::read(value, Some(schema)))
    }

    /// A variable that may be without value, and that expressions take for an optional: `oldSelf` of a rule with
    /// `optionalOldSelf`.
    #[must_use]
    pub fn with_optional(self, name: &'a str, value: Option<&'a Json>, schema: Option<&'a dyn Schema>) -> Self {
        let schema: Known<'a> = schema;
        self.put(name, Value::Optional(value.map(|value| Arc::new(Value::read(value, schema)))))
    }

    /// The variable `device`: one that a driver offers.
    #[must_use]
    pub fn with_device(self, driver: &'a str, device: &'a Device) -> Self {
        self.put("device", super::device::read(driver, device))
    }

    /// The variables `authorizer`, and `authorizer.requestResource`, which asks about what the request is about.
    #[must_use]
    pub fn with_authorizer(self, authorizer: &'a dyn Authorizer, request: Check) -> Self {
        let question =
            |stage, check| Value::Foreign(Foreign::Question(Question { authorizer, check: Arc::new(check), stage }));
        self.put("authorizer", question(Stage::Authorizer, Check::default()))
            .put("authorizer.requestResource", question(Stage::Resource, request))
    }

    pub(super) fn get(&self, name: &str) -> Option<Value<'a>> {
        self.given.iter().find(|(given, _)| *given == name).map(|(_, value)| value.clone())
    }

    pub(super) fn found(&self, defined: &Arc<Defined>) -> Option<Result<Value<'a>, Fault>> {
        self.defined.borrow().get(&Self::address(defined)).map(|(_, found)| found.clone())
    }

    pub(super) fn keep(&self, defined: &Arc<Defined>, found: Result<Value<'a>, Fault>) {
        self.defined.borrow_mut().insert(Self::address(defined), (Arc::clone(defined), found));
    }

    fn address(defined: &Arc<Defined>) -> usize {
        Arc::as_ptr(defined).addr()
    }
}
