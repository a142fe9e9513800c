//! The sample's database, and the choice of the volume that holds its rows.
//!
//! The choice is made once, when the ReplicationController is created. A changed template would take effect only with the
//! next pod, which would then start without the rows, long after the command that caused it.

use crate::command::progress::Progress;
use crate::command::wait;
use crate::plan::LocalCluster;
use anyhow::Context;
use k8s_openapi::api::core::v1::{Node, PersistentVolumeClaim};
use raftsman_api::replicated::{CLASS, COPIES, Demand, NodeStorage, storage_bytes};
use raftsman_cli::apply::apply_text;
use raftsman_client::connect::Cluster;
use serde_json::{Value, json};
use std::fmt;
use std::time::{Duration, Instant};

const MANIFEST: &str = include_str!("../../../../cluster-configs/samples/mysql.yaml");
const CLAIM_MANIFEST: &str = include_str!("../../../../cluster-configs/samples/mysql-claim.yaml");

const CONTROLLER: &str = "mysql";
pub const CLAIM: &str = "mysql-sample";

const CONTROLLERS: &str = "/api/v1/namespaces/default/replicationcontrollers";
const CLAIMS: &str = "/api/v1/namespaces/default/persistentvolumeclaims";
const CLASSES: &str = "/apis/storage.k8s.io/v1/storageclasses";
const NODES: &str = "/api/v1/nodes";

/// JSON pointers into the ReplicationController.
const VOLUMES: &str = "/spec/template/spec/volumes";
const MOUNTS: &str = "/spec/template/spec/containers/0/volumeMounts";

/// A new cluster gets its class and its nodes' reports shortly after it is ready. One that runs release 0.2.0 never does.
const REPORT_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Where the database keeps its rows. It is displayed as a sentence for the user.
#[derive(Debug, PartialEq, Eq)]
pub enum Storage {
    Replicated,
    /// Of a new database.
    EmptyDir(Obstacle),
    ExistingEmptyDir,
    /// mysql.yaml was applied over a database on the claim. Its pod may still use the claim.
    DisplacedClaim,
    /// The user has changed the volumes, or the claim's class.
    Custom,
}

impl fmt::Display for Storage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const EMPTY_DIR: &str = "Its rows are in an emptyDir, and are lost with the database pod";

        match self {
            Self::Replicated => {
                write!(f, "Its rows are on the replicated claim {CLAIM}, and survive the loss of a node.")
            }
            Self::EmptyDir(obstacle) => write!(f, "{EMPTY_DIR}. It got no replicated claim: {obstacle}."),
            Self::ExistingEmptyDir => write!(f, "{EMPTY_DIR}. An existing database keeps its volume."),
            Self::DisplacedClaim => write!(
                f,
                "A new database pod gets an emptyDir, without the rows in the claim {CLAIM}. To use the claim again, run `raftsman delete rc/{CONTROLLER}` and `raftsman up --sample`."
            ),
            Self::Custom => write!(f, "Its database keeps the volumes that you gave it."),
        }
    }
}

/// Why a replicated claim cannot work.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Obstacle {
    #[error("the cluster has fewer than {COPIES} nodes")]
    TooFewNodes,
    #[error("{0}")]
    Unsupported(String),
    #[error("the cluster has no storage class {CLASS}")]
    NoClass,
    #[error("node {0} has not reported its storage")]
    NotReported(String),
    #[error("node {0} is cordoned")]
    Cordoned(String),
    #[error("node {0} has too little free disk space or memory")]
    NoRoom(String),
}

impl Obstacle {
    fn may_pass(&self) -> bool {
        matches!(self, Self::NoClass | Self::NotReported(_))
    }
}

enum Choice {
    /// The volumes of this ReplicationController.
    Keep(Value),
    Claim,
    EmptyDir(Obstacle),
}

