//! What a cluster holds during an upgrade: objects, a Service with its pods, and volumes with data.

use super::TIMEOUT;
use super::objects::{PODS, Snapshot, items, pods, read, submit, text, wait_for_ready_pods};
use crate::cluster::Cluster;
use crate::steps::BUSYBOX;
use crate::steps::machine::init_pid;
use anyhow::{Context, Result, anyhow, bail, ensure};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::collections::BTreeMap;

pub const WIDGETS: &str = "/apis/example.com/v1/namespaces/default/widgets";
const VOLUMES: &str = "/api/v1/persistentvolumes";

/// The first stored format whose release has custom resources.
const CUSTOM_RESOURCES: u64 = 2;

const COLLECTIONS: [&str; 7] = [
    "/api/v1/namespaces/default/configmaps?fieldSelector=metadata.name%3Dsettings",
    "/api/v1/namespaces/default/secrets",
    "/api/v1/namespaces/default/services",
    "/api/v1/namespaces/default/serviceaccounts",
    "/api/v1/namespaces/default/persistentvolumeclaims",
    VOLUMES,
    "/apis/apps/v1/namespaces/default/statefulsets?labelSelector=part-of%3Dapplication",
];

const OBJECTS: &str = "
{ apiVersion: v1, kind: ConfigMap, metadata: { name: settings }, data: { color: green } }
---
{ apiVersion: v1, kind: Secret, metadata: { name: password }, stringData: { password: marker } }
---
apiVersion: v1
kind: Service
metadata: { name: web }
spec: { type: NodePort, selector: { app: web }, ports: [{ port: 80, targetPort: 8080 }] }
";

const DEFINITION: &str = "
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: { name: widgets.example.com }
spec:
  group: example.com
  scope: Namespaced
  names: { plural: widgets, kind: Widget }
  versions:
  - name: v1
    served: true
    storage: true
    schema: { openAPIV3Schema: { type: object, x-kubernetes-preserve-unknown-fields: true } }
";

const WIDGET: &str = "{ apiVersion: example.com/v1, kind: Widget, metadata: { name: one }, spec: { size: 3 } }";
const ONE_POD_PER_NODE: &str = "{ podAntiAffinity: { requiredDuringSchedulingIgnoredDuringExecution: \
                                [{ topologyKey: kubernetes.io/hostname, labelSelector: *selector }] } }";
const CLAIM_SPEC: &str = "{ accessModes: [ReadWriteOnce], resources: { requests: { storage: 1Mi } } }";

/// The StatefulSets `web` and `db` have one pod on each node. Each pod of `db` has a volume that holds its name.
pub struct Application {
    c: Cluster,
    nodes: Vec<&'static str>,
    objects: Snapshot,
}

