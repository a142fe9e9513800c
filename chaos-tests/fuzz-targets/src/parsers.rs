//! Fuzz targets for selectors, quantities and CEL. Each returns whether its input was accepted.

use crate::limits::{CEL_COMPILE, CEL_EVALUATE, Limit, PARSE};
use raftsman_apimachinery::quantity::Quantity;
use raftsman_apimachinery::selector::{FieldSelector, Selector, selected_name};
use raftsman_cel::{Budget, Environment, Inputs, Type};
use serde_json::json;

/// Fuzzes label and field selectors, and checks that a printed label selector parses to the same selector.
pub fn selector(data: &[u8]) -> bool {
    let Ok(text) = str::from_utf8(data) else { return false };
    let limit = Limit::new(PARSE, text.len());

    let labels = limit.check("parsing labels", || Selector::parse(text));
    if let Ok(selector) = &labels {
        assert_eq!(Selector::parse(&selector.to_string()).unwrap(), *selector);
        selector.matches(|_| Some("7"));
    }

    let fields = limit.check("parsing fields", || FieldSelector::parse(text, &["spec.nodeName"]));
    // The request is authorized for this name only, so the selector must match no other.
    if let (Ok(fields), Some(name)) = (&fields, selected_name(text)) {
        let other = format!("{name}-other");
        assert!(!fields.matches(|field| if field == "metadata.name" {
            Some(&other)
        } else {
            fields.exact_match(field)
        }));
    }

    labels.is_ok() || fields.is_ok()
}

/// Fuzzes quantities: the canonical form must round-trip, and arithmetic must not panic.
pub fn quantity(data: &[u8]) -> bool {
    let Some(quantity) = str::from_utf8(data).ok().and_then(|text| text.parse::<Quantity>().ok()) else { return false };
    let canonical = quantity.to_string();
    assert!(canonical.parse::<Quantity>().is_ok_and(|reparsed| reparsed == quantity), "{canonical}");
    let _ =
        (quantity.value(), quantity.milli_value(), (quantity + quantity).to_string(), (-quantity - quantity).value());
    true
}

/// Compiles a CEL expression and evaluates it against a fixed object.
pub fn cel(data: &[u8]) -> bool {
    let environment = Environment::new().with_variable("self", Type::Dyn).with_mutations();
    let Ok(text) = str::from_utf8(data) else { return false };
    let limit = Limit::new(CEL_COMPILE, text.len()).with_regexes_of(text);
    let Ok(expression) = limit.check("compiling", || environment.compile(text)) else { return false };
    let object = json!({ "n": 3, "f": 0.5, "s": "a-b", "l": [1, 2, 3], "m": { "k": "v" }, "none": null });
    // A tenth of the per-expression cost limit, so that loops end sooner and the fuzzer tries more inputs.
    const COST: u64 = 100_000;
    let evaluate = || expression.evaluate(&Inputs::new().with("self", &object), &mut Budget::new(COST)).is_ok();
    Limit::new(CEL_EVALUATE, COST as usize).with_regexes_of(text).check("evaluating", evaluate)
}
