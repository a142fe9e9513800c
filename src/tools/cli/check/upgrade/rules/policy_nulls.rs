//! A null in a MutatingAdmissionPolicy's `applyConfiguration` fails the mutation. It used to clear the field.

use super::Rule;
use crate::check::upgrade::report::{Entry, Problem};
use crate::check::upgrade::snapshot::{Snapshot, Source};
use raftsman_apimachinery::value::At;
use serde_json::Value;

pub(super) const RULE: Rule = Rule { reads: &[&[POLICIES]], judge };

const POLICIES: Source =
    Source::new("admissionregistration.k8s.io/v1", "MutatingAdmissionPolicy", "mutatingadmissionpolicies");

const TEXT: &str =
    "an applyConfiguration sets a field to null, so the request is denied, or with failurePolicy Ignore not mutated";
const REMEDY: &str = "Clear the field with a `jsonPatch` mutation that has `op: \"remove\"`.";

fn judge(snapshot: &Snapshot) -> Vec<Entry> {
    let sets_null = |mutation: &Value| has_null_value(mutation.text("applyConfiguration.expression"));
    let policies = snapshot.list(POLICIES).iter().filter(|policy| policy.list("spec.mutations").iter().any(sets_null));

    policies.map(|policy| Problem::finding(TEXT, REMEDY).of(policy)).collect()
}

/// Whether `null` is the value of a field or a branch of a conditional, and not an operand of a comparison.
fn has_null_value(expression: &str) -> bool {
    let code = without_strings_and_spaces(expression);

    code.match_indices("null").any(|(start, word)| {
        let after = &code[start + word.len()..];

        code[..start].ends_with([':', '?']) && after.starts_with([',', '}', ':', ')'])
    })
}

fn without_strings_and_spaces(expression: &str) -> String {
    let mut code = String::new();
    let mut quote = None;
    let mut characters = expression.chars();

    while let Some(character) = characters.next() {
        match (quote, character) {
            (None, '"' | '\'') => quote = Some(character),
            (None, _) if !character.is_whitespace() => code.push(character),
            (Some(_), '\\') => {
                characters.next();
            }
            (Some(open), _) if character == open => quote = None,
            _ => {}
        }
    }

    code
}
