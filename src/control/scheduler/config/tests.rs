use super::*;
use crate::extender::ExtenderInput;
use crate::plugins::{ShapePoint, Strategy};
use crate::testing::{cluster, index, merged, node, pod, pod_info};
use crate::{Decision, Scheduler};
use serde_json::json;

fn config(overrides: Value) -> Value {
    merged(json!({"apiVersion": "kubescheduler.config.k8s.io/v1", "kind": "KubeSchedulerConfiguration"}), &overrides)
}

fn read(overrides: Value) -> Configuration {
    Configuration::parse(&config(overrides)).unwrap()
}

#[test]
fn omitted_fields_use_defaults() {
    let parsed = read(json!({"leaderElection": {"leaderElect": true}, "parallelism": 16}));
    let weights: Vec<i64> = parsed.profiles[0].plugin_settings.iter().map(|settings| settings.weight).collect();
    let defaults: Vec<i64> = plugins::all(&PluginArgs::default()).iter().map(|plugin| plugin.weight()).collect();
    assert_eq!((weights, &*parsed.profiles[0].name), (defaults, "default-scheduler"));
    assert!(parsed.profiles[0].plugin_settings.iter().all(|settings| settings.filters));
    assert_eq!((parsed.initial_backoff, parsed.max_backoff), (Duration::from_millis(250), Duration::from_secs(10)));
}

#[test]
fn reports_all_errors_with_field_paths() {
    let errors = Configuration::parse(&config(json!({
        "percentageOfNodesToScore": 101,
        "podMaxBackoffSeconds": 0,
        "profiles": [
            {"plugins": {"score": {"enabled": [{"name": "Magic"}]}, "multiPoint": {"disabled": [{"name": "DefaultBinder"}]}}},
            {"schedulerName": "a", "pluginConfig": [
                {"name": "NodeResourcesFit", "args": {"scoringStrategy": {"type": "Best"}}},
                {"name": "PodTopologySpread", "args": {"defaultConstraints": [{"maxSkew": 1, "topologyKey": "k", "whenUnsatisfiable": "DoNotSchedule"}]}},
                {"name": "NodeAffinity", "args": {"added": {}}},
            ]},
            {"schedulerName": "b"},
            {"schedulerName": "b"},
        ],
        "extenders": [{"urlPrefix": "file:///", "prioritizeVerb": "p", "httpTimeout": "soon"}],
    })));
    let errors = errors.unwrap_err().join("\n");

    for expected in [
        "percentageOfNodesToScore: 101",
        "podMaxBackoffSeconds: must be greater than 0",
        "profiles[0].plugins.score.enabled: unknown plugin \"Magic\"",
        "profiles[0].plugins.multiPoint.disabled: DefaultBinder cannot be disabled",
        "profiles[0].schedulerName: required",
        "profiles[1].pluginConfig NodeResourcesFit: scoringStrategy.type: \"Best\" is not one of",
        "profiles[1].pluginConfig PodTopologySpread: defaultConstraints: requires defaultingType List",
        "profiles[1].pluginConfig NodeAffinity: unknown field `added`",
        "profiles[3].schedulerName: duplicate name \"b\"",
        "extenders[0].urlPrefix",
        "extenders[0].weight",
        "extenders[0].httpTimeout",
    ] {
        assert!(errors.contains(expected), "{expected} is not in:\n{errors}");
    }

    let other = Configuration::parse(&json!({"apiVersion": "v1", "kind": "Pod"})).unwrap_err();
    assert!(other[0].starts_with("found v1 Pod"), "{other:?}");
}

#[test]
fn profile_enables_plugins_per_extension_point() {
    let parsed = read(json!({"profiles": [{"plugins": {
        "multiPoint": {"disabled": [{"name": "*"}], "enabled": [{"name": "NodeResourcesFit", "weight": 7}, {"name": "TaintToleration"}]},
        "filter": {"disabled": [{"name": "TaintToleration"}]},
        "score": {"enabled": [{"name": "ImageLocality", "weight": 4}]},
    }}]}));
    let plugins = plugins::all(&PluginArgs::default());
    let settings = |name: &str| {
        parsed.profiles[0].plugin_settings[plugins.iter().position(|plugin| plugin.name() == name).unwrap()]
    };

    assert_eq!(settings("NodeResourcesFit"), PluginSettings { filters: true, weight: 7 });
    assert_eq!(settings("TaintToleration"), PluginSettings { filters: false, weight: 3 });
    assert_eq!(settings("ImageLocality"), PluginSettings { filters: false, weight: 4 });
    assert_eq!(settings("NodePorts"), PluginSettings { filters: false, weight: 0 });
    assert!(!parsed.profiles[0].preempts);
}