/// Applies the database's objects.
pub async fn deploy(cluster: &LocalCluster, api: &Cluster, progress: &Progress) -> anyhow::Result<Storage> {
    let claim = find(api, CLAIMS, CLAIM).await?;

    let choice = match find(api, CONTROLLERS, CONTROLLER).await? {
        Some(controller) => Choice::Keep(controller),
        None if claim.as_ref().is_some_and(is_bound) => Choice::Claim,
        None => check_cluster(cluster, api, progress).await?.map_or(Choice::Claim, Choice::EmptyDir),
    };
    let objects = objects(&choice)?;

    // An existing claim may have been expanded or moved, which cannot be undone.
    if claim.is_none() && objects.iter().any(has_claim) {
        apply_text(api, "mysql-claim.yaml", CLAIM_MANIFEST).await?;
    }
    for object in objects {
        apply_text(api, "mysql.yaml", &object.to_string()).await?;
    }

    match choice {
        Choice::EmptyDir(obstacle) => Ok(Storage::EmptyDir(obstacle)),
        Choice::Keep(_) | Choice::Claim => observe(api).await,
    }
}

/// The storage of the existing database.
pub async fn observe(api: &Cluster) -> anyhow::Result<Storage> {
    let controller = api.read(&format!("{CONTROLLERS}/{CONTROLLER}")).await?;
    let claim = find(api, CLAIMS, CLAIM).await?;

    Ok(classify(&controller, claim.as_ref()))
}

async fn find(api: &Cluster, collection: &str, name: &str) -> anyhow::Result<Option<Value>> {
    let list = api.read(&format!("{collection}?fieldSelector=metadata.name%3D{name}")).await?;

    Ok(wait::items(&list).next().cloned())
}

fn is_bound(claim: &Value) -> bool {
    claim["spec"]["volumeName"].is_string()
}

fn claim_volumes() -> Value {
    json!([{ "name": "data", "persistentVolumeClaim": { "claimName": CLAIM } }])
}

fn has_claim(controller: &Value) -> bool {
    controller.pointer(VOLUMES) == Some(&claim_volumes())
}

fn classify(controller: &Value, claim: Option<&Value>) -> Storage {
    let is_replicated = claim.is_some_and(|claim| claim["spec"]["storageClassName"] == CLASS);
    let volumes = controller.pointer(VOLUMES).and_then(Value::as_array).map(Vec::as_slice);
    let has_empty_dir = matches!(volumes, Some([volume]) if volume["emptyDir"].is_object());

    if has_claim(controller) && is_replicated {
        Storage::Replicated
    } else if !has_empty_dir {
        Storage::Custom
    } else if claim.is_some_and(is_bound) {
        Storage::DisplacedClaim
    } else {
        Storage::ExistingEmptyDir
    }
}

/// The objects of the manifest, with the chosen volumes.
fn objects(choice: &Choice) -> anyhow::Result<Vec<Value>> {
    let documents = raftsman_cli::manifest::parse("mysql.yaml", MANIFEST).into_iter();
    let mut objects: Vec<Value> = documents.map(|document| Ok(document?.value)).collect::<anyhow::Result<_>>()?;

    let replacements = match choice {
        Choice::Keep(existing) => [VOLUMES, MOUNTS].map(|field| (field, existing.pointer(field).cloned())).to_vec(),
        Choice::Claim => vec![(VOLUMES, Some(claim_volumes()))],
        Choice::EmptyDir(_) => Vec::new(),
    };
    for (field, value) in replacements {
        let target = objects.iter_mut().find_map(|object| object.pointer_mut(field));
        *target.with_context(|| format!("mysql.yaml has no {field}"))? = value.unwrap_or_else(|| json!([]));
    }

    Ok(objects)
}

