//! The memory that a pod and its Events take, counted by the allocator.

use crate::{Body, Key, Meta, Object, Op, Owner, Resource, State, Txn};
use serde_json::{Value, json};
use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

thread_local! {
    static ALLOCATED: Cell<isize> = const { Cell::new(0) };
}

struct CountingAllocator;

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

/// jemalloc's size classes: multiples of 16, and four for each power of two.
fn size_class(layout: Layout) -> isize {
    layout.size().next_multiple_of((layout.size().next_power_of_two() / 8).max(16)) as isize
}

// SAFETY: Both methods pass their arguments on to the system allocator, and the counter does not allocate.
#[allow(unsafe_code, reason = "an allocator has no safe interface")]
unsafe impl GlobalAlloc for CountingAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        ALLOCATED.set(ALLOCATED.get() + size_class(layout));
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        ALLOCATED.set(ALLOCATED.get() - size_class(layout));
        unsafe { System.dealloc(pointer, layout) }
    }
}

const PODS: usize = 600;
const REPLICAS: usize = 30;
const NAMESPACE: &str = "load-12";

/// Hexadecimal digits that do not repeat.
fn random(seed: impl Hash, len: usize) -> String {
    let word = |n: usize| {
        let mut hasher = DefaultHasher::new();
        (&seed, n).hash(&mut hasher);
        format!("{:016x}", hasher.finish())
    };
    (0..=len / 16).map(word).collect::<String>()[..len].to_owned()
}

fn time(n: usize) -> String {
    format!("2026-01-01T10:{:02}:{:02}Z", n / 60 % 60, n % 60)
}

fn pod_name(n: usize) -> String {
    format!("web-{}-{}-{}", n / REPLICAS, random(n / REPLICAS, 10), random((n, "name"), 5))
}

fn node_name(n: usize) -> String {
    format!("worker-{}", n * 37 % 5000)
}

/// A running pod of about 4 KB. Random text stands for the parts that its siblings have in common.
fn pod(n: usize) -> (Meta, Value) {
    let uid = random(n, 36);
    let owner = random((n / REPLICAS, "owner"), 36);
    let node = node_name(n);
    let ip = format!("10.{}.{}.7", n % 200, n % 251);
    let host_ip = format!("192.168.{}.{}", n % 20, n % 241);
    let volume = format!("kube-api-access-{}", random((n, "volume"), 5));
    let conditions = ["PodScheduled", "PodReadyToStartContainers", "Initialized", "ContainersReady", "Ready"]
        .map(|kind| json!({ "type": kind, "status": "True", "lastProbeTime": null, "lastTransitionTime": time(n) }));

    let json = json!({
        "metadata": {
            "name": pod_name(n), "uid": uid, "resourceVersion": "", "creationTimestamp": time(n), "owner": owner,
            "managedFields": [{ "set": random(1, 900), "time": time(n) }, { "set": random(2, 500), "time": time(n) }],
        },
        "spec": {
            "containers": [random(3, 400), volume], "nodeName": node, "other": random(4, 600),
            "volumes": [volume, random(5, 300)],
        },
        "status": {
            "conditions": conditions, "hostIP": host_ip, "hostIPs": [{ "ip": host_ip }], "podIP": ip,
            "podIPs": [{ "ip": ip }], "startTime": time(n),
            "containerStatuses": [{ "containerID": random((n, "id"), 64), "other": random(6, 200), "time": time(n) }],
        },
    });

    let fields = [
        ("spec.nodeName", &*node),
        ("spec.restartPolicy", "Always"),
        ("spec.schedulerName", "default-scheduler"),
        ("spec.serviceAccountName", "default"),
        ("spec.hostNetwork", "false"),
        ("status.phase", "Running"),
        ("status.podIP", &ip),
        ("status.podIPs", ""),
        ("status.nominatedNodeName", ""),
    ];

    let meta = Meta {
        uid: uid.into(),
        labels: ["app", "group", "pod-template-hash"].map(|key| (key.into(), owner[..10].into())).into(),
        owners: vec![Owner { uid: owner.into(), controller: true, block_deletion: true }],
        fields: fields.into_iter().collect(),
        index: vec![("pod-node".into(), node.into())],
        deleting: false,
    };

    (meta, json)
}

