//! Tests for parsing static pod manifests and reading their sources.

use super::Sources;
use super::manifest::{ExistingPods, HASH_ANNOTATION, Origin};
use k8s_openapi::api::core::v1::Pod;
use raftsman_node_objects::pod::MIRROR_ANNOTATION;

const WEB: &str =
    "apiVersion: v1\nkind: Pod\nmetadata: {name: web}\nspec:\n  containers:\n  - {name: c, image: 'a:1'}\n";

fn file(path: &str) -> Origin {
    Origin::File(path.to_owned())
}

fn parse_manifest(text: &str, origin: &Origin, node: &str) -> Result<Vec<Pod>, String> {
    super::manifest::parse_manifest(text, origin, node, &ExistingPods::new())
}

fn sources(dir: &std::path::Path) -> Sources {
    Sources {
        directory: None,
        url: None,
        cache: dir.join(".kept"),
        directory_cache: dir.join(".files"),
        node: "n1".into(),
        existing: ExistingPods::new(),
    }
}

#[test]
fn a_manifest_becomes_a_pod_of_this_node() {
    let pods = parse_manifest(WEB, &file("/m/web.yaml"), "n1").unwrap();
    let [pod] = pods.as_slice() else { panic!("{pods:?}") };
    let metadata = &pod.metadata;
    let spec = pod.spec.as_ref().unwrap();

    assert_eq!((metadata.name.as_deref(), metadata.namespace.as_deref()), (Some("web-n1"), Some("default")));
    assert_eq!(spec.node_name.as_deref(), Some("n1"));
    assert_eq!(metadata.annotations.as_ref().unwrap().get(HASH_ANNOTATION), metadata.uid.as_ref());
    assert!(!metadata.annotations.as_ref().unwrap().contains_key(MIRROR_ANNOTATION));
    assert_eq!(spec.restart_policy.as_deref(), Some("Always"), "API defaults are applied");

    let toleration = &spec.tolerations.as_ref().unwrap()[0];
    assert_eq!((toleration.operator.as_deref(), toleration.effect.as_deref()), (Some("Exists"), Some("NoExecute")));

    let uid =
        |text: &str, path: &str| parse_manifest(text, &file(path), "n1").unwrap()[0].metadata.uid.clone().unwrap();
    assert_eq!(uid(WEB, "/m/web.yaml"), *metadata.uid.as_ref().unwrap(), "the UID is stable");
    assert_ne!(uid(&WEB.replace("a:1", "a:2"), "/m/web.yaml"), uid(WEB, "/m/web.yaml"));
    assert_ne!(uid(WEB, "/m/other.yaml"), uid(WEB, "/m/web.yaml"));
}

#[test]
fn parses_yaml_like_kubectl() {
    let volume = "  hostNetwork: yes\n  volumes:\n  - {name: v, downwardAPI: {defaultMode: 0400}}\n";
    let pods = parse_manifest(&format!("{WEB}{volume}"), &file("/m/web.yaml"), "n1").unwrap();
    let spec = pods[0].spec.as_ref().unwrap();
    assert_eq!(spec.host_network, Some(true));
    let mode = spec.volumes.as_ref().unwrap()[0].downward_api.as_ref().unwrap().default_mode;
    assert_eq!(mode, Some(0o400));
}

#[test]
fn invalid_manifests_give_clear_errors() {
    for (text, expected) in [
        ("kind: Service\napiVersion: v1\n", "expected kind Pod, found \"Service\""),
        ("kind: Pod\nspec: {}\n", "metadata.name: Required value"),
        ("kind: Pod\nmetadata: {name: a}\nspec: {containers: []}\n", "spec.containers: Required value"),
        ("kind: [", "line"),
        (
            &WEB.replace("image: 'a:1'", "image: a, envFrom: [{secretRef: {name: s}}]"),
            "cannot refer to other objects of the API: secret \"s\"",
        ),
    ] {
        let error = parse_manifest(text, &file("/m"), "n1").unwrap_err();
        assert!(error.contains(expected), "{error}");
    }

    let list = "kind: PodList\napiVersion: v1\nitems: []\n";
    assert!(parse_manifest(list, &file("/m"), "n1").is_err(), "a file must hold a single pod");
    assert_eq!(parse_manifest(list, &Origin::Url("http://m".to_owned()), "n1"), Ok(Vec::new()));
}

