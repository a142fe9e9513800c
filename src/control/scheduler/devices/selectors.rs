//! CEL device selectors and their compilation cache.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/dynamic-resource-allocation/cel/compile.go` and `cache.go`.

use super::error::{ClaimError, SelectorError};
use super::pool::PoolDevice;
use k8s_openapi::api::resource::v1::DeviceSelector;
use parking_lot::Mutex;
use raftsman_cel::{Budget, Environment, Expression, Inputs};
use serde_json::Value;
use std::collections::HashMap;

const CACHE_CAPACITY: usize = 256;

/// Recently compiled expressions, by source text.
#[derive(Default)]
pub struct SelectorCache(Mutex<HashMap<String, Expression>>);

/// A compiled selector and its label for error messages.
pub struct Selector {
    label: String,
    expression: Expression,
}

impl SelectorCache {
    /// Compiles the selectors of a class or claim; `owner` names it in error messages.
    pub fn compile(&self, owner: &str, all: &Option<Vec<DeviceSelector>>) -> Result<Vec<Selector>, ClaimError> {
        let compile = |(position, selector): (usize, &DeviceSelector)| {
            let label = format!("{owner}: selector #{position}");
            let text = selector.cel.as_ref().map_or("", |cel| &cel.expression);
            let expression = self.get_or_compile(&label, text)?;
            Ok(Selector { label, expression })
        };
        all.iter().flatten().enumerate().map(compile).collect()
    }

    fn get_or_compile(&self, label: &str, text: &str) -> Result<Expression, ClaimError> {
        let mut cache = self.0.lock();
        if let Some(expression) = cache.get(text) {
            return Ok(expression.clone());
        }

        let expression = Environment::for_devices()
            .compile(text)
            .map_err(|diagnostic| ClaimError::InvalidSelector { selector: label.to_owned(), diagnostic })?;

        if cache.len() >= CACHE_CAPACITY {
            cache.clear();
        }
        cache.insert(text.to_owned(), expression.clone());

        Ok(expression)
    }
}

/// Whether all selectors match. Stops at the first mismatch, so a class's selectors shield a claim's from other
/// drivers' devices.
pub fn matches_all(selectors: &[Selector], device: &PoolDevice, budget: &mut Budget) -> Result<bool, SelectorError> {
    if selectors.is_empty() {
        return Ok(true);
    }

    let inputs = Inputs::new().with_device(&device.slice().driver, device.device());
    for Selector { label, expression } in selectors {
        match expression.evaluate(&inputs, budget) {
            Ok(Value::Bool(true)) => {}
            Ok(Value::Bool(false)) => return Ok(false),
            Ok(_) => return Err(SelectorError::NotBool { selector: label.clone() }),
            Err(source) => return Err(SelectorError::Evaluation { selector: label.clone(), source }),
        }
    }

    Ok(true)
}
