//! Jobs on a real node. They count the CPU time of the whole cluster with its pods, and of the CLI.

mod network;
mod registry;

use super::commands::expect_output;
use super::prelude::*;
use network::PodNetwork;
use registry::Registry;

pub(super) const JOBS: &[Job] = &[
    Job::new("dns-lookup", Among(30, "Services"), |trial| Box::pin(look_up(trial))).needs(Needs::Nodes),
    Job::new("service-change", Among(30, "Services"), |trial| Box::pin(change_service(trial))).needs(Needs::Nodes),
    Job::new("ingress-change", Among(50, "Ingresses"), |trial| Box::pin(change_ingress(trial))).needs(Needs::Nodes),
    Job::new("pod-run", Among(3, "pods"), |trial| Box::pin(run_pod(trial))).needs(Needs::Nodes),
    Job::new("image-pull", Of(100, "files"), |trial| Box::pin(pull_image(trial))).needs(Needs::Nodes),
    Job::new("exec", Among(3, "pods"), |trial| Box::pin(exec(trial))).needs(Needs::Nodes),
    Job::new("copy", Of(2, "MiB"), |trial| Box::pin(copy(trial))).needs(Needs::Nodes),
    Job::new("cli-status", Of(3, "pods"), |trial| Box::pin(show_status(trial))).needs(Needs::Nodes),
    // Last, because the node retains these logs. Each search names its pod, so it reads no other's.
    Job::new("log-read", Of(10_000, "lines"), |trial| Box::pin(read_log(trial))).needs(Needs::Nodes),
    Job::new("log-search", Of(10_000, "lines"), |trial| Box::pin(search_log(trial))).needs(Needs::Nodes),
];

fn shell_pod(name: &str, script: &str) -> Value {
    let mut pod = pod(name);
    pod["spec"]["containers"][0]["command"] = json!(["sh", "-c", script]);
    pod
}

async fn start(trial: &Trial<'_>, pod: &Value) -> Result<Value> {
    trial.api.create(pod).await?;
    trial.api.wait_until(pod, |pod| has_condition(pod, "Ready")).await
}

/// Starts `trial.size` pods, from `idle-0` on.
async fn start_idle_pods(trial: &Trial<'_>) -> Result<()> {
    trial.api.create_all(trial.size, |number| pod(format!("idle-{number}"))).await?;

    let all = format!("{PODS}?labelSelector={JOB_LABEL}");
    trial.api.wait_for_list(&all, |pods| pods.iter().all(|pod| has_condition(pod, "Ready"))).await.map(drop)
}

/// Starts the web server `web`, and a pod from whose network the job sends its requests.
async fn start_server_and_client(trial: &Trial<'_>) -> Result<PodNetwork> {
    start(trial, &shell_pod("web", "echo served >/tmp/index.html; exec httpd -f -p 8080 -h /tmp")).await?;
    PodNetwork::of(&start(trial, &pod("client")).await?)
}

fn cluster_ip(service: &Value) -> Result<std::net::IpAddr> {
    Ok(service["spec"]["clusterIP"].as_str().context("the Service has no cluster IP")?.parse()?)
}

async fn look_up(trial: &Trial<'_>) -> Result<Cost> {
    let network = start_server_and_client(trial).await?;
    trial.api.create_all(trial.size, |number| service(format!("other-{number}"), "web")).await?;
    let address = cluster_ip(&trial.api.create(&service("web", "web")).await?)?;
    let resolver = network.resolver().await?;

    let is_resolved = async || Ok(resolver.look_up("web.default.svc.cluster.local.").await? == Some(address));
    trial.measure_check("the Service's address in DNS", is_resolved).await
}

/// Moves a Service to another port, until a pod can connect to that.
async fn change_service(trial: &Trial<'_>) -> Result<Cost> {
    let network = start_server_and_client(trial).await?;
    trial.api.create_all(trial.size, |number| service(format!("other-{number}"), "web")).await?;
    let changed = trial.api.create(&service("web", "web")).await?;
    let address = cluster_ip(&changed)?;

    let operation = async |n: u64| {
        let port = 1000 + u16::try_from(n % 60_000)?;
        let ports = json!([{ "name": "http", "port": port, "targetPort": 8080 }]);

        trial.api.merge(&changed, &json!({ "spec": { "ports": ports } })).await?;
        eventually("a response on the new port", async || network.is_served((address, port).into(), "web").await).await
    };
    trial.measure(operation).await
}

