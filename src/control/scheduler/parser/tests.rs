use super::*;
use crate::testing::{app, in_zone, merged, outcome, pod};
use proptest::prelude::*;
use raftsman_reconciler::objects;
use raftsman_reconciler::testing::Cluster;
use serde_json::{Value, json};

/// Changes to a pod. Together they set every field that scheduling reads.
fn variations() -> Vec<Value> {
    let spec = |spec: Value| json!({"spec": spec});
    let status = |status: Value| json!({"status": status});
    let cpu = |cpu: &str| json!({"requests": {"cpu": cpu}});
    let volume = |source: Value| spec(json!({"volumes": [merged(json!({"name": "v"}), &source)]}));

    let term = json!({"topologyKey": "zone", "labelSelector": {}, "matchLabelKeys": ["app"]});
    let required = json!({"requiredDuringSchedulingIgnoredDuringExecution": [term]});
    let spread = merged(term.clone(), &json!({"maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule"}));
    let node_term = json!({"matchExpressions": [{"key": "gpu", "operator": "Exists"}]});
    let node_affinity = json!({"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [node_term]}});
    let ports = json!([{"containerPort": 80}, {"containerPort": 81, "hostPort": 8081}]);
    let resized = |name: &str| json!([{"name": name, "resources": cpu("2"), "allocatedResources": {"memory": "1Gi"}}]);

    vec![
        json!({"metadata": {"namespace": "y"}}),
        json!({"metadata": {"labels": {"app": "a"}}}),
        json!({"metadata": {"labels": {"app": "b"}}}),
        spec(json!({"nodeName": "n1"})),
        spec(json!({"containers": [{"name": "c", "image": "web", "resources": cpu("3"), "ports": ports}]})),
        spec(
            json!({"initContainers": [{"name": "i", "image": "proxy", "restartPolicy": "Always", "resources": cpu("1")}]}),
        ),
        spec(json!({"hostNetwork": true, "priority": 7, "overhead": {"cpu": "50m"}})),
        spec(json!({"resources": cpu("5")})),
        spec(json!({"affinity": {"podAffinity": required}})),
        spec(json!({"affinity": {"podAntiAffinity": required}})),
        spec(json!({"affinity": {"nodeAffinity": node_affinity}})),
        spec(json!({"topologySpreadConstraints": [spread]})),
        spec(json!({"nodeSelector": {"disk": "ssd"}, "tolerations": [{"operator": "Exists"}]})),
        spec(json!({"schedulerName": "other", "preemptionPolicy": "Never"})),
        spec(json!({"resourceClaims": [{"name": "gpu", "resourceClaimTemplateName": "t"}]})),
        volume(json!({"emptyDir": {}})),
        volume(json!({"ephemeral": {}})),
        volume(json!({"persistentVolumeClaim": {"claimName": "data"}})),
        volume(json!({"image": {"reference": "model"}})),
        volume(json!({"awsElasticBlockStore": {"volumeID": "a"}})),
        volume(json!({"gcePersistentDisk": {"pdName": "g"}})),
        volume(json!({"iscsi": {"iqn": "i", "lun": 0, "targetPortal": "p"}})),
        volume(json!({"rbd": {"image": "r", "monitors": ["m"]}})),
        status(json!({"containerStatuses": resized("c"), "initContainerStatuses": resized("i")})),
        status(json!({"resources": cpu("4"), "allocatedResources": {"cpu": "6"}})),
        status(json!({"conditions": [{"type": "PodResizePending", "status": "True", "reason": "Infeasible"}]})),
        status(json!({"resourceClaimStatuses": [{"name": "gpu", "resourceClaimName": "generated"}]})),
    ]
}

fn parse(parser: &mut PodParser, object: &Object) -> PodInfo {
    match parser.parse(object).unwrap() {
        ParsedPod::Bound { info, .. } | ParsedPod::Pending(PendingPod { info, .. }) => info,
        ParsedPod::Terminal => panic!("{} is not terminal", object.key),
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]
    /// The pods share a base and differ in one variation, so that an incomplete cache key would confuse them.
    #[test]
    fn partial_parse_equals_full_decode(base in prop::sample::subsequence(variations(), 0..16)) {
        let mut cluster = Cluster::default();
        let mut parser = PodParser::default();
        for (number, variation) in variations().iter().enumerate() {
            let json = base.iter().chain([variation]).fold(pod(&format!("p{number}"), json!({})), merged);
            let is_bound = json["spec"]["nodeName"].is_string();
            let object = cluster.put(json);
            let typed = objects::decode::<Pod>(&object).unwrap();
            let expected =
                if is_bound { PodInfo::for_bound(&object, &typed) } else { PodInfo::for_pending(&object, &typed) };
            prop_assert_eq!(format!("{:?}", parse(&mut parser, &object)), format!("{expected:?}"));
        }
    }
}

#[test]
fn siblings_share_one_decoded_template() {
    let mut cluster = Cluster::default();
    let mut parser = PodParser::default();
    let sibling = |number: usize| {
        let volumes = json!([{"name": format!("kube-api-access-{number}"), "projected": {}}]);
        let status = json!({"podIP": format!("10.0.0.{number}"), "conditions": [{"type": "Ready", "status": "True"}]});
        pod(
            &format!("p{number}"),
            json!({"spec": {"nodeName": format!("n{number}"), "volumes": volumes}, "status": status}),
        )
    };

    let all: Vec<PodInfo> = (0..30).map(|number| parse(&mut parser, &cluster.put(sibling(number)))).collect();
    assert_eq!(parser.decoded, 1);
    assert!(all.iter().all(|info| Arc::ptr_eq(&info.requirements, &all[0].requirements)));
}

#[test]
fn unused_templates_are_evicted_and_used_ones_stay_shared() {
    let mut cluster = Cluster::default();
    let mut parser = PodParser::default();
    let mut with_priority = |priority: usize| cluster.put(pod("p", json!({"spec": {"priority": priority}})));
    let in_use: Vec<PodInfo> = (0..200).map(|priority| parse(&mut parser, &with_priority(priority))).collect();
    for priority in 200..1500 {
        parse(&mut parser, &with_priority(priority));
        assert!(parser.templates.len() <= 2 * in_use.len() + 1);
    }
    for (priority, info) in in_use.iter().enumerate() {
        assert!(Arc::ptr_eq(&parse(&mut parser, &with_priority(priority)).requirements, &info.requirements));
    }
}

#[test]
fn a_replaced_pod_does_not_count_in_its_replacements_spread() {
    let cordoned = |name, zone| merged(in_zone(name, zone), &json!({"spec": {"unschedulable": true}}));
    let spread = json!({
        "maxSkew": 1, "topologyKey": "topology.kubernetes.io/zone", "whenUnsatisfiable": "DoNotSchedule",
        "labelSelector": {"matchLabels": {"app": "web"}},
    });
    let new = json!({"metadata": {"labels": {"app": "web"}}, "spec": {"topologySpreadConstraints": [spread]}});

    for (status, fits) in [("True", true), ("False", false)] {
        let replaced = json!({"status": {"conditions": [{"type": REPLACED_CONDITION, "status": status}]}});
        let nodes = [cordoned("n1", "a"), in_zone("n2", "a"), cordoned("n3", "b")];
        let pods = [merged(app("lost", "web", "n1"), &replaced), app("a", "web", "n2"), app("b", "web", "n3")];

        let result = outcome(nodes.into_iter().chain(pods).collect(), pod("new", new.clone()));
        assert_eq!(result == "n2", fits, "{status}: {result}");
    }
}
