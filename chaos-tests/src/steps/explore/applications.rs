//! The applications and their scenarios. A weak and a repaired version share a scenario, which names no fault.

use super::objects::{
    PORT, container, deployment, load_balancer, ready_on_port, same_node_rules, server, service, service_spec,
    stateful_set, web_server,
};
use anyhow::{Context, Result};
use raftsman_apimachinery::{manifest, yaml};
use serde_json::{Value, json};
use std::path::Path;

/// Stands for the address of the application's load balancer in a scenario.
pub const ADDRESS: &str = "$ADDRESS";

const SAMPLE_DIR: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../cluster-configs/samples/ledger");

pub struct Application {
    /// Also the name of the directory for its reports.
    pub name: String,
    /// The names of archives that scripts/images.sh builds.
    pub images: &'static [&'static str],
    pub objects: Vec<Value>,
    pub scenario: Value,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Version {
    Weak,
    Repaired,
}

impl Version {
    fn choose(self, weak: &'static str, repaired: &'static str) -> &'static str {
        match self {
            Self::Weak => weak,
            Self::Repaired => repaired,
        }
    }

    fn name(self, application: &str) -> String {
        format!("{application}-{}", self.choose("weak", "repaired"))
    }
}

/// An application of `server.py` that must stay available.
fn available(name: String, objects: Vec<Value>) -> Application {
    let scenario = json!({"probes": [{"http": format!("http://{ADDRESS}:{PORT}/")}], "limits": {"outage": "7s"}});

    Application { name, images: &["python"], objects, scenario }
}

/// An application of `server.py` that must keep what it acknowledges.
fn durable(name: String, objects: Vec<Value>) -> Application {
    let curl = format!("curl -fsS http://{ADDRESS}:{PORT}");
    let scenario = json!({"writes": {"write": format!("{curl}/put/{{id}}"), "read": format!("{curl}/all")}});

    Application { name, images: &["python"], objects, scenario }
}

/// The weak version does not sync its journal.
pub fn fsync(version: Version) -> Application {
    let database = stateful_set("db", 1, &[server(version.choose("journal", "journal fsync"))]);

    durable(version.name("fsync"), vec![load_balancer("db", PORT), database])
}

/// The weak version has both replicas on one node.
pub fn placement(version: Version) -> Application {
    let mut web = deployment("web", 2, &[web_server("page slow-start")]);
    if version == Version::Weak {
        web["spec"]["template"]["spec"]["affinity"] = json!({"podAffinity": same_node_rules("web")});
    }

    available(version.name("placement"), vec![load_balancer("web", PORT), web])
}

/// The weak version waits without a timeout for a backend that it could do without.
pub fn timeout(version: Version) -> Application {
    let web = deployment("web", 2, &[web_server(version.choose("shop", "shop timeout"))]);
    let backend = deployment("backend", 1, &[server("page")]);

    let mut spec = service_spec("backend", PORT);
    spec["publishNotReadyAddresses"] = json!(true);

    available(version.name("timeout"), vec![load_balancer("web", PORT), service("backend", spec), backend, web])
}

/// The weak version has no readiness probe.
pub fn readiness(version: Version) -> Application {
    let mut web = web_server("page slow-start");
    if version == Version::Weak
        && let Some(fields) = web.as_object_mut()
    {
        fields.remove("readinessProbe");
    }

    available(version.name("readiness"), vec![load_balancer("web", PORT), deployment("web", 2, &[web])])
}

/// The weak version resolves the addresses of its backends only when it starts.
pub fn address(version: Version) -> Application {
    // The search cuts one proxy off from all backends. It must then leave the requests to the other proxy.
    let mut proxy = web_server(version.choose("proxy", "proxy refresh"));
    proxy["readinessProbe"]["httpGet"]["path"] = json!("/");

    let web = deployment("web", 2, &[proxy]);
    let backend = deployment("backend", 2, &[server("page")]);

    let mut spec = service_spec("backend", PORT);
    spec["clusterIP"] = json!("None");

    available(version.name("address"), vec![load_balancer("web", PORT), service("backend", spec), backend, web])
}

/// The weak version acknowledges a write that its replica does not have.
pub fn replication(version: Version) -> Application {
    let objects = vec![
        load_balancer("primary", PORT),
        service("replica", service_spec("replica", PORT)),
        stateful_set("primary", 1, &[server(version.choose("primary", "primary synchronous"))]),
        stateful_set("replica", 1, &[server("journal fsync")]),
    ];

    durable(version.name("replication"), objects)
}

