//! NetworkPolicy connectivity matrix: every pod to every pod, over TCP and UDP, before and after each change.

use crate::cluster::Cluster;
use crate::measurements::Measurements;
use crate::steps::BUSYBOX;
use anyhow::{Context, Result, ensure};
use std::collections::BTreeSet;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(60);

const INGRESS_POLICY: &str = r#"
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: back, namespace: mxa}
spec:
  podSelector: {matchLabels: {tier: back}}
  policyTypes: [Ingress]
  ingress:
  - {from: [{podSelector: {matchLabels: {tier: front}}}], ports: [{port: 8080}]}
  - {from: [{namespaceSelector: {matchLabels: {team: b}}}], ports: [{protocol: UDP, port: 8000, endPort: 8100}]}
"#;

const EGRESS_POLICY: &str = r#"
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: out, namespace: mxb}
spec:
  podSelector: {}
  policyTypes: [Egress]
  egress: [{to: [{podSelector: {}}]}, {to: [{namespaceSelector: {}, podSelector: {matchLabels: {tier: back}}}], ports: [{protocol: UDP}]}]
"#;

#[derive(Clone, Copy)]
struct Pod {
    name: &'static str,
    namespace: &'static str,
    node: &'static str,
    tier: &'static str,
}

static PODS: [Pod; 6] = [
    Pod { name: "a1", namespace: "mxa", node: "n1", tier: "front" },
    Pod { name: "a2", namespace: "mxa", node: "n2", tier: "back" },
    Pod { name: "a3", namespace: "mxa", node: "n3", tier: "front" },
    Pod { name: "b1", namespace: "mxb", node: "n1", tier: "front" },
    Pod { name: "b2", namespace: "mxb", node: "n2", tier: "back" },
    Pod { name: "b3", namespace: "mxb", node: "n3", tier: "back" },
];

