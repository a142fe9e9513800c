use super::command::{CreateOptions, run};
use super::generator::Generator;
use clap::Parser;
use raftsman_client::connect::fake::{FakeCluster, FakeResponse, discovery_response};
use serde_json::{Value, json};
use std::process::ExitCode;

#[derive(Debug, Parser)]
struct CreateArgs {
    #[command(flatten)]
    options: CreateOptions,
}

#[derive(Debug, Parser)]
struct GeneratorArgs {
    #[command(subcommand)]
    generator: Generator,
}

fn generate(line: &str) -> anyhow::Result<Value> {
    GeneratorArgs::try_parse_from(std::iter::once("create").chain(line.split_whitespace()))?.generator.object()
}

#[test]
fn deployment_matches_kubectl() {
    let expected = json!({
        "apiVersion": "apps/v1", "kind": "Deployment",
        "metadata": {"name": "web", "labels": {"app": "web"}},
        "spec": {
            "replicas": 3,
            "selector": {"matchLabels": {"app": "web"}},
            "template": {"metadata": {"labels": {"app": "web"}}, "spec": {"containers": [{
                "name": "nginx", "image": "reg.io:5000/lib/nginx:1.2", "ports": [{"containerPort": 80}],
                "command": ["sleep", "9"],
            }]}},
        },
    });
    let line = "deployment web --image=reg.io:5000/lib/nginx:1.2 --replicas=3 --port 80 -- sleep 9";
    assert_eq!(generate(line).unwrap(), expected);

    let two = generate("deploy web --image=a_b@sha256:1 --image a.b -r 2").unwrap();
    let names: Vec<&Value> = (0..2).map(|at| &two["spec"]["template"]["spec"]["containers"][at]["name"]).collect();
    assert_eq!(names, ["a-b", "a-b-2"]);

    assert!(generate("deployment web").is_err());
    assert!(generate("deployment web --image=a --image=b -- sleep").is_err());

    let job = generate("job once --image=busybox -- date").unwrap();
    assert_eq!(job["spec"]["template"]["spec"]["containers"][0]["command"], json!(["date"]));
    assert!(generate("job once").is_err());
    assert!(generate("job once --from=cronjob/x").unwrap_err().to_string().contains("--image"));
}

#[test]
fn services_match_kubectl() {
    let service = generate("service clusterip web --tcp=80:http --tcp=81").unwrap();
    let expected = json!({"type": "ClusterIP", "selector": {"app": "web"}, "ports": [
        {"name": "80-http", "protocol": "TCP", "port": 80, "targetPort": "http"},
        {"name": "81", "protocol": "TCP", "port": 81, "targetPort": 81},
    ]});
    assert_eq!(service["spec"], expected);

    let node = generate("svc nodeport web --tcp=80:8080 --node-port=30007").unwrap();
    assert_eq!((&node["spec"]["type"], &node["spec"]["ports"][0]["nodePort"]), (&json!("NodePort"), &json!(30007)));
    assert_eq!(generate("service clusterip web --clusterip=None").unwrap()["spec"]["clusterIP"], "None");

    let external = generate("service externalname db --external-name=db.example.org").unwrap();
    assert_eq!(external["spec"]["externalName"], "db.example.org");

    for bad in
        ["service clusterip web", "service nodeport web --tcp=0", "service clusterip web --tcp=80:", "service web"]
    {
        assert!(generate(bad).is_err(), "{bad}");
    }
}

#[test]
fn values_come_from_flags_and_files() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("text"), "hello\n").unwrap();
    std::fs::write(dir.path().join("bytes"), [0xff, 0]).unwrap();
    let path = dir.path().display();

    let map =
        generate(&format!("configmap m --from-literal=a=b=c --from-file={path} --from-file=x={path}/text")).unwrap();
    assert_eq!(map["data"], json!({"a": "b=c", "text": "hello\n", "x": "hello\n"}));
    assert_eq!(map["binaryData"], json!({"bytes": "/wA="}));

    let secret = generate(&format!("secret generic s --from-literal=p=w --from-file={path}/text --type=t")).unwrap();
    assert_eq!((&secret["type"], &secret["data"]), (&json!("t"), &json!({"p": "dw==", "text": "aGVsbG8K"})));
    assert_eq!(generate("secret generic s").unwrap()["type"], Value::Null, "the server defaults the type");

    let tls = generate(&format!("secret tls s --cert={path}/text --key={path}/text")).unwrap();
    assert_eq!((&tls["type"], &tls["data"]["tls.key"]), (&json!("kubernetes.io/tls"), &json!("aGVsbG8K")));

    let registry = "secret docker-registry r --docker-server=x --docker-username=u --docker-password=p";
    assert_eq!(generate(registry).unwrap()["type"], "kubernetes.io/dockerconfigjson");
    let file = "secret docker-registry r --from-file";
    for (flag, key) in [(format!("{file}={path}/text"), ".dockerconfigjson"), (format!("{file}=x={path}/text"), "x")] {
        assert_eq!(generate(&flag).unwrap()["data"], json!({ key: "aGVsbG8K" }), "{flag}");
    }
    assert!(
        generate("secret docker-registry r").is_err() && generate(&format!("{file}=a --docker-username=u")).is_err()
    );

    for bad in
        ["--from-literal=a", "--from-literal=a=1 --from-literal=a=2", "--from-file=/none", "--from-literal=a/b=1"]
    {
        assert!(generate(&format!("cm m {bad}")).is_err(), "{bad}");
    }

    assert_eq!(generate("ns n").unwrap()["kind"], "Namespace");
    assert_eq!(generate("sa n").unwrap()["kind"], "ServiceAccount");
}