#[tokio::test]
async fn url_pods_are_cached_across_restarts() {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    let server = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/pods", server.local_addr().unwrap());
    let dir = tempfile::tempdir().unwrap();
    let sources = Sources { url: Some(url), ..sources(dir.path()) };

    let (sender, mut events) = tokio::sync::mpsc::unbounded_channel();
    let task = tokio::spawn(sources.clone().run(sources.load(), sender));

    let (mut client, _) = server.accept().await.unwrap();
    assert!(client.read(&mut [0; 4096]).await.unwrap() > 0);
    let list = "{kind: PodList, items: [{metadata: {name: web}, spec: {containers: [{name: c, image: i}]}}]}";
    let response = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{list}", list.len());
    client.write_all(response.as_bytes()).await.unwrap();

    let Some(crate::stream::SyncEvent::StaticPods(pods)) = events.recv().await else {
        unreachable!("only static pods are sent")
    };
    assert_eq!(pods.iter().map(|pod| pod.metadata.name.as_deref()).collect::<Vec<_>>(), [Some("web-n1")]);

    task.abort();
    assert_eq!(sources.load().pods(), pods, "a restarted agent loads them from the cache");
}

#[test]
fn a_typo_in_a_manifest_keeps_its_pod_and_deleting_the_file_does_not() {
    let dir = tempfile::tempdir().unwrap();
    let sources = sources(dir.path());
    let path = dir.path().join("web.yaml");

    std::fs::write(&path, WEB).unwrap();
    let good = sources.read_directory(dir.path(), &Default::default()).unwrap();
    assert_eq!(good[&path].len(), 1);

    for broken in ["kind: [", ""] {
        std::fs::write(&path, broken).unwrap();
        assert_eq!(sources.read_directory(dir.path(), &good).unwrap(), good);
    }

    std::fs::remove_file(&path).unwrap();
    assert!(sources.read_directory(dir.path(), &good).unwrap().is_empty());
}

#[test]
fn an_invalid_manifest_keeps_the_pod_that_exists_and_starts_no_other() {
    let dir = tempfile::tempdir().unwrap();
    let mut sources = Sources { directory: Some(dir.path().to_owned()), ..sources(dir.path()) };

    let constraint = "  topologySpreadConstraints: [{topologyKey: zone, whenUnsatisfiable: DoNotSchedule}]\n";
    let manifest = format!("{}{constraint}", WEB.replace("name: web", "name: web, uid: u1"));
    std::fs::write(dir.path().join("web.yaml"), manifest).unwrap();

    for (existing, expected) in [("u2", 0), ("u1", 1)] {
        sources.existing = ExistingPods::from([existing.to_owned()]);
        assert_eq!(sources.load().pods().len(), expected, "{existing}");
    }
}

#[test]
fn a_restarted_agent_keeps_an_existing_pod_until_its_manifest_is_removed() {
    let dir = tempfile::tempdir().unwrap();
    let directory = dir.path().join("manifests");
    let path = directory.join("web.yaml");
    let mut sources = Sources { directory: Some(directory.clone()), ..sources(dir.path()) };

    std::fs::create_dir(&directory).unwrap();
    std::fs::write(&path, WEB).unwrap();
    let running = sources.load().pods();
    sources.existing = ExistingPods::from([running[0].metadata.uid.clone().unwrap()]);

    std::fs::write(&path, "kind: [").unwrap();
    assert_eq!(sources.load().pods(), running, "the manifest is invalid");

    // A file in its place makes the directory unreadable, also for root.
    std::fs::remove_dir_all(&directory).unwrap();
    std::fs::write(&directory, "").unwrap();
    assert_eq!(sources.load().pods(), running, "the directory is unreadable");

    let without_pods = Sources { existing: ExistingPods::new(), ..sources.clone() };
    assert!(without_pods.load().pods().is_empty(), "the cache starts no pod");

    std::fs::remove_file(&directory).unwrap();
    std::fs::create_dir(&directory).unwrap();
    assert!(sources.load().pods().is_empty(), "the manifest is removed");
}
