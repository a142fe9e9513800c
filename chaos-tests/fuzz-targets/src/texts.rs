//! The small languages. Each target says whether its input was understood.

use crate::limits::{CEL_COMPILE, CEL_EVALUATE, Limit, PARSE};
use raftsman_api::cel::{Budget, Environment, Inputs, Type};
use raftsman_api::quantity::Quantity;
use raftsman_api::selector::{FieldSelector, Selector, selected_name};
use serde_json::json;

/// A selector of labels or of fields: as it is shown, it selects the same.
pub fn selector(data: &[u8]) -> bool {
    let Ok(text) = str::from_utf8(data) else { return false };
    let limit = Limit::of(PARSE, text.len());
    let labels = limit.check("parsing labels", || Selector::parse(text));
    if let Ok(selector) = &labels {
        assert_eq!(Selector::parse(&selector.to_string()).unwrap(), *selector);
        selector.matches(|_| Some("7"));
    }
    let fields = limit.check("parsing fields", || FieldSelector::parse(text, &["spec.nodeName"]));
    // Permission is asked for this name alone.
    if let (Ok(fields), Some(name)) = (&fields, selected_name(text)) {
        let other = format!("{name}-other");
        assert!(!fields.matches(|field| if field == "metadata.name" { Some(&other) } else { fields.exact(field) }));
    }
    labels.is_ok() || fields.is_ok()
}

/// A quantity: its canonical form stays as it is, and it can be reckoned with.
pub fn quantity(data: &[u8]) -> bool {
    let Some(quantity) = str::from_utf8(data).ok().and_then(|text| text.parse::<Quantity>().ok()) else { return false };
    let shown = quantity.to_string();
    assert!(shown.parse::<Quantity>().is_ok_and(|again| again == quantity), "{shown}");
    let _ =
        (quantity.value(), quantity.milli_value(), (quantity + quantity).to_string(), (-quantity - quantity).value());
    true
}

/// An expression of CEL over an object.
pub fn cel(data: &[u8]) -> bool {
    let environment = Environment::new().with("self", Type::Dyn).with_mutations();
    let Ok(text) = str::from_utf8(data) else { return false };
    let limit = Limit::of(CEL_COMPILE, text.len()).with_regexes_of(text);
    let Ok(expression) = limit.check("compiling", || environment.compile(text)) else { return false };
    let object = json!({ "n": 3, "f": 0.5, "s": "a-b", "l": [1, 2, 3], "m": { "k": "v" }, "none": null });
    // A tenth of what one expression may cost: loops end sooner, and the fuzzer tries more of them.
    const COST: u64 = 100_000;
    let evaluate = || expression.evaluate(&Inputs::new().with("self", &object), &mut Budget::new(COST)).is_ok();
    Limit::of(CEL_EVALUATE, COST as usize).with_regexes_of(text).check("evaluating", evaluate)
}
