//! Gives each CRD the names that no other resource of its group uses.
//!
//! Plans of different keys are written concurrently, so two of them could give away one name. Only the plan of a
//! group's key therefore gives names, and the next one starts after its writes are visible. Upstream has one worker and
//! a mutation cache instead.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apiextensions-apiserver/pkg/controller/status/naming_controller.go` and
//! `staging/src/k8s.io/apiextensions-apiserver/pkg/controller/establish/establishing_controller.go`.

use super::{RESOURCE, condition, outline, status_patch};
use jiff::Timestamp;
use raftsman_apimachinery::meta;
use raftsman_apimachinery::value::{At, set};
use raftsman_reconciler::index::TermIndex;
use raftsman_reconciler::objects::hash;
use raftsman_reconciler::{Action, ConditionStatus, Now, Plan};
use raftsman_resources::crd::is_reserved;
use raftsman_resources::registry;
use raftsman_state::{Object, View};
use serde_json::{Value, json};
use std::collections::HashSet;

/// CRDs by [`Term`].
pub(super) struct Names(TermIndex);

impl Default for Names {
    fn default() -> Self {
        Self(TermIndex::new(&RESOURCE, terms))
    }
}

impl Names {
    /// Plans the pending CRDs of a group.
    pub fn plan_group(&self, view: &View, group: &str, now: &Now) -> Plan {
        let mut pending = self.0.find(view, &Term::Pending.in_group(group));
        // Oldest first, so that a CRD whose write timed out, and may still be applied, loses no name to a newer one.
        pending.sort_by_key(|object| object.revision);

        // The oldest may be one whose status the API always rejects, and it must not hold names that it never gets. The
        // failure does not say which CRD it concerns, so the retries vary the order. A write that is applied late can
        // then duplicate a name, as it always can upstream, and `plan_settled` reports that.
        if now.failure.is_some() {
            let seed = now.seed.to_string();
            pending.sort_by_cached_key(|object| hash(&[seed.as_str(), object.key.name()]));
        }

        let mut plan = Plan::none();
        let mut assigned = HashSet::new();
        for object in pending {
            let decision = self.decide(view, object);
            let Some(patch) = decision.patch(object, now.time) else { continue };

            // A CRD that competes with an earlier one waits for the outcome of that write, which queues the group again.
            let names: Vec<String> = name_terms(&decision.accepted).map(|term| term.in_group(group)).collect();
            if !names.iter().any(|name| assigned.contains(name)) {
                plan.push(patch);
            }
            assigned.extend(names);
        }

        plan.limit_burst()
    }

    /// Reports it if another CRD has one of the names that this one already has, as earlier releases allowed.
    pub fn plan_settled(&self, view: &View, object: &Object, now: &Now) -> Plan {
        let mut plan = Plan::none();
        if !is_pending(object) {
            plan.chain(self.decide(view, object).patch(object, now.time).into_iter().collect());
        }

        plan
    }

    fn decide(&self, view: &View, object: &Object) -> Decision {
        let crd = outline(object);
        let holders = |term: Term<'_>| self.0.find(view, &term.in_group(crd.text("spec.group")));

        Decision::new(crd, |term| holders(term).iter().any(|other| other.key != object.key))
    }
}

/// What a CRD is looked up by within its group.
enum Term<'a> {
    /// An accepted plural, singular or short name.
    Resource(&'a str),
    /// An accepted kind or list kind.
    Kind(&'a str),
    /// See [`is_pending`].
    Pending,
}

impl Term<'_> {
    fn in_group(&self, group: &str) -> String {
        match self {
            Self::Resource(name) => format!("{group}/resource/{name}"),
            Self::Kind(name) => format!("{group}/kind/{name}"),
            Self::Pending => format!("{group}/pending"),
        }
    }
}

fn terms(object: &Object) -> Vec<String> {
    let crd = outline(object);
    let terms = name_terms(crd.at("status.acceptedNames")).chain(is_pending(object).then_some(Term::Pending));

    terms.map(|term| term.in_group(crd.text("spec.group"))).collect()
}

