//! Resolves which plugins a profile enables at each extension point, starting from upstream's default set.
//!
//! Mirrors Kubernetes' `pkg/scheduler/apis/config/v1/default_plugins.go`.

use super::file::{PluginSet, Plugins};

/// A plugin's settings in one profile.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PluginSettings {
    /// Whether the filter is enabled.
    pub filters: bool,
    /// The score weight; 0 disables scoring.
    pub weight: i64,
}

/// Upstream default plugins whose behaviour is built in and cannot be disabled.
const BUILT_IN: [&str; 4] = ["SchedulingGates", "PrioritySort", "NodeName", "DefaultBinder"];
pub const PREEMPTION: &str = "DefaultPreemption";
/// Upstream plugins that are not implemented; disabling them has no effect.
const UNIMPLEMENTED: [&str; 4] =
    ["NodeDeclaredFeatures", "GangScheduling", "TopologyPlacementGenerator", "PodGroupPodsCount"];

/// What a profile says about a plugin at one extension point.
#[derive(Clone, Copy)]
struct Entry {
    is_enabled: bool,
    weight: Option<i64>,
}

/// `None` if the set does not mention the plugin.
fn lookup(set: &PluginSet, name: &str) -> Option<Entry> {
    if let Some(plugin) = set.enabled.iter().find(|plugin| plugin.name == name) {
        return Some(Entry { is_enabled: true, weight: plugin.weight });
    }

    let is_disabled = set.disabled.iter().any(|plugin| plugin.name == name || plugin.name == "*");
    is_disabled.then_some(Entry { is_enabled: false, weight: None })
}

/// A default plugin's entry at an extension point, which overrides its `multiPoint` entry.
fn resolve(plugins: &Plugins, point: &PluginSet, name: &str) -> Entry {
    let multi_point = lookup(&plugins.multi_point, name).unwrap_or(Entry { is_enabled: true, weight: None });
    let entry = lookup(point, name).unwrap_or(multi_point);

    Entry { weight: entry.weight.or(multi_point.weight), ..entry }
}

pub fn settings(plugins: &Plugins, name: &str, default_weight: i64) -> PluginSettings {
    let filter = resolve(plugins, &plugins.filter, name);
    let score = resolve(plugins, &plugins.score, name);

    // As upstream, a weight of 0 does not disable a plugin.
    let weight = score.weight.map_or(default_weight, |weight| weight.max(1));
    PluginSettings { filters: filter.is_enabled, weight: if score.is_enabled { weight } else { 0 } }
}

/// Whether preemption is enabled.
pub fn preempts(plugins: &Plugins) -> bool {
    resolve(plugins, &plugins.post_filter, PREEMPTION).is_enabled
}

/// Returns all validation errors, each with its field path.
pub fn validate(plugins: &Plugins, names: &[&str]) -> Vec<String> {
    let sets = [
        ("preEnqueue", &plugins.pre_enqueue),
        ("queueSort", &plugins.queue_sort),
        ("preFilter", &plugins.pre_filter),
        ("filter", &plugins.filter),
        ("postFilter", &plugins.post_filter),
        ("preScore", &plugins.pre_score),
        ("score", &plugins.score),
        ("reserve", &plugins.reserve),
        ("permit", &plugins.permit),
        ("preBind", &plugins.pre_bind),
        ("bind", &plugins.bind),
        ("postBind", &plugins.post_bind),
        ("multiPoint", &plugins.multi_point),
    ];

    let mut errors = Vec::new();
    for (point, set) in sets {
        for plugin in &set.enabled {
            let name = plugin.name.as_str();
            if !(names.contains(&name) || BUILT_IN.contains(&name) || name == PREEMPTION) {
                let known = names.join(", ");
                errors.push(format!("plugins.{point}.enabled: unknown plugin {name:?}; available plugins: {known}"));
            }
            if plugin.weight.is_some_and(|weight| !(0..=1_000_000).contains(&weight)) {
                errors.push(format!("plugins.{point}.enabled: the weight of {name} is not between 0 and 1000000"));
            }
        }

        for plugin in &set.disabled {
            let name = plugin.name.as_str();
            if BUILT_IN.contains(&name) && lookup(set, name).is_some_and(|entry| !entry.is_enabled) {
                errors.push(format!("plugins.{point}.disabled: {name} cannot be disabled"));
            } else if !(names.contains(&name)
                || BUILT_IN.contains(&name)
                || UNIMPLEMENTED.contains(&name)
                || matches!(name, "*" | PREEMPTION))
            {
                errors.push(format!("plugins.{point}.disabled: unknown plugin {name:?}"));
            }
        }
    }

    errors
}
