//! Label selector matching on extracted labels, without decoding objects.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use raftsman_apimachinery::selector::Selector;
use raftsman_state::Object;

/// A workload's selector; `None` if it is invalid, or empty and so would match everything.
pub fn for_workload(selector: &LabelSelector) -> Option<Selector> {
    Selector::from_label_selector(selector).ok().filter(|selector| !selector.is_everything())
}

pub fn matches(selector: &Selector, object: &Object) -> bool {
    selector.matches(|key| object.meta.label(key))
}