fn name_terms(names: &Value) -> impl Iterator<Item = Term<'_>> {
    let short = names.list("shortNames").iter().filter_map(Value::as_str);
    let resources = [names.text("plural"), names.text("singular")].into_iter().chain(short);
    let resources = resources.filter(|name| !name.is_empty()).map(Term::Resource);
    let kinds = [names.text("kind"), names.text("listKind")].into_iter().filter(|name| !name.is_empty());

    resources.chain(kinds.map(Term::Kind))
}

/// Whether the CRD's status would change if it were alone in its group: it is new, was edited, or waits for a name.
fn is_pending(object: &Object) -> bool {
    !object.meta.deleting && Decision::new(outline(object), |_| false).patch(object, Timestamp::UNIX_EPOCH).is_some()
}

/// The names that a CRD can have.
struct Decision {
    /// The new `status.acceptedNames`.
    accepted: Value,
    /// The reason and the message of the first conflict.
    conflict: Option<(&'static str, String)>,
}

impl Decision {
    /// `is_claimed` says whether another CRD has a name.
    fn new(crd: &Value, is_claimed: impl Fn(Term<'_>) -> bool) -> Self {
        let group = crd.text("spec.group");
        let built_in = registry::all().iter().map(|kind| kind.info()).filter(|info| info.group == group);
        let built_in: Vec<(&str, &str)> = built_in.map(|info| (info.plural, info.kind)).collect();

        let is_resource = |name: &str| {
            is_claimed(Term::Resource(name))
                || built_in.iter().any(|(plural, _)| *plural == name)
                || is_reserved(group, name)
        };
        let is_kind = |name: &str| is_claimed(Term::Kind(name)) || built_in.iter().any(|(_, kind)| *kind == name);

        let wanted = crd.at("spec.names");
        let mut accepted = Value::Object(crd.map("status.acceptedNames").cloned().unwrap_or_default());
        let mut conflict = None;
        for (field, is_taken, reason) in [
            ("plural", &is_resource as &dyn Fn(&str) -> bool, "PluralConflict"),
            ("singular", &is_resource, "SingularConflict"),
            ("kind", &is_kind, "KindConflict"),
            ("listKind", &is_kind, "ListKindConflict"),
        ] {
            let name = wanted.text(field);
            if is_taken(name) {
                conflict.get_or_insert((reason, format!("{name:?} is already in use")));
            } else {
                set(&mut accepted, field, name);
            }
        }

        let short: Vec<&str> = wanted.list("shortNames").iter().filter_map(Value::as_str).collect();
        match short.iter().find(|name| is_resource(name)) {
            Some(name) => {
                conflict.get_or_insert(("ShortNamesConflict", format!("{name:?} is already in use")));
            }
            None => set(&mut accepted, "shortNames", if short.is_empty() { Value::Null } else { short.into() }),
        }
        set(&mut accepted, "categories", wanted.at("categories").clone());

        Self { accepted, conflict }
    }

    /// `None` if the status says this already.
    fn patch(&self, object: &Object, time: Timestamp) -> Option<Action> {
        let mut conditions = vec![match &self.conflict {
            None => condition("NamesAccepted", ConditionStatus::True, "NoConflicts", "no conflicts found"),
            Some((reason, message)) => condition("NamesAccepted", ConditionStatus::False, reason, message),
        }];

        // An established CRD stays established under its accepted names.
        if !meta::condition_is_true(outline(object), "Established") {
            conditions.push(match &self.conflict {
                None => condition(
                    "Established",
                    ConditionStatus::True,
                    "InitialNamesAccepted",
                    "the initial names have been accepted",
                ),
                Some(_) => {
                    condition("Established", ConditionStatus::False, "NotAccepted", "not all names are accepted")
                }
            });
        }

        status_patch(object, json!({ "acceptedNames": self.accepted }), &conditions, time)
    }
}