/// The node that a pod gets under a profile, or why it gets none.
fn outcome(profile: Value, objects: Vec<Value>, new: Value) -> String {
    let parsed = read(json!({"profiles": [profile]}));
    let mut cluster = cluster(objects);
    cluster.put(new);

    match Scheduler::from_profile(&parsed.profiles[0]).schedule(
        &index(&cluster),
        &pod_info(&cluster, "p"),
        ExtenderInput::default(),
    ) {
        Decision::Bind(node) => node.to_string(),
        Decision::Unschedulable { message, .. } => message,
        Decision::CallExtenders(ask) => panic!("{ask:?}"),
    }
}

#[test]
fn plugin_args_change_decisions() {
    let requests =
        |cpu: &str| json!({"spec": {"containers": [{"name": "c", "resources": {"requests": {"cpu": cpu}}}]}});
    let running = |on: &str, cpu: &str| merged(pod("held", requests(cpu)), &json!({"spec": {"nodeName": on}}));
    let two = || vec![node("a", json!({})), node("b", json!({})), running("a", "2")];
    let with_args = |plugin: &str, args: Value| json!({"pluginConfig": [{"name": plugin, "args": args}]});
    let strategy = |kind: &str| with_args("NodeResourcesFit", json!({"scoringStrategy": {"type": kind}}));
    assert_eq!(outcome(strategy("LeastAllocated"), two(), pod("p", requests("1"))), "b");
    assert_eq!(outcome(strategy("MostAllocated"), two(), pod("p", requests("1"))), "a");

    let b_only =
        json!({"nodeSelectorTerms": [{"matchFields": [{"key": "metadata.name", "operator": "In", "values": ["b"]}]}]});
    let added =
        with_args("NodeAffinity", json!({"addedAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": b_only}}));
    assert_eq!(outcome(added.clone(), two(), pod("p", requests("1"))), "b");
    let message = outcome(added, vec![node("a", json!({}))], pod("p", requests("1")));
    assert!(message.contains("1 node(s) didn't match scheduler-enforced node affinity"), "{message}");

    let gpu = json!({"spec": {"containers": [{"name": "c", "resources": {"requests": {"example.com/gpu": "1"}}}]}});
    assert!(outcome(json!({}), two(), pod("p", gpu.clone())).contains("Insufficient example.com/gpu"));
    let ignored = with_args("NodeResourcesFit", json!({"ignoredResourceGroups": ["example.com"]}));
    assert!(["a", "b"].contains(&outcome(ignored, two(), pod("p", gpu)).as_str()));

    let web = json!({"metadata": {"labels": {"app": "web"}}});
    let service = json!({
        "apiVersion": "v1", "kind": "Service", "metadata": {"name": "s", "namespace": "x"}, "spec": {"selector": {"app": "web"}},
    });
    let spread = with_args(
        "PodTopologySpread",
        json!({"defaultingType": "List", "defaultConstraints": [
            {"maxSkew": 1, "topologyKey": "kubernetes.io/hostname", "whenUnsatisfiable": "DoNotSchedule"},
        ]}),
    );
    let cordoned = node("b", json!({"spec": {"unschedulable": true}}));
    let objects = vec![node("a", json!({})), cordoned, service, merged(running("a", "1"), &web)];
    let message = outcome(spread, objects.clone(), pod("p", web.clone()));
    assert!(message.contains("1 node(s) didn't match pod topology spread constraints"), "{message}");
    assert_eq!(outcome(json!({}), objects, pod("p", web)), "a");
}

#[test]
fn parses_requested_to_capacity_ratio_shape() {
    let shape = json!({"shape": [{"utilization": 0, "score": 0}, {"utilization": 100, "score": 10}]});
    let args = json!({"scoringStrategy": {"type": "RequestedToCapacityRatio", "requestedToCapacityRatio": shape,
        "resources": [{"name": "example.com/gpu", "weight": 3}]}});
    let parsed = read(json!({"profiles": [{"pluginConfig": [{"name": "NodeResourcesFit", "args": args}]}]}));
    let scoring = &parsed.profiles[0].arguments.scoring;
    let shape = vec![ShapePoint { utilization: 0, score: 0 }, ShapePoint { utilization: 100, score: 100 }];
    assert_eq!(scoring.strategy, Strategy::RequestedToCapacityRatio(shape));
    assert_eq!(scoring.resources.len(), 1);
}
