//! The small languages. Each target says whether its input was understood.

use raftsman_api::cel::{Budget, Environment, Inputs, Type};
use raftsman_api::quantity::Quantity;
use raftsman_api::selector::{FieldSelector, Selector, selected_name};
use serde_json::json;

/// A selector of labels or of fields: as it is shown, it selects the same.
pub fn selector(data: &[u8]) -> bool {
    let Ok(text) = str::from_utf8(data) else { return false };
    let labels = Selector::parse(text);
    if let Ok(selector) = &labels {
        assert_eq!(Selector::parse(&selector.to_string()).unwrap(), *selector);
        selector.matches(|_| Some("7"));
    }
    let fields = FieldSelector::parse(text, &["spec.nodeName"]);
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
    let Some(expression) = str::from_utf8(data).ok().and_then(|text| environment.compile(text).ok()) else {
        return false;
    };
    let object = json!({ "n": 3, "f": 0.5, "s": "a-b", "l": [1, 2, 3], "m": { "k": "v" }, "none": null });
    expression.evaluate(&Inputs::new().with("self", &object), &mut Budget::for_request()).is_ok()
}