impl Application {
    /// Creates what a release of this `level` supports.
    pub fn create(c: &Cluster, nodes: &[&'static str], level: u64) -> Result<Self> {
        let account = "/api/v1/namespaces/default/serviceaccounts/default";
        c.wait("the default ServiceAccount", TIMEOUT, || read(c, account).map(|_| true))?;

        let count = nodes.len();
        let manifests = [OBJECTS.to_owned(), stateful_set("web", count, &[]), stateful_set("db", count, &["data"])];
        submit(c, "create", &manifests.join("---"))?;

        let mut collections = COLLECTIONS.to_vec();
        if level >= CUSTOM_RESOURCES {
            submit(c, "create", DEFINITION)?;
            c.wait("widgets are served", TIMEOUT, || read(c, WIDGETS).map(|_| true))?;
            submit(c, "create", WIDGET)?;
            collections.extend(["/apis/apiextensions.k8s.io/v1/customresourcedefinitions", WIDGETS]);
        }

        wait_for_ready_pods(c, "web", count)?;
        wait_for_ready_pods(c, "db", count)?;
        for pod in pod_names("db", count) {
            c.kubectl(&["exec", &pod, "--", "sh", "-c", &format!("echo {pod} >/data/marker; sync /data/marker")])?
                .ok()?;
        }

        Ok(Self { c: c.clone(), nodes: nodes.to_vec(), objects: Snapshot::take(c, collections)? })
    }

    /// Adds a StatefulSet like `web`, whose pods the nodes' current binaries start.
    pub fn add_pods(&self, app: &str) -> Result<()> {
        submit(&self.c, "create", &stateful_set(app, self.nodes.len(), &[]))?;
        self.wait_until_ready(app)
    }

    pub fn wait_until_ready(&self, app: &str) -> Result<()> {
        wait_for_ready_pods(&self.c, app, self.nodes.len())
    }

    /// Waits until the Service `web` responds at each node's port, and returns these URLs.
    pub fn wait_until_serving(&self) -> Result<Vec<String>> {
        let c = &self.c;
        let port = &read(c, "/api/v1/namespaces/default/services/web")?["spec"]["ports"][0]["nodePort"];

        let mut urls = Vec::new();
        for node in &self.nodes {
            let url = format!("http://{}:{port}/id", c.address(node)?);
            c.wait("the Service responds", TIMEOUT, || c.http(&url).map(|_| true))?;
            urls.push(url);
        }
        Ok(urls)
    }

    pub fn pod_names(&self, app: &str) -> Vec<String> {
        pod_names(app, self.nodes.len())
    }

    pub fn ensure_objects_kept(&self) -> Result<()> {
        self.objects.ensure_kept(&self.c)
    }

    /// Reads each volume by an exec through `master`.
    pub fn ensure_data_kept(&self, master: &str) -> Result<()> {
        for pod in self.pod_names("db") {
            let marker = self.c.kubectl_at(master, &["exec", &pod, "--", "cat", "/data/marker"])?.ok();
            let marker = marker.with_context(|| format!("exec in {pod} through {master}"))?;
            ensure!(marker.trim() == pod, "the volume of {pod} holds {marker:?}");
        }
        Ok(())
    }

    /// On each node, a new pod with a new volume reads the Secret and reaches the Service by name. Then both are deleted.
    pub fn ensure_new_pods_work(&self) -> Result<()> {
        let c = &self.c;
        let manifests: Vec<String> = self.nodes.iter().map(|node| probe(node)).collect();
        submit(c, "create", &manifests.join("---"))?;

        let mut statuses = Vec::new();
        c.wait("new pods end", TIMEOUT, || {
            statuses = pods(c, "probe")?.iter().map(|pod| pod["status"].clone()).collect();
            let running = statuses.iter().find(|status| status["phase"] != "Succeeded" && status["phase"] != "Failed");
            running.map_or(Ok(true), |status| Err(anyhow!("{status}")))
        })?;
        if statuses.iter().any(|status| status["phase"] == "Failed") {
            bail!("a new pod failed: {}", c.k("logs --prefix -l app=probe")?);
        }

        c.k("delete pods,pvc -l app=probe --timeout=90s")?;
        self.wait_for_volumes(self.nodes.len())
    }

    /// Kills a pod's container from outside, and waits until its node has started it again.
    pub fn kill_container(&self, pod: &str) -> Result<()> {
        let c = &self.c;
        let path = format!("{PODS}/{pod}");
        let uid = text(&read(c, &path)?, "/metadata/uid")?.to_owned();
        let before = Container::of(c, pod)?;

        kill(Pid::from_raw(before.pid.try_into()?), Signal::SIGKILL)?;
        c.wait(&format!("the killed container of {pod} runs again"), TIMEOUT, || {
            let after = Container::of(c, pod)?;
            Ok(after.restarts == before.restarts + 1 && after.id != before.id && after.output != before.output)
        })?;

        ensure!(text(&read(c, &path)?, "/metadata/uid")? == uid, "{pod} was replaced instead of restarted");
        c.k(&format!("exec {pod} -- true")).map(drop)
    }

    /// Deletes the pods of `app`, and waits until nothing is left of them and their replacements are ready.
    pub fn replace_pods(&self, app: &str) -> Result<()> {
        let c = &self.c;
        let deleted = pods(c, app)?;
        // kubectl's own wait can miss that a StatefulSet's pod was replaced under the same name.
        c.k(&format!("delete pods -l app={app} --wait=false"))?;

        for pod in &deleted {
            let uid = text(pod, "/metadata/uid")?;
            let directory = c.dir().join(text(pod, "/spec/nodeName")?).join("node/pods").join(uid);
            c.wait(&format!("nothing is left of {}", pod["metadata"]["name"]), TIMEOUT, || {
                ensure!(pods(c, app)?.iter().all(|pod| pod["metadata"]["uid"] != uid), "its object");
                ensure!(init_pid(uid).is_err(), "its process");
                ensure!(!directory.exists(), "its files");
                ensure!(!std::fs::read_to_string("/proc/self/mountinfo")?.contains(uid), "its mounts");
                Ok(true)
            })?;
        }

        self.wait_until_ready(app)
    }

    /// Removes the last pod of `db` and its claim. The volume and its directory must go too.
    pub fn delete_last_claim(self) -> Result<()> {
        let c = &self.c;
        let last = self.nodes.len() - 1;
        let pod = read(c, &format!("{PODS}/db-{last}"))?;
        let claim = read(c, &format!("/api/v1/namespaces/default/persistentvolumeclaims/data-db-{last}"))?;

        let volumes = c.dir().join(text(&pod, "/spec/nodeName")?).join("node/local-path");
        let directory = volumes.join(text(&claim, "/spec/volumeName")?);
        ensure!(directory.join("marker").exists(), "{} has no marker", directory.display());

        c.k(&format!("scale statefulset db --replicas={last}"))?;
        c.k(&format!("delete pvc data-db-{last} --timeout=90s"))?;
        c.wait("the volume's directory is deleted", TIMEOUT, || Ok(!directory.exists()))?;
        self.wait_for_volumes(last)
    }

    fn wait_for_volumes(&self, count: usize) -> Result<()> {
        self.c.wait("released volumes are deleted", TIMEOUT, || Ok(items(&self.c, VOLUMES)?.len() == count)).map(drop)
    }
}

/// One run of a container, as the API, the log and the machine each identify it.
#[derive(Debug, PartialEq, Eq)]
pub struct Container {
    pod_uid: String,
    id: String,
    restarts: u64,
    pid: u32,
    /// A random ID that the container logs when it starts.
    output: String,
}

impl Container {
    fn of(c: &Cluster, name: &str) -> Result<Self> {
        let pod = read(c, &format!("{PODS}/{name}"))?;
        let status = &pod["status"]["containerStatuses"][0];
        ensure!(status["ready"] == true, "the container of {name} is not ready: {status}");

        let pod_uid = text(&pod, "/metadata/uid")?.to_owned();
        let output = text(&read(c, &format!("{PODS}/{name}/log"))?, "")?.to_owned();
        ensure!(!output.is_empty(), "the log of {name} is empty");

        Ok(Self {
            id: text(status, "/containerID")?.to_owned(),
            restarts: status["restartCount"].as_u64().context("no restart count")?,
            pid: init_pid(&pod_uid)?,
            pod_uid,
            output,
        })
    }

