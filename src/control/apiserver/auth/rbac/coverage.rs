//! The escalation check: which of the permissions that some rules grant are not granted by others.
//!
//! A rule stands for the product of its lists, so a few hundred bytes can mean millions of permissions. The product is never built:
//! the check stops at the first missing permissions, and fails closed when its work limit is reached.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/component-helpers/auth/rbac/validation/policy_comparator.go`.

use super::rule::{Rule, has, has_resource, has_url};
use raftsman_apimachinery::bounds::truncated;

/// Limit on the missing permissions that are reported.
const MAX_MISSING: usize = 200;
/// Limit on the string comparisons of one check.
const MAX_COMPARISONS: usize = 20_000_000;

/// The check reached its work limit.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the rules combine too many verbs, resources and names to be checked: split them over several roles, or ask for the \"escalate\" or \"bind\" verb"
)]
pub(crate) struct TooComplex;

/// One list of a rule.
#[derive(Clone, Copy)]
enum Dimension {
    Verb,
    Group,
    Resource,
    Name,
    Url,
}

impl Dimension {
    fn values(self, rule: &Rule) -> &[String] {
        match self {
            Self::Verb => &rule.verbs,
            Self::Group => &rule.api_groups,
            Self::Resource => &rule.resources,
            Self::Name => &rule.resource_names,
            Self::Url => &rule.urls,
        }
    }

    fn matches(self, rule: &Rule, value: &str) -> bool {
        let list = self.values(rule);
        match self {
            Self::Verb | Self::Group => has(list, value),
            Self::Resource => has_resource(list, value),
            Self::Name => list.is_empty() || list.iter().any(|name| name == value),
            Self::Url => has_url(list, value) && rule.resource_names.is_empty(),
        }
    }
}

/// Why a check ends early.
enum Stop {
    EnoughMissing,
    TooComplex,
}

#[derive(Default)]
struct Check {
    comparisons: usize,
    missing: Vec<Rule>,
    missing_count: usize,
}

/// The permissions of `wanted` that no rule of `held` grants, grouped by what they are about; only the first [`MAX_MISSING`].
///
/// # Errors
/// [`TooComplex`], if nothing was found missing until then.
pub(crate) fn uncovered(wanted: &[Rule], held: &[Rule]) -> Result<Vec<Rule>, TooComplex> {
    let held: Vec<&Rule> = held.iter().collect();
    let mut check = Check::default();
    match wanted.iter().try_for_each(|rule| check.rule(rule, &held)) {
        Err(Stop::TooComplex) if check.missing.is_empty() => Err(TooComplex),
        _ => Ok(check.missing),
    }
}

impl Check {
    fn charge(&mut self, comparisons: usize) -> Result<(), Stop> {
        self.comparisons = self.comparisons.saturating_add(comparisons);
        if self.comparisons > MAX_COMPARISONS { Err(Stop::TooComplex) } else { Ok(()) }
    }

    fn matches(&mut self, dimension: Dimension, held: &Rule, value: &str) -> Result<bool, Stop> {
        self.charge((dimension.values(held).len() + 1).saturating_mul(value.len() / 64 + 1))?;
        Ok(dimension.matches(held, value))
    }

    /// Fills `matching` with the candidates that match `value`.
    fn narrow<'r>(
        &mut self,
        dimension: Dimension,
        value: &str,
        candidates: &[&'r Rule],
        matching: &mut Vec<&'r Rule>,
    ) -> Result<(), Stop> {
        self.charge(1)?;

        matching.clear();
        for held in candidates {
            if self.matches(dimension, held, value)? {
                matching.push(held);
            }
        }

        Ok(())
    }

    /// One held rule grants all of `wanted`, as a wildcard does: the size of the product does not matter then.
    fn covers_whole(&mut self, held: &Rule, wanted: &Rule) -> Result<bool, Stop> {
        self.charge(1)?;
        for dimension in [Dimension::Verb, Dimension::Group, Dimension::Resource, Dimension::Name, Dimension::Url] {
            for value in dimension.values(wanted) {
                if !self.matches(dimension, held, value)? {
                    return Ok(false);
                }
            }
        }
        Ok(held.resource_names.is_empty() || !wanted.resource_names.is_empty())
    }

    fn rule(&mut self, wanted: &Rule, held: &[&Rule]) -> Result<(), Stop> {
        for held in held {
            if self.covers_whole(held, wanted)? {
                return Ok(());
            }
        }

        let mut by_verb = Vec::new();
        let mut by_group = Vec::new();
        let mut by_resource = Vec::new();
        let mut by_all = Vec::new();

        for verb in &wanted.verbs {
            self.narrow(Dimension::Verb, verb, held, &mut by_verb)?;

            for url in &wanted.urls {
                self.narrow(Dimension::Url, url, &by_verb, &mut by_all)?;
                if by_all.is_empty() {
                    self.report(verb, Rule { urls: quoted(url), ..Rule::default() })?;
                }
            }

            for group in &wanted.api_groups {
                self.narrow(Dimension::Group, group, &by_verb, &mut by_group)?;
                for resource in &wanted.resources {
                    self.narrow(Dimension::Resource, resource, &by_group, &mut by_resource)?;
                    if by_resource.iter().any(|held| held.resource_names.is_empty()) {
                        continue;
                    }

                    let target = || Rule { api_groups: quoted(group), resources: quoted(resource), ..Rule::default() };
                    if wanted.resource_names.is_empty() {
                        self.report(verb, target())?;
                    }
                    for name in &wanted.resource_names {
                        self.narrow(Dimension::Name, name, &by_resource, &mut by_all)?;
                        if by_all.is_empty() {
                            self.report(verb, Rule { resource_names: quoted(name), ..target() })?;
                        }
                    }
                }
            }
        }

        Ok(())
    }

    /// Records that `verb` is not held for `target`, a rule without verbs.
    fn report(&mut self, verb: &str, target: Rule) -> Result<(), Stop> {
        let verb = truncated(verb).to_owned();
        let same = |rule: &&mut Rule| {
            (&rule.api_groups, &rule.resources, &rule.resource_names, &rule.urls)
                == (&target.api_groups, &target.resources, &target.resource_names, &target.urls)
        };
        match self.missing.iter_mut().find(same) {
            Some(rule) if rule.verbs.contains(&verb) => {}
            Some(rule) => rule.verbs.push(verb),
            None => self.missing.push(Rule { verbs: vec![verb], ..target }),
        }

        self.missing_count += 1;
        if self.missing_count < MAX_MISSING { Ok(()) } else { Err(Stop::EnoughMissing) }
    }
}

fn quoted(value: &str) -> Vec<String> {
    vec![truncated(value).to_owned()]
}
