//! Resolves which plugins a profile enables at each extension point, starting from upstream's default set.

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

/// Whether a set enables a plugin, and its weight; `None` if the set does not mention it.
fn lookup(set: &PluginSet, name: &str) -> Option<(bool, Option<i64>)> {
    if let Some(plugin) = set.enabled.iter().find(|plugin| plugin.name == name) {
        return Some((true, plugin.weight));
    }
    set.disabled.iter().any(|plugin| plugin.name == name || plugin.name == "*").then_some((false, None))
}

/// Whether a default plugin is enabled at an extension point, and its weight there.
fn resolve(plugins: &Plugins, point: &PluginSet, name: &str) -> (bool, Option<i64>) {
    let multi_point = lookup(&plugins.multi_point, name).unwrap_or((true, None));
    let (enabled, weight) = lookup(point, name).unwrap_or(multi_point);
    (enabled, weight.or(multi_point.1))
}

pub fn settings(plugins: &Plugins, name: &str, default_weight: i64) -> PluginSettings {
    let (filters, _) = resolve(plugins, &plugins.filter, name);
    let (scores, weight) = resolve(plugins, &plugins.score, name);
    // As upstream, a weight of 0 does not disable a plugin.
    let weight = weight.map_or(default_weight, |weight| weight.max(1));
    PluginSettings { filters, weight: if scores { weight } else { 0 } }
}

/// Whether preemption is enabled.
pub fn preempts(plugins: &Plugins) -> bool {
    resolve(plugins, &plugins.post_filter, PREEMPTION).0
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
            if BUILT_IN.contains(&name) && lookup(set, name).is_some_and(|(enabled, _)| !enabled) {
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
