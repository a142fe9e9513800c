//! Validation of CEL expressions in objects: they must compile and have the expected result type.

use raftsman_apimachinery::status::Cause;
use raftsman_cel::Environment;

/// Validates that an expression compiles and evaluates to one of `result_types`.
pub fn check(environment: &Environment<'_>, text: &str, result_types: &[&str], path: &str) -> Option<Cause> {
    let checked = environment.compile(text).and_then(|expression| expression.check_result_type(result_types));
    checked.err().map(|error| Cause::invalid(path, text, error))
}
