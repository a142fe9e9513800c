//! Expressions that choose devices, compiled once.

use super::pool::Offer;
use k8s_openapi::api::resource::v1::DeviceSelector;
use parking_lot::Mutex;
use raftsman_api::cel::{Budget, Environment, Expression, Inputs};
use serde_json::Value;
use std::collections::HashMap;

/// So many are kept.
const MOST: usize = 256;

/// Those that were needed of late, by their texts.
#[derive(Default)]
pub struct Selectors(Mutex<HashMap<String, Expression>>);

/// One of them, and how messages call it.
pub struct Selector {
    called: String,
    expression: Expression,
}

impl Selectors {
    /// The selectors of a class or a claim, which messages call `of`.
    pub fn compile(&self, of: &str, all: &Option<Vec<DeviceSelector>>) -> Result<Vec<Selector>, String> {
        let compile = |(at, selector): (usize, &DeviceSelector)| {
            let called = format!("{of}: selector #{at}");
            let text = selector.cel.as_ref().map_or("", |cel| &cel.expression);
            let expression = self.get(text).map_err(|wrong| format!("{called}: CEL compile error: {wrong}"))?;
            Ok(Selector { called, expression })
        };
        all.iter().flatten().enumerate().map(compile).collect()
    }

    fn get(&self, text: &str) -> Result<Expression, String> {
        let mut known = self.0.lock();
        if let Some(expression) = known.get(text) {
            return Ok(expression.clone());
        }
        let expression = Environment::for_devices().compile(text)?;
        if known.len() >= MOST {
            known.clear();
        }
        known.insert(text.to_owned(), expression.clone());
        Ok(expression)
    }
}

/// Whether all choose the device. Those after one that does not are not asked: a class shields a claim's from other drivers' devices.
pub fn choose(selectors: &[Selector], offer: &Offer, budget: &mut Budget) -> Result<bool, String> {
    if selectors.is_empty() {
        return Ok(true);
    }
    let inputs = Inputs::new().with_device(&offer.slice().driver, offer.device());
    for Selector { called, expression } in selectors {
        match expression.evaluate(&inputs, budget) {
            Ok(Value::Bool(true)) => {}
            Ok(Value::Bool(false)) => return Ok(false),
            Ok(_) => return Err(format!("{called}: CEL runtime error: CEL result could not be converted to bool")),
            Err(fault) => return Err(format!("{called}: CEL runtime error: {fault}")),
        }
    }
    Ok(true)
}
