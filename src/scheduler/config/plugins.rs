//! Which plugins take part in a profile: upstream's default set, and what the profile changes of it.

use super::file::{PluginSet, Plugins};

/// How a rule takes part.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Part {
    /// It refuses nodes.
    pub filters: bool,
    /// How much its points count; 0: it gives none.
    pub weight: i64,
}

/// Plugins of upstream's default set that are no rules here, but parts of the scheduler that are always there.
const ALWAYS: [&str; 4] = ["SchedulingGates", "PrioritySort", "NodeName", "DefaultBinder"];
/// The one that makes room for more important pods.
pub const PREEMPTION: &str = "DefaultPreemption";
/// Plugins of upstream that this scheduler does not have: to leave them out changes nothing.
const ABSENT: [&str; 4] = ["NodeDeclaredFeatures", "GangScheduling", "TopologyPlacementGenerator", "PodGroupPodsCount"];

/// What a set says of a plugin: `None` leaves it to others.
fn says(set: &PluginSet, name: &str) -> Option<(bool, Option<i64>)> {
    if let Some(plugin) = set.enabled.iter().find(|plugin| plugin.name == name) {
        return Some((true, plugin.weight));
    }
    set.disabled.iter().any(|plugin| plugin.name == name || plugin.name == "*").then_some((false, None))
}

/// Whether a plugin of the default set takes part at a point, and the weight that it is given there.
fn at(plugins: &Plugins, point: &PluginSet, name: &str) -> (bool, Option<i64>) {
    let everywhere = says(&plugins.multi_point, name).unwrap_or((true, None));
    let (enabled, weight) = says(point, name).unwrap_or(everywhere);
    (enabled, weight.or(everywhere.1))
}

/// How a rule takes part in a profile.
pub fn part(plugins: &Plugins, name: &str, usual: i64) -> Part {
    let (filters, _) = at(plugins, &plugins.filter, name);
    let (scores, weight) = at(plugins, &plugins.score, name);
    // As upstream has it, no weight is no way to leave a plugin out.
    let weight = weight.map_or(usual, |weight| weight.max(1));
    Part { filters, weight: if scores { weight } else { 0 } }
}

/// Whether pods drive others away in a profile.
pub fn preempts(plugins: &Plugins) -> bool {
    at(plugins, &plugins.post_filter, PREEMPTION).0
}

/// What cannot be done as it is asked, each with the field that it is about.
pub fn problems(plugins: &Plugins, rules: &[&str]) -> Vec<String> {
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
    let mut problems = Vec::new();
    for (point, set) in sets {
        for plugin in &set.enabled {
            let name = plugin.name.as_str();
            if !(rules.contains(&name) || ALWAYS.contains(&name) || name == PREEMPTION) {
                let known = rules.join(", ");
                problems.push(format!("plugins.{point}.enabled: there is no plugin {name:?} here; there are {known}"));
            }
            if plugin.weight.is_some_and(|weight| !(0..=1_000_000).contains(&weight)) {
                problems.push(format!("plugins.{point}.enabled: the weight of {name} lies outside of 0 to 1000000"));
            }
        }
        for plugin in &set.disabled {
            let name = plugin.name.as_str();
            if ALWAYS.contains(&name) && says(set, name).is_some_and(|(enabled, _)| !enabled) {
                problems.push(format!("plugins.{point}.disabled: {name} cannot be left out"));
            } else if !(rules.contains(&name)
                || ALWAYS.contains(&name)
                || ABSENT.contains(&name)
                || matches!(name, "*" | PREEMPTION))
            {
                problems.push(format!("plugins.{point}.disabled: there is no plugin {name:?}"));
            }
        }
    }
    problems
}