#[test]
fn priority_class_matches_kubectl() {
    let plain = json!({
        "apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass", "metadata": {"name": "high"},
        "preemptionPolicy": "PreemptLowerPriority", "value": 0,
    });
    assert_eq!(generate("priorityclass high").unwrap(), plain);
    let full = generate("pc high --value=-5 --global-default --description=words --preemption-policy=Never").unwrap();
    let values = ["value", "globalDefault", "description", "preemptionPolicy"].map(|field| full[field].clone());
    assert_eq!(values, [json!(-5), json!(true), json!("words"), json!("Never")]);
}

/// The expected names are kubectl's.
#[test]
fn names_end_with_the_hash_of_the_content() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("txt"), "a<b>&\n é").unwrap();
    std::fs::write(dir.path().join("bin"), [0xff, 0]).unwrap();
    let files = format!("configmap m --from-file={0}/bin --from-file={0}/txt", dir.path().display());

    for (line, name) in [
        ("configmap m --from-literal=a=b", "m-k8bhd2f7kc"),
        ("configmap m", "m-dc9f9c9275"),
        (&files, "m-79mgb9c286"),
        ("secret generic s --from-literal=a=b", "s-7fd2tm89d8"),
        ("secret generic s --type=x", "s-dtm5mbd547"),
        ("secret docker-registry r --docker-username=u --docker-password=p", "r-mmbmthh8k5"),
    ] {
        assert_eq!(generate(&format!("{line} --append-hash")).unwrap()["metadata"]["name"], name, "{line}");
    }
}

/// Runs `create` and returns the POST request lines and bodies.
async fn run_create(line: &str) -> (Vec<String>, Vec<Value>) {
    let fake = FakeCluster::new();
    let server = fake
        .server(|line| {
            let body = json!({"metadata": {"name": "m"}}).to_string();
            discovery_response(line).unwrap_or(FakeResponse::Json(201, body))
        })
        .await;

    let args = std::iter::once("create").chain(line.split_whitespace());
    let mut options = CreateArgs::try_parse_from(args).unwrap().options;
    options.target.kubeconfig = fake.target(&[server.address]).kubeconfig;
    assert_eq!(run(&options).await.unwrap(), ExitCode::SUCCESS);

    let requests = server.requests.lock().unwrap().iter().filter(|line| line.starts_with("POST")).cloned().collect();
    let bodies = server.bodies.lock().unwrap().clone();
    (requests, bodies)
}

#[tokio::test]
async fn accepts_flags_before_and_after_subcommand() {
    for line in [
        "configmap m --from-literal=a=b -n other --validate=warn --dry-run=server",
        "-n other --validate=warn --dry-run=server configmap m --from-literal=a=b",
    ] {
        let (requests, bodies) = run_create(line).await;
        let expected =
            "POST /api/v1/namespaces/other/configmaps?fieldManager=raftsman-create&fieldValidation=Warn&dryRun=All";
        assert_eq!(requests, [expected], "{line}");
        assert_eq!((&bodies[0]["data"]["a"], &bodies[0]["metadata"]["namespace"]), (&json!("b"), &json!("other")));
    }

    let (_, bodies) = run_create("configmap m --save-config").await;
    assert!(bodies[0]["metadata"]["annotations"][crate::apply::LAST_APPLIED].is_string());
}

#[tokio::test]
async fn client_dry_run_needs_no_cluster() {
    assert!(run_create("configmap m --dry-run=client -o yaml").await.0.is_empty());
    let args = ["create", "deployment", "web", "--image=a", "--dry-run=client", "-o", "name", "--kubeconfig=/none"];
    assert!(run(&CreateArgs::try_parse_from(args).unwrap().options).await.is_ok());
}

#[tokio::test]
async fn raw_posts_file_unmodified() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), "{\"any\": 1}").unwrap();
    let (requests, bodies) = run_create(&format!("--raw /api/v1/x?dryRun=All -f {}", file.path().display())).await;
    assert_eq!((&requests[..], &bodies[..]), (&["POST /api/v1/x?dryRun=All".to_owned()][..], &[json!({"any": 1})][..]));
    for line in ["create --raw /x", "create --raw /x configmap m", "create --edit configmap m"] {
        assert!(run(&CreateArgs::try_parse_from(line.split(' ')).unwrap().options).await.is_err(), "{line}");
    }
}