/// Connections as (source, destination, protocol).
type Pairs = BTreeSet<(&'static str, &'static str, &'static str)>;

fn manifest() -> String {
    let mut text = String::new();
    for (namespace, team) in [("mxa", "a"), ("mxb", "b")] {
        text += &format!(
            "apiVersion: v1\nkind: Namespace\nmetadata: {{name: {namespace}, labels: {{team: {team}}}}}\n---\n"
        );
    }

    for Pod { name, namespace, node, tier } in PODS {
        text += &format!(
            r#"
apiVersion: v1
kind: Pod
metadata: {{name: {name}, namespace: {namespace}, labels: {{tier: {tier}}}}}
spec:
  nodeName: {node}
  terminationGracePeriodSeconds: 0
  containers:
  - name: c
    image: {BUSYBOX}
    command: [sh, -c, "mkdir /www; echo here > /www/index.html; exec httpd -f -p 8080 -h /www"]
    readinessProbe: {{httpGet: {{port: 8080}}, periodSeconds: 1}}
---"#
        );
    }

    text
}

/// Probes which pod reaches which: TCP by connecting, UDP by the ICMP port-unreachable reply.
fn probe_matrix(c: &Cluster, addresses: &[String]) -> Result<Pairs> {
    let mut script = String::new();
    for (Pod { name, .. }, ip) in PODS.iter().zip(addresses) {
        script += &format!("(nc -w 3 {ip} 8080 </dev/null >/dev/null 2>&1 && echo TCP {name}) &\n");
    }
    for (Pod { name, .. }, ip) in PODS.iter().zip(addresses) {
        // Sequentially, because concurrent probes would receive each other's replies.
        script +=
            &format!("traceroute -n -q 1 -w 1 -f 9 -m 9 -p 8000 {ip} 2>&1 | grep -q '^ 9  {ip} ' && echo UDP {name}\n");
    }
    script += "wait";

    let probe_from = |Pod { name, namespace, .. }: Pod| -> Result<Pairs> {
        let output = c.kubectl(&["exec", "-n", namespace, name, "--", "sh", "-c", &script])?.ok()?;
        let reached =
            |Pod { name: to, .. }: &Pod, protocol: &str| output.lines().any(|line| line == format!("{protocol} {to}"));
        let all = PODS.iter().flat_map(|to| ["TCP", "UDP"].map(|protocol| (to, protocol)));
        Ok(all.filter(|(to, protocol)| reached(to, protocol)).map(|(to, protocol)| (name, to.name, protocol)).collect())
    };

    std::thread::scope(|scope| {
        let handles = PODS.map(|pod| scope.spawn(move || probe_from(pod)));
        let mut all = Pairs::new();
        for handle in handles {
            all.extend(handle.join().ok().context("a probe thread panicked")??);
        }
        Ok(all)
    })
}

/// The matrix that the API documentation prescribes: a pod always reaches itself; otherwise both ends must allow the
/// connection.
fn expected(allows: impl Fn(&Pod, &Pod, &str) -> bool) -> Pairs {
    let pairs = PODS.iter().flat_map(|from| PODS.iter().map(move |to| (from, to)));
    let all = pairs.flat_map(|(from, to)| ["TCP", "UDP"].map(|protocol| (from, to, protocol)));
    let passing = all.filter(|(from, to, protocol)| from.name == to.name || allows(from, to, protocol));
    passing.map(|(from, to, protocol)| (from.name, to.name, protocol)).collect()
}

/// Adds an ingress and an egress policy, relabels a pod, and removes the policies again.
pub fn policies(c: &Cluster, _: &mut Measurements) -> Result<()> {
    c.apply(&manifest())?;
    for namespace in ["mxa", "mxb"] {
        c.k(&format!("wait -n {namespace} --for=condition=Ready pod --all --timeout=60s"))?;
    }

    let address = |Pod { name, namespace, .. }: Pod| c.field(&format!("pod -n {namespace} {name}"), ".status.podIP");
    let addresses: Vec<String> = PODS.into_iter().map(address).collect::<Result<_>>()?;
    let expect_matrix = |description: &str, expected: Pairs| {
        // On a busy machine a probe may time out, so allowed connections accumulate over all rounds. Denied connections
        // must be absent from the last round.
        let mut reached = Pairs::new();
        c.wait(description, TIMEOUT, || {
            let seen = probe_matrix(c, &addresses)?;
            reached.extend(seen.intersection(&expected));
            let unexpected: Vec<_> = seen.difference(&expected).collect();
            let missing: Vec<_> = expected.difference(&reached).collect();
            ensure!(
                unexpected.is_empty() && missing.is_empty(),
                "connected although denied: {unexpected:?}; not connected although allowed: {missing:?}"
            );
            Ok(true)
        })
    };

    expect_matrix("all pods reach each other", expected(|_, _, _| true))?;

    c.apply(INGRESS_POLICY)?;
    let to_back = |from: &Pod, protocol: &str| match from.namespace {
        "mxa" => protocol == "TCP" && from.tier == "front",
        _ => protocol == "UDP",
    };
    let ingress = |from: &Pod, to: &Pod, protocol: &str| to.name != "a2" || to_back(from, protocol);
    expect_matrix("a2 is reached by TCP from its namespace, by UDP from the other", expected(ingress))?;

    c.apply(EGRESS_POLICY)?;
    let egress = |from: &Pod, to: &Pod, protocol: &str| {
        from.namespace != "mxb" || to.namespace == "mxb" || (protocol == "UDP" && to.tier == "back")
    };
    expect_matrix(
        "mxb pods reach only their own namespace, and the back tier by UDP",
        expected(|from, to, protocol| ingress(from, to, protocol) && egress(from, to, protocol)),
    )?;

    c.k("label pod -n mxa a1 tier=back --overwrite")?;
    // a1 is now in the back tier, both as a source and as a destination.
    let with_new_label = |pod: &Pod| if pod.name == "a1" { Pod { tier: "back", ..*pod } } else { *pod };
    let relabelled = |from: &Pod, to: &Pod, protocol: &str| {
        let from = with_new_label(from);
        let to = with_new_label(to);
        let isolated = to.namespace == "mxa" && to.tier == "back";
        (!isolated || to_back(&from, protocol)) && egress(&from, &to, protocol)
    };
    expect_matrix("a pod's new label applies at both ends", expected(relabelled))?;

    c.k("delete networkpolicy -n mxa back")?;
    expect_matrix(
        "the second policy still applies after the first is deleted",
        expected(|from, to, protocol| egress(&with_new_label(from), &with_new_label(to), protocol)),
    )?;

    c.k("delete networkpolicy -n mxb out")?;
    expect_matrix("all pods reach each other again", expected(|_, _, _| true))?;

    c.k("delete namespace mxa mxb --timeout=60s").map(drop)
}
