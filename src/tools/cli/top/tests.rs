use super::{TopCommand, nodes, pods, run};
use clap::Parser;
use raftsman_client::connect::fake::{FakeCluster, FakeResponse};
use serde_json::{Value, json};

#[derive(Debug, Parser)]
struct Cli {
    #[command(subcommand)]
    command: TopCommand,
}

fn command(line: &str) -> TopCommand {
    Cli::try_parse_from(std::iter::once("top").chain(line.split_whitespace())).unwrap().command
}

fn usage(cpu: &str, memory: &str) -> Value {
    json!({ "cpu": cpu, "memory": memory })
}

fn pod(name: &str, containers: &[(&str, Value)]) -> Value {
    let containers: Vec<Value> =
        containers.iter().map(|(name, usage)| json!({ "name": name, "usage": usage })).collect();
    json!({ "metadata": { "namespace": "default", "name": name }, "containers": containers })
}

fn pods_table(line: &str) -> String {
    let TopCommand::Pods(options) = command(line) else { unreachable!("{line}") };
    let web = pod("web", &[("main", usage("1500001n", "5Mi")), ("side", usage("250m", "1536Ki"))]);
    pods::table(&options, vec![pod("idle", &[("main", usage("0", "700Mi"))]), web])
}

#[test]
fn pods_with_and_without_their_containers() {
    let golden = "\
NAME   CPU(cores)   MEMORY(bytes)
idle   0m           700Mi
web    252m         6Mi
";
    assert_eq!(pods_table("pods"), golden);

    let golden = "\
NAMESPACE   POD    NAME   CPU(cores)   MEMORY(bytes)
default     web    side   250m         1Mi
default     web    main   2m           5Mi
default     idle   main   0m           700Mi
";
    assert_eq!(pods_table("pod -A --containers --sort-by cpu"), golden);

    let golden = "\
idle   0m         700Mi
web    252m       6Mi
       ________   ________
       252m       706Mi
";
    assert_eq!(pods_table("po --no-headers --sum --sort-by memory"), golden);
}

#[test]
fn nodes_with_percentages_and_missing_metrics() {
    let status = json!({ "allocatable": usage("2", "8Gi"), "capacity": usage("4", "16Gi") });
    let node = |name: &str| json!({ "metadata": { "name": name }, "status": status });
    let measured = |name: &str, usage: Value| json!({ "metadata": { "name": name }, "usage": usage });
    let table = |line: &str| {
        let TopCommand::Nodes(options) = command(line) else { unreachable!("{line}") };
        let some = vec![measured("n1", usage("187621438n", "1Gi")), measured("n3", usage("1", "2Gi"))];
        nodes::table(&options, some, &["n1", "n2", "n3"].map(node))
    };

    let golden = "\
NAME   CPU(cores)   CPU(%)      MEMORY(bytes)   MEMORY(%)
n3     1000m        50%         2048Mi          25%
n1     188m         9%          1024Mi          12%
n2     <unknown>    <unknown>   <unknown>       <unknown>
";
    assert_eq!(table("nodes --sort-by=memory"), golden);

    let golden = "\
n1   188m        4%          1024Mi      6%
n3   1000m       25%         2048Mi      12%
n2   <unknown>   <unknown>   <unknown>   <unknown>
";
    assert_eq!(table("nodes --show-capacity --no-headers"), golden);
}

#[tokio::test]
async fn flags_select_request_paths() {
    let fake = FakeCluster::new();
    let server = fake
        .server(|line| match line.contains("/pods?") {
            true => {
                FakeResponse::Json(404, json!({ "kind": "Status", "code": 404, "message": "no such path" }).to_string())
            }
            false => FakeResponse::Json(200, json!({ "items": [] }).to_string()),
        })
        .await;

    let mut requests = Vec::new();
    for line in ["nodes -l a=b", "pods web", "pods -A", "pods --field-selector metadata.name=x"] {
        let mut command = command(line);
        match &mut command {
            TopCommand::Nodes(options) => options.common.target = fake.target(&[server.address]),
            TopCommand::Pods(options) => options.common.target = fake.target(&[server.address]),
        }

        let result = run(command).await;
        assert_eq!(result.is_err(), line.contains("field"), "{line}: {result:?}");

        let objects = |line: &String| line.contains("/nodes") || line.contains("/pods");
        requests.extend(server.requests.lock().unwrap().drain(..).filter(objects));
    }

    let expected = [
        "/apis/metrics.k8s.io/v1beta1/nodes?labelSelector=a%3Db",
        "/api/v1/nodes?labelSelector=a%3Db",
        "/apis/metrics.k8s.io/v1beta1/namespaces/default/pods/web",
        "/apis/metrics.k8s.io/v1beta1/pods",
        "/apis/metrics.k8s.io/v1beta1/namespaces/default/pods?fieldSelector=metadata.name%3Dx",
    ];
    assert_eq!(requests, expected.map(|path| format!("GET {path}")));
}