/// One of the five Events of a pod that starts.
fn event(n: usize, kind: usize) -> (Meta, Value) {
    let pod = pod_name(n);
    let pod_uid = random(n, 36);
    let node = node_name(n);
    let uid = random((n, kind), 36);

    let (reason, source, host, message) = match kind {
        0 => ("SuccessfulCreate", "replicaset-controller", "", format!("Created pod: {pod}")),
        1 => ("Scheduled", "default-scheduler", "", format!("Successfully assigned {NAMESPACE}/{pod} to {node}")),
        2 => ("Pulled", "kubelet", &*node, "Container image \"registry.test/web:1\" already present on machine".into()),
        3 => ("Created", "kubelet", &*node, "Created container: web".into()),
        _ => ("Started", "kubelet", &*node, "Started container web".into()),
    };

    let json = json!({
        "apiVersion": "v1", "kind": "Event",
        "metadata": {
            "name": format!("{pod}.{}", random((n, kind, "name"), 16)), "namespace": NAMESPACE, "uid": uid,
            "resourceVersion": "", "creationTimestamp": time(n),
            "managedFields": [{ "fieldsV1": random(7, 270), "manager": source, "time": time(n) }],
        },
        "involvedObject": { "apiVersion": "v1", "kind": "Pod", "name": pod, "namespace": NAMESPACE, "uid": pod_uid },
        "type": "Normal", "reason": reason, "message": message, "source": { "component": source, "host": host },
        "reportingComponent": source, "reportingInstance": host,
        "firstTimestamp": time(n), "lastTimestamp": time(n), "count": 1,
    });

    let fields = [
        ("involvedObject.kind", "Pod"),
        ("involvedObject.namespace", NAMESPACE),
        ("involvedObject.name", &pod),
        ("involvedObject.uid", &pod_uid),
        ("involvedObject.apiVersion", "v1"),
        ("involvedObject.resourceVersion", ""),
        ("involvedObject.fieldPath", ""),
        ("reason", reason),
        ("reportingComponent", source),
        ("source", source),
        ("type", "Normal"),
    ];

    (Meta { uid: uid.into(), fields: fields.into_iter().collect(), ..Meta::default() }, json)
}

/// Loads objects as from disk, below the floor. Returns the bytes that each takes, and checks that they read the same.
fn bytes_per_object(resource: &str, count: usize, make: impl Fn(usize) -> (Meta, Value)) -> isize {
    let object = |n: usize| {
        let (meta, value) = make(n);
        let json = value.to_string();
        let marker = r#""resourceVersion":""#;
        let at = json.find(marker).unwrap() + marker.len();

        let key = Key::new(&Resource::from(resource), NAMESPACE, value["metadata"]["name"].as_str().unwrap());
        let record = postcard::to_vec(&(key, meta, Body::spliced(json, at).unwrap())).unwrap();
        let (key, meta, body): (Key, Arc<Meta>, Body) = postcard::from_bytes(&record).unwrap();
        Object::new(key, meta, &body, 1_000_000 + n as u64)
    };

    let mut state = State::restored(2_000_000, 1, 0, 2_000_000, [], Default::default());
    for object in (0..count).map(object) {
        state.load(&object.key.clone(), object.revision, Some(object));
    }

    for expected in (0..count).map(object) {
        assert_eq!(**state.view().get(&expected.key).unwrap(), expected);
    }

    let before = ALLOCATED.get();
    drop(state);
    (before - ALLOCATED.get()) / count as isize
}

#[test]
fn a_pod_with_five_events_fits_its_budget() {
    let pod = bytes_per_object("pods", PODS, pod);
    let event = bytes_per_object("events", 5 * PODS, |n| event(n / 5, n % 5));
    assert!(pod + 5 * event <= 5_800, "{pod} bytes a pod, {event} an Event");
}

#[test]
fn history_keeps_few_decoded_revisions() {
    const REVISIONS: usize = 2000;
    const DECODED_LEN: usize = 16 << 10;

    let key = Key::new(&Resource::from("apps/deployments"), NAMESPACE, "web");
    let mut state = State::default();
    for n in 0..REVISIONS {
        let op = Op::Put { key: key.clone(), meta: Arc::default(), body: Body::plain(n.to_string()) };
        let applied = state.apply(1, &Txn { ops: vec![op], ..Txn::default() });
        applied.changes[0].object.typed(|_| Ok::<_, ()>(vec![0_u8; DECODED_LEN])).unwrap();
    }

    let current = state.view().get(&key).unwrap().typed(|_| Err::<Vec<u8>, _>("decoded again"));
    assert_eq!(current.map(|decoded| decoded.len()), Ok(DECODED_LEN));

    let before = ALLOCATED.get();
    drop(state);
    let bytes = (before - ALLOCATED.get()) as usize;
    assert!(bytes < REVISIONS * DECODED_LEN / 4, "{bytes} bytes");
}
