//! Variable bindings for the evaluations of one request (CEL's "activation").

use super::authorizer::{Authorizer, Check, CheckBuilder, Stage};
use super::budget::EvalError;
use super::library::Opaque;
use super::node::CompositeVariable;
use super::schema::{OptionalSchema, Schema};
use super::value::Value;
use k8s_openapi::api::resource::v1::Device;
use serde_json::Value as Json;
use std::cell::RefCell;
use std::collections::HashMap;
use std::sync::Arc;

/// The variables of an evaluation. Values are borrowed and converted lazily.
///
/// Also caches the results of a policy's composite variables (`variables.x`), so that each is evaluated once per
/// request.
#[derive(Default)]
pub struct Inputs<'a> {
    bindings: Vec<(&'a str, Value<'a>)>,
    composite_cache: RefCell<HashMap<usize, CachedResult<'a>>>,
}

/// Keeps the definition alive, because its address is the cache key.
type CachedResult<'a> = (Arc<CompositeVariable>, Result<Value<'a>, EvalError>);

impl<'a> Inputs<'a> {
    pub fn new() -> Self {
        Self::default()
    }

    fn bind(mut self, name: &'a str, value: Value<'a>) -> Self {
        self.bindings.push((name, value));
        self
    }

    /// Binds a variable whose types are inferred from its JSON: `object`, `params`.
    #[must_use]
    pub fn with(self, name: &'a str, value: &'a Json) -> Self {
        self.bind(name, Value::from_json(value, None))
    }

    /// Binds a variable with a schema: `self`, `oldSelf`.
    #[must_use]
    pub fn with_schema(self, name: &'a str, value: &'a Json, schema: &'a dyn Schema) -> Self {
        self.bind(name, Value::from_json(value, Some(schema)))
    }

    /// Binds an optional variable: `oldSelf` in a rule with `optionalOldSelf`.
    #[must_use]
    pub fn with_optional(self, name: &'a str, value: Option<&'a Json>, schema: Option<&'a dyn Schema>) -> Self {
        let schema: OptionalSchema<'a> = schema;
        self.bind(name, Value::Optional(value.map(|value| Arc::new(Value::from_json(value, schema)))))
    }

    /// Binds `device` to one of a driver's devices.
    #[must_use]
    pub fn with_device(self, driver: &'a str, device: &'a Device) -> Self {
        self.bind("device", super::device::to_value(driver, device))
    }

    /// Binds `authorizer`, and `authorizer.requestResource` for checks on the request's own resource.
    #[must_use]
    pub fn with_authorizer(self, authorizer: &'a dyn Authorizer, request: Check) -> Self {
        let builder =
            |stage, check| Value::Opaque(Opaque::Check(CheckBuilder { authorizer, check: Arc::new(check), stage }));
        self.bind("authorizer", builder(Stage::Authorizer, Check::default()))
            .bind("authorizer.requestResource", builder(Stage::Resource, request))
    }

    pub(super) fn get(&self, name: &str) -> Option<Value<'a>> {
        self.bindings.iter().find(|(bound, _)| *bound == name).map(|(_, value)| value.clone())
    }

    pub(super) fn cached(&self, defined: &Arc<CompositeVariable>) -> Option<Result<Value<'a>, EvalError>> {
        self.composite_cache.borrow().get(&Self::address(defined)).map(|(_, outcome)| outcome.clone())
    }

    pub(super) fn cache(&self, defined: &Arc<CompositeVariable>, outcome: Result<Value<'a>, EvalError>) {
        self.composite_cache.borrow_mut().insert(Self::address(defined), (Arc::clone(defined), outcome));
    }

    fn address(defined: &Arc<CompositeVariable>) -> usize {
        Arc::as_ptr(defined).addr()
    }
}