/// Gives an Ingress another host, until the gateway serves that.
async fn change_ingress(trial: &Trial<'_>) -> Result<Cost> {
    let ingress = |name: &str, host: &str| {
        let backend = json!({ "service": { "name": "web", "port": { "number": 80 } } });
        let rule =
            json!({ "host": host, "http": { "paths": [{ "path": "/", "pathType": "Prefix", "backend": backend }] } });
        object("networking.k8s.io/v1", "Ingress", name, json!({ "spec": { "rules": [rule] } }))
    };

    let network = start_server_and_client(trial).await?;
    trial.api.create(&service("web", "web")).await?;
    trial
        .api
        .create_all(trial.size, |number| ingress(&format!("other-{number}"), &format!("other-{number}.example")))
        .await?;

    // The gateway writes these statuses one at a time, which can take too little CPU time to be told from rest.
    let all = format!("{}?labelSelector={JOB_LABEL}", collection_of(&ingress("web", "")));
    let has_address = |ingress: &Value| ingress["status"]["loadBalancer"]["ingress"].is_array();
    trial.api.wait_for_list(&all, |ingresses| ingresses.iter().all(has_address)).await?;

    let gateway = cluster_ip(&trial.api.get("/api/v1/namespaces/raftsman-gateway/services/gateway").await?)?;

    let operation = async |n| {
        let host = format!("revision-{n}.example");
        trial.api.apply(&ingress("web", &host)).await?;
        eventually("a response for the new host", async || network.is_served((gateway, 80).into(), &host).await).await
    };
    trial.measure(operation).await
}

/// Runs a pod until its script has succeeded, and deletes it.
async fn run_to_completion(trial: &Trial<'_>, mut pod: Value) -> Result<()> {
    pod["spec"]["restartPolicy"] = "Never".into();
    trial.api.create(&pod).await?;

    let has_ended = |pod: &Value| matches!(pod["status"]["phase"].as_str(), Some("Succeeded" | "Failed"));
    let status = trial.api.wait_until(&pod, has_ended).await?["status"].take();
    ensure!(status["phase"] == "Succeeded", "the pod failed: {status}");

    trial.api.delete(&pod).await?;
    trial.api.wait_until_gone(&pod).await
}

async fn run_pod(trial: &Trial<'_>) -> Result<Cost> {
    start_idle_pods(trial).await?;

    trial.measure(async |n| run_to_completion(trial, shell_pod(&format!("task-{n}"), "true")).await).await
}

/// Runs a pod with a new image as a volume, because the generated image has no program.
async fn pull_image(trial: &Trial<'_>) -> Result<Cost> {
    let registry = Registry::start(&trial.local_hosts()?.network_namespace("n1"))?;

    let operation = async |n| {
        let image = registry.publish(&format!("{}-{n}", trial.size), trial.size)?;
        let mut pod = shell_pod(&format!("task-{n}"), &format!("test -s /image/file-{}", trial.size - 1));
        pod["spec"]["volumes"] = json!([{ "name": "image", "image": { "reference": image } }]);
        pod["spec"]["containers"][0]["volumeMounts"] = json!([{ "name": "image", "mountPath": "/image" }]);

        run_to_completion(trial, pod).await?;
        trial.cli(&format!("image rm {image}")).await.map(drop)
    };
    trial.measure(operation).await
}

async fn exec(trial: &Trial<'_>) -> Result<Cost> {
    start_idle_pods(trial).await?;

    trial.measure(async |_| expect_output(trial, "exec idle-0 -- hostname", "idle-0").await).await
}

/// Copies a file into a pod and back, through exec as `kubectl cp` does.
async fn copy(trial: &Trial<'_>) -> Result<Cost> {
    start(trial, &pod("target")).await?;
    let content = crate::load::value(1 << 20, 0).repeat(trial.size);
    let file = trial.write("file", &content)?;

    let operation = async |_| {
        trial.cli_reading("exec -i target -- dd of=/tmp/file bs=64k", &file).await?;
        ensure!(trial.cli("exec target -- cat /tmp/file").await?.as_bytes() == content, "the copy differs");
        Ok(())
    };
    trial.measure(operation).await
}

async fn show_status(trial: &Trial<'_>) -> Result<Cost> {
    start_idle_pods(trial).await?;

    trial.measure(async |_| expect_output(trial, "status", "n1").await).await
}

/// Starts a pod that logs `trial.size` lines, and returns the last one.
async fn start_logger(trial: &Trial<'_>, name: &str) -> Result<String> {
    let script =
        format!("seq {} | sed 's/.*/level=info request=& status=200 path=index/'; exec sleep 86400", trial.size);
    start(trial, &shell_pod(name, &script)).await?;

    Ok(format!("request={} ", trial.size))
}

async fn read_log(trial: &Trial<'_>) -> Result<Cost> {
    let name = format!("read-{}", trial.size);
    start_logger(trial, &name).await?;

    let is_whole = async || Ok(trial.cli(&format!("logs {name}")).await?.lines().count() == trial.size);
    trial.measure_check("all lines of the log", is_whole).await
}

async fn search_log(trial: &Trial<'_>) -> Result<Cost> {
    let name = format!("search-{}", trial.size);
    let last_line = start_logger(trial, &name).await?;

    let search = format!("logs {name} --text {}", last_line.trim_end());
    let is_found = async || Ok(trial.cli(&search).await?.contains(&last_line));
    trial.measure_check("the last line in a search", is_found).await
}