/// The weak version runs without fsync.
pub fn postgres(version: Version) -> Application {
    const POSTGRES_PORT: u16 = 5432;

    // Without fsync, a power cut leaves an empty lock file. The server would not start, and lost writes could not be counted.
    let script = format!("rm -f $PGDATA/postmaster.pid && exec entrypoint -c fsync={}", version.choose("off", "on"));
    let mut database = ready_on_port(container("postgres", "postgres", &["sh", "-c", &script]), POSTGRES_PORT);
    database["env"] = json!([{"name": "PGDATA", "value": "/data/postgres"}]);

    let psql = format!("psql -h {ADDRESS} -U postgres -XAtq -c 'create table if not exists entries (id bigint)' -c");
    let write = format!("{psql} 'insert into entries values ({{id}})'");
    let read = format!("{psql} 'table entries'");

    Application {
        name: version.name("postgres"),
        images: &["postgres"],
        objects: vec![load_balancer("db", POSTGRES_PORT), stateful_set("db", 1, &[database])],
        scenario: json!({"writes": {"write": write, "read": read}}),
    }
}

/// Redis replicates asynchronously, so it has no repaired version.
pub fn redis() -> Application {
    const SENTINEL_PORT: u16 = 26379;
    const ROLES: [(&str, u16); 2] = [("server", 6379), ("sentinel", SENTINEL_PORT)];

    let mut objects = vec![service("sentinel", service_spec("redis", SENTINEL_PORT))];
    let ports = ROLES.map(|(role, port)| json!({"name": role, "port": port}));
    for pod in ["redis-0", "redis-1", "redis-2"] {
        let selector = json!({"statefulset.kubernetes.io/pod-name": pod});
        objects.push(service(pod, json!({"selector": selector, "ports": ports, "publishNotReadyAddresses": true})));
    }

    let members =
        ROLES.map(|(role, port)| ready_on_port(container(role, "redis", &["sh", "/app/redis.sh", role]), port));
    let client = container("client", "redis", &["sh", "-c", "trap exit TERM; sleep 86400 & wait"]);
    objects.extend([stateful_set("redis", 3, &members), deployment("client", 1, &[client])]);

    let writes = json!({
        "write": "sh /app/redis.sh client sadd entries {id}",
        "read": "sh /app/redis.sh client smembers entries",
        "from": "deployment/client",
    });
    let scenario = json!({"targets": {"selector": "app=redis"}, "writes": writes});

    Application { name: Version::Weak.name("redis"), images: &["redis"], objects, scenario }
}

/// The sample's database on its own.
pub fn etcd() -> Result<Application> {
    const CLIENT_PORT: u16 = 2379;

    let mut objects = vec![load_balancer("ledger-db", CLIENT_PORT)];
    objects.extend(sample_objects("database.yaml")?);

    let etcdctl = format!("etcdctl --endpoints {ADDRESS}:{CLIENT_PORT}");
    let write = format!("{etcdctl} put {{id}} stored");
    let read = format!("{etcdctl} get '' --prefix --keys-only");
    let scenario = json!({"writes": {"write": write, "read": read}});

    Ok(Application { name: "etcd".to_owned(), images: &["etcd"], objects, scenario })
}

/// The ledger, whose scenario lists its faults.
pub fn sample() -> Result<Application> {
    let scenario = yaml::read(&read_sample("scenario.yaml")?).context("the sample's scenario")?;
    let files: Vec<String> = serde_json::from_value(scenario["manifests"].clone()).context("the sample's manifests")?;

    let mut objects = Vec::new();
    for file in &files {
        objects.extend(sample_objects(file)?);
    }

    Ok(Application { name: "sample".to_owned(), images: &["etcd", "python"], objects, scenario })
}

fn sample_objects(file: &str) -> Result<Vec<Value>> {
    manifest::parse(file, &read_sample(file)?).into_iter().map(|document| Ok(document?.value)).collect()
}

fn read_sample(file: &str) -> Result<String> {
    let path = Path::new(SAMPLE_DIR).join(file);

    std::fs::read_to_string(&path).with_context(|| path.display().to_string())
}