/// What keeps the cluster from serving the claim, if anything.
async fn check_cluster(cluster: &LocalCluster, api: &Cluster, progress: &Progress) -> anyhow::Result<Option<Obstacle>> {
    if cluster.nodes().count() < COPIES {
        return Ok(Some(Obstacle::TooFewNodes));
    }

    // The nodes report only whether the devices exist, but a container may have some that it cannot open.
    let lacks = tokio::task::spawn_blocking(raftsman_node_block_device::check_host).await?;
    if let Some(lack) = lacks.first() {
        return Ok(Some(Obstacle::Unsupported(lack.to_string())));
    }

    let demand = demand()?;
    let start = Instant::now();
    loop {
        let obstacle = match find(api, CLASSES, CLASS).await? {
            Some(_) => check_nodes(&read_nodes(cluster, api).await?, demand),
            None => Some(Obstacle::NoClass),
        };

        match obstacle {
            Some(obstacle) if obstacle.may_pass() && start.elapsed() < REPORT_TIMEOUT => {
                progress.update(&obstacle.to_string());
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            obstacle => return Ok(obstacle),
        }
    }
}

/// One at a time, because a list could include thousands of simulated nodes.
async fn read_nodes(cluster: &LocalCluster, api: &Cluster) -> anyhow::Result<Vec<Node>> {
    let mut nodes = Vec::new();
    for host in cluster.nodes() {
        let node = api.read(&format!("{NODES}/{}", host.name)).await?;
        nodes.push(serde_json::from_value(node).with_context(|| format!("node {}", host.name))?);
    }

    Ok(nodes)
}

/// What each node must have room for. All nodes report the same disk, which gets every copy. One more covers their logs.
fn demand() -> anyhow::Result<Demand> {
    let claim: PersistentVolumeClaim = serde_yaml::from_str(CLAIM_MANIFEST).context("mysql-claim.yaml")?;
    let requests = claim.spec.and_then(|spec| spec.resources?.requests);
    let size = storage_bytes(requests.as_ref()).context("mysql-claim.yaml requests no storage")?;

    Ok(Demand { disk: size * (COPIES as u64 + 1), ..Demand::copy(size) })
}

/// Of several obstacles, returns one that may pass, because the other nodes may then be enough.
fn check_nodes(nodes: &[Node], demand: Demand) -> Option<Obstacle> {
    let obstacles: Vec<Obstacle> = nodes.iter().filter_map(|node| check_node(node, demand)).collect();
    if nodes.len() - obstacles.len() >= COPIES {
        return None;
    }

    obstacles.into_iter().min_by_key(|obstacle| !obstacle.may_pass()).or(Some(Obstacle::TooFewNodes))
}

fn check_node(node: &Node, demand: Demand) -> Option<Obstacle> {
    let name = node.metadata.name.clone().unwrap_or_default();
    let is_cordoned = node.spec.as_ref().is_some_and(|spec| spec.unschedulable == Some(true));

    match NodeStorage::of(node) {
        _ if is_cordoned => Some(Obstacle::Cordoned(name)),
        None => Some(Obstacle::NotReported(name)),
        Some(NodeStorage { unsupported: Some(reason), .. }) => Some(Obstacle::Unsupported(reason)),
        Some(storage) => (!storage.has_room(demand)).then_some(Obstacle::NoRoom(name)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftsman_api::replicated::STORAGE_ANNOTATION;

    fn controller(choice: &Choice) -> Value {
        objects(choice).unwrap().into_iter().find(|object| object["kind"] == "ReplicationController").unwrap()
    }

    fn node(name: &str, storage: Option<NodeStorage>) -> Node {
        let annotations = storage.map(|storage| json!({ STORAGE_ANNOTATION: storage.annotation() }));
        serde_json::from_value(json!({ "metadata": { "name": name, "annotations": annotations } })).unwrap()
    }

    fn node_with_room(name: &str, mebibytes: u64) -> Node {
        node(name, Some(NodeStorage { max_size: mebibytes << 20, ..NodeStorage::default() }))
    }

    /// Checks these nodes beside two that can hold a copy.
    fn check_with(others: &[Node]) -> Option<Obstacle> {
        let suitable = ["n1", "n2"].map(|name| node_with_room(name, 4096));
        check_nodes(&[&suitable, others].concat(), demand().unwrap())
    }

    #[test]
    fn a_new_database_mounts_the_claim_of_the_manifest() {
        let claim: Value = serde_yaml::from_str(CLAIM_MANIFEST).unwrap();
        let controller = controller(&Choice::Claim);

        assert_eq!(claim["metadata"]["name"], CLAIM);
        assert_eq!(controller["metadata"]["name"], CONTROLLER);
        assert_eq!(controller.pointer(MOUNTS).unwrap()[0]["name"], claim_volumes()[0]["name"]);
        assert_eq!(classify(&controller, Some(&claim)), Storage::Replicated);
    }

    #[test]
    fn an_existing_database_keeps_its_volumes() {
        let empty_dir = controller(&Choice::EmptyDir(Obstacle::TooFewNodes));
        let mut custom = empty_dir.clone();
        *custom.pointer_mut(VOLUMES).unwrap() = json!([{ "name": "own", "hostPath": { "path": "/rows" } }]);
        custom.pointer_mut(MOUNTS).unwrap()[0]["name"] = "own".into();

        assert_eq!(classify(&empty_dir, None), Storage::ExistingEmptyDir);
        assert_eq!(classify(&custom, None), Storage::Custom);

        for existing in [empty_dir, custom, controller(&Choice::Claim)] {
            let mut scaled_down = existing.clone();
            scaled_down["spec"]["replicas"] = 0.into();

            assert_eq!(controller(&Choice::Keep(scaled_down)), existing);
        }
    }

    #[test]
    fn a_claim_of_another_class_is_not_called_replicated() {
        let moved = json!({ "spec": { "storageClassName": "local-path" } });

        assert_eq!(classify(&controller(&Choice::Claim), Some(&moved)), Storage::Custom);
    }

    #[test]
    fn rows_in_a_claim_that_the_template_lacks_are_reported() {
        let empty_dir = controller(&Choice::EmptyDir(Obstacle::TooFewNodes));
        let pending = json!({ "spec": { "storageClassName": CLASS } });
        let bound = json!({ "spec": { "storageClassName": CLASS, "volumeName": "pvc-1" } });

        assert_eq!(classify(&empty_dir, Some(&pending)), Storage::ExistingEmptyDir);
        assert_eq!(classify(&empty_dir, Some(&bound)), Storage::DisplacedClaim);
    }

    #[test]
    fn the_claim_needs_three_suitable_nodes() {
        let reason = "no loop device".to_owned();
        let unsupported = node("n3", Some(NodeStorage { unsupported: Some(reason.clone()), ..NodeStorage::default() }));
        let mut cordoned = node_with_room("n3", 4096);
        cordoned.spec.get_or_insert_default().unschedulable = Some(true);

        assert_eq!(check_with(&[node_with_room("n3", 4096)]), None);
        assert_eq!(check_with(&[cordoned.clone(), node_with_room("n4", 4096)]), None);

        assert_eq!(check_with(&[]), Some(Obstacle::TooFewNodes));
        assert_eq!(check_with(&[unsupported]), Some(Obstacle::Unsupported(reason)));
        assert_eq!(check_with(&[cordoned]), Some(Obstacle::Cordoned("n3".to_owned())));
    }

    #[test]
    fn the_shared_disk_needs_room_for_every_copy() {
        assert_eq!(check_with(&[node_with_room("n3", 512)]), Some(Obstacle::NoRoom("n3".to_owned())));
    }

    #[test]
    fn a_node_that_has_yet_to_report_is_awaited() {
        let obstacle = check_with(&[node_with_room("n3", 0), node("n4", None)]).unwrap();

        assert!(obstacle.may_pass(), "{obstacle}");
    }
}
