//! Compiled inter-pod affinity terms (`v1 PodAffinityTerm`).

use crate::PodInfo;
use k8s_openapi::api::core::v1::{Affinity, PodAffinityTerm, WeightedPodAffinityTerm};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use raftsman_apimachinery::selector::{Operator, Requirement, Selector};
use raftsman_reconciler::objects;
use raftsman_state::Key;
use raftsman_state::{Meta, Object, View};

/// Selects pods by namespace and labels, and names the node label that defines their topology domain.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Term {
    pub namespaces: Vec<String>,
    /// Selects further namespaces by label.
    pub namespace_selector: Option<Selector>,
    /// `None` selects no pod.
    pub selector: Option<Selector>,
    /// `topologyKey`.
    pub topology_key: String,
}

/// All terms of one pod.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PodTerms {
    /// Required affinity.
    pub affinity: Vec<Term>,
    /// Required anti-affinity.
    pub anti_affinity: Vec<Term>,
    /// Preferred terms with their weights: positive for affinity, negative for anti-affinity.
    pub preferred: Vec<(i64, Term)>,
}

/// Compiles a label selector; `None` if it is absent or invalid, which selects nothing.
pub fn selector(typed: Option<&LabelSelector>) -> Option<Selector> {
    Selector::from_label_selector(typed?).ok()
}

/// Adds the pod's own values for `keys` to a selector (`matchLabelKeys`, `mismatchLabelKeys`).
pub fn with_own_labels(selector: Selector, keys: Option<&Vec<String>>, meta: &Meta, operator: Operator) -> Selector {
    let own = |key: &String| Some(Requirement::new(key.as_str(), operator, vec![meta.label(key)?.to_owned()]));
    let mut added: Vec<Requirement> = keys.into_iter().flatten().filter_map(own).collect();
    if added.is_empty() {
        return selector;
    }
    // The API server may have merged them already.
    added.retain(|requirement| !selector.requirements().contains(requirement));
    Selector::new(selector.requirements().iter().cloned().chain(added).collect())
}

impl Term {
    pub fn in_namespace(namespace: &str, selector: Option<Selector>, topology_key: &str) -> Self {
        let namespaces = vec![namespace.to_owned()];
        let topology_key = topology_key.to_owned();
        Self { namespaces, namespace_selector: None, selector, topology_key }
    }

    fn new(term: &PodAffinityTerm, object: &Object) -> Self {
        let mut namespaces = term.namespaces.clone().unwrap_or_default();
        if namespaces.is_empty() && term.namespace_selector.is_none() {
            namespaces.push(object.key.namespace().to_owned());
        }

        let own = |selector| with_own_labels(selector, term.match_label_keys.as_ref(), &object.meta, Operator::In);
        let others =
            |selector| with_own_labels(selector, term.mismatch_label_keys.as_ref(), &object.meta, Operator::NotIn);

        Self {
            namespaces,
            namespace_selector: selector(term.namespace_selector.as_ref()),
            selector: selector(term.label_selector.as_ref()).map(own).map(others),
            topology_key: term.topology_key.clone(),
        }
    }

    pub fn matches_namespace(&self, namespace: &str, view: &View) -> bool {
        if self.namespaces.iter().any(|named| named == namespace) {
            return true;
        }
        self.namespace_selector.as_ref().is_some_and(|selector| {
            let labels = || view.get(&Key::new(&objects::NAMESPACES, "", namespace));
            selector.is_everything() || labels().is_some_and(|object| selector.matches(|key| object.meta.label(key)))
        })
    }

    pub fn selects(&self, pod: &PodInfo, view: &View) -> bool {
        self.selector.as_ref().is_some_and(|selector| selector.matches(|key| pod.label(key)))
            && self.matches_namespace(pod.key.namespace(), view)
    }
}

impl PodTerms {
    pub fn new(object: &Object, affinity: Option<&Affinity>) -> Self {
        let required = |terms: Option<&Vec<PodAffinityTerm>>| -> Vec<Term> {
            terms.into_iter().flatten().map(|term| Term::new(term, object)).collect()
        };
        let weighted = |terms: Option<&Vec<WeightedPodAffinityTerm>>, sign: i64| -> Vec<(i64, Term)> {
            let terms = terms.into_iter().flatten();
            terms.map(|term| (sign * i64::from(term.weight), Term::new(&term.pod_affinity_term, object))).collect()
        };

        let pod_affinity = affinity.and_then(|affinity| affinity.pod_affinity.as_ref());
        let anti_affinity = affinity.and_then(|affinity| affinity.pod_anti_affinity.as_ref());
        let mut preferred = weighted(
            pod_affinity
                .and_then(|pod_affinity| pod_affinity.preferred_during_scheduling_ignored_during_execution.as_ref()),
            1,
        );
        preferred.extend(weighted(
            anti_affinity
                .and_then(|anti_affinity| anti_affinity.preferred_during_scheduling_ignored_during_execution.as_ref()),
            -1,
        ));

        Self {
            affinity: required(
                pod_affinity
                    .and_then(|pod_affinity| pod_affinity.required_during_scheduling_ignored_during_execution.as_ref()),
            ),
            anti_affinity: required(
                anti_affinity.and_then(|anti_affinity| {
                    anti_affinity.required_during_scheduling_ignored_during_execution.as_ref()
                }),
            ),
            preferred,
        }
    }

    pub fn is_empty(&self) -> bool {
        self.affinity.is_empty() && self.anti_affinity.is_empty() && self.preferred.is_empty()
    }
}