    /// The containers of these pods, by the pod's name.
    pub fn of_pods(c: &Cluster, names: impl IntoIterator<Item = String>) -> Result<BTreeMap<String, Self>> {
        names.into_iter().map(|name| Ok((name.clone(), Self::of(c, &name)?))).collect()
    }
}

fn pod_names(app: &str, count: usize) -> Vec<String> {
    (0..count).map(|ordinal| format!("{app}-{ordinal}")).collect()
}

/// At most one pod on each node. Each claim is mounted at `/NAME`.
fn stateful_set(name: &str, replicas: usize, claims: &[&str]) -> String {
    let templates: String =
        claims.iter().map(|claim| format!("{{ metadata: {{ name: {claim} }}, spec: {CLAIM_SPEC} }},")).collect();
    let mounts: String = claims.iter().map(|claim| format!("{{ name: {claim}, mountPath: /{claim} }},")).collect();

    // The release of format 1 schedules no pod that has an anti-affinity.
    let affinity = if replicas > 1 { ONE_POD_PER_NODE } else { "{}" };

    format!(
        "
apiVersion: apps/v1
kind: StatefulSet
metadata: {{ name: {name}, labels: {{ part-of: application }} }}
spec:
  replicas: {replicas}
  serviceName: {name}
  podManagementPolicy: Parallel
  selector: &selector {{ matchLabels: {{ app: {name} }} }}
  volumeClaimTemplates: [{templates}]
  template:
    metadata: {{ labels: {{ app: {name} }} }}
    spec:
      terminationGracePeriodSeconds: 0
      affinity: {affinity}
      containers:
      - name: main
        image: {BUSYBOX}
        command: [sh, -c, 'tee /var/www/id </proc/sys/kernel/random/uuid; exec httpd -f -p 8080 -h /var/www']
        volumeMounts: [{mounts}]
"
    )
}

fn probe(node: &str) -> String {
    format!(
        "
{{ apiVersion: v1, kind: PersistentVolumeClaim, metadata: {{ name: probe-{node}, labels: {{ app: probe }} }}, spec: {CLAIM_SPEC} }}
---
apiVersion: v1
kind: Pod
metadata: {{ name: probe-{node}, labels: {{ app: probe }} }}
spec:
  nodeSelector: {{ kubernetes.io/hostname: {node} }}
  restartPolicy: Never
  containers:
  - name: main
    image: {BUSYBOX}
    command: [sh, -ec, 'grep marker /secret/password; wget -q -O /data/id http://web/id']
    volumeMounts: [{{ name: data, mountPath: /data }}, {{ name: secret, mountPath: /secret }}]
  volumes:
  - {{ name: data, persistentVolumeClaim: {{ claimName: probe-{node} }} }}
  - {{ name: secret, secret: {{ secretName: password }} }}
"
    )
}
