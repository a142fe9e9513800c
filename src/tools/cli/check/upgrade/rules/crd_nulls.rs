//! A CRD's validation rule fails with `no such key` when it selects a field that is null.

use super::Rule;
use crate::check::upgrade::report::{Entry, Problem};
use crate::check::upgrade::snapshot::{Snapshot, Source};
use raftsman_apimachinery::value::At;
use serde_json::Value;
use std::collections::BTreeSet;

pub(super) const RULE: Rule = Rule { reads: &[&[CRDS]], judge };

const CRDS: Source = Source::new("apiextensions.k8s.io/v1", "CustomResourceDefinition", "customresourcedefinitions");
const REMEDY: &str =
    "Test the field with `has`: write `!has(self.FIELD) || ...` in place of `self.FIELD == null || ...`.";

fn judge(snapshot: &Snapshot) -> Vec<Entry> {
    let mut entries = Vec::new();

    for crd in snapshot.list(CRDS) {
        // Versions tend to repeat their rules.
        let mut problems = BTreeSet::new();
        for version in crd.list("spec.versions") {
            visit(version.at("schema.openAPIV3Schema"), &mut problems);
        }
        entries.extend(problems.iter().map(|problem| problem.clone().of(crd)));
    }

    entries
}

/// Judges the rules at and below `schema`, and returns the names of the nullable properties there.
fn visit<'a>(schema: &'a Value, problems: &mut BTreeSet<Problem>) -> BTreeSet<&'a str> {
    let mut nullable = BTreeSet::new();

    for (name, property) in schema.map("properties").into_iter().flatten() {
        nullable.extend(property.flag("nullable").then_some(name.as_str()));
        nullable.extend(visit(property, problems));
    }
    for child in [schema.at("items"), schema.at("additionalProperties")].into_iter().filter(|it| it.is_object()) {
        nullable.extend(visit(child, problems));
    }

    for validation in schema["x-kubernetes-validations"].as_array().into_iter().flatten() {
        let rule = validation.text("rule");
        problems.extend(nullable.iter().filter_map(|field| judge_rule(rule, field)));
    }

    nullable
}

/// Goes by the rule's text, so only a comparison with null is certain to have worked before and to fail now.
fn judge_rule(rule: &str, field: &str) -> Option<Problem> {
    let compact: String = rule.split_whitespace().collect();
    let selection = format!(".{field}");

    let mut is_selected = false;
    let mut is_compared = false;
    for (start, _) in compact.match_indices(&selection) {
        let after = &compact[start + selection.len()..];
        let before = compact[..start].trim_end_matches(|it: char| is_identifier(it) || it == '.');

        if after.starts_with(is_identifier) {
            continue;
        }
        if before.ends_with("has(") && after.starts_with(')') {
            return None;
        }
        is_selected = true;
        is_compared |= ["==null", "!=null"].iter().any(|test| after.starts_with(test));
        is_compared |= ["null==", "null!="].iter().any(|test| before.ends_with(test));
    }

    let problem = if is_compared { Problem::finding } else { Problem::unknown };
    let verb = if is_compared { "fails" } else { "may fail" };
    is_selected.then(|| problem(format!("the rule `{rule}` {verb} when {field} is null"), REMEDY))
}

fn is_identifier(character: char) -> bool {
    character.is_ascii_alphanumeric() || character == '_'
}
