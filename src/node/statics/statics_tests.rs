//! From manifests to pods, and from a directory to mirrors.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "a test fails by panicking")]

use super::MIRROR;
use super::manifest::{HASH, Origin, read};

const WEB: &str =
    "apiVersion: v1\nkind: Pod\nmetadata: {name: web}\nspec:\n  containers:\n  - {name: c, image: 'a:1'}\n";

fn file(path: &str) -> Origin {
    Origin::File(path.to_owned())
}

#[test]
fn a_manifest_becomes_a_pod_of_this_node() {
    let pods = read(WEB, &file("/m/web.yaml"), "n1").unwrap();
    let [pod] = pods.as_slice() else { panic!("{pods:?}") };
    let (metadata, spec) = (&pod.metadata, pod.spec.as_ref().unwrap());
    assert_eq!((metadata.name.as_deref(), metadata.namespace.as_deref()), (Some("web-n1"), Some("default")));
    assert_eq!(spec.node_name.as_deref(), Some("n1"));
    assert_eq!(metadata.annotations.as_ref().unwrap().get(HASH), metadata.uid.as_ref());
    assert!(!metadata.annotations.as_ref().unwrap().contains_key(MIRROR));
    assert_eq!(spec.restart_policy.as_deref(), Some("Always"), "as the API fills it in");
    let toleration = &spec.tolerations.as_ref().unwrap()[0];
    assert_eq!((toleration.operator.as_deref(), toleration.effect.as_deref()), (Some("Exists"), Some("NoExecute")));
    let uid = |text: &str, path: &str| read(text, &file(path), "n1").unwrap()[0].metadata.uid.clone().unwrap();
    assert_eq!(uid(WEB, "/m/web.yaml"), *metadata.uid.as_ref().unwrap(), "the same again is the same pod");
    assert_ne!(uid(&WEB.replace("a:1", "a:2"), "/m/web.yaml"), uid(WEB, "/m/web.yaml"));
    assert_ne!(uid(WEB, "/m/other.yaml"), uid(WEB, "/m/web.yaml"));
}

#[test]
fn a_manifest_is_read_as_kubectl_reads_it() {
    let volume = "  hostNetwork: yes\n  volumes:\n  - {name: v, downwardAPI: {defaultMode: 0400}}\n";
    let pods = read(&format!("{WEB}{volume}"), &file("/m/web.yaml"), "n1").unwrap();
    let spec = pods[0].spec.as_ref().unwrap();
    assert_eq!(spec.host_network, Some(true));
    let mode = spec.volumes.as_ref().unwrap()[0].downward_api.as_ref().unwrap().default_mode;
    assert_eq!(mode, Some(0o400));
}

#[test]
fn what_is_wrong_with_a_manifest_is_said() {
    for (text, expected) in [
        ("kind: Service\napiVersion: v1\n", "kind \"Service\" is no Pod"),
        ("kind: Pod\nspec: {}\n", "metadata.name: Required value"),
        ("kind: Pod\nmetadata: {name: a}\nspec: {containers: []}\n", "spec.containers: Required value"),
        ("kind: [", "line"),
        (
            &WEB.replace("image: 'a:1'", "image: a, envFrom: [{secretRef: {name: s}}]"),
            "cannot refer to other objects of the API: secret \"s\"",
        ),
    ] {
        let error = read(text, &file("/m"), "n1").unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
    let list = "kind: PodList\napiVersion: v1\nitems: []\n";
    assert!(read(list, &file("/m"), "n1").is_err(), "a file holds one");
    assert_eq!(read(list, &Origin::Url("http://m".to_owned()), "n1"), Ok(Vec::new()));
}

#[tokio::test]
async fn pods_come_from_an_address_and_stay_while_it_is_silent() {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    let server = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (url, dir) = (format!("http://{}/pods", server.local_addr().unwrap()), tempfile::tempdir().unwrap());
    let sources = super::Sources { directory: None, url: Some(url), cache: dir.path().join("kept"), node: "n1".into() };
    let (tell, mut told) = tokio::sync::mpsc::unbounded_channel();
    let following = tokio::spawn(sources.clone().follow(sources.load(), tell));
    let (mut asker, _) = server.accept().await.unwrap();
    assert!(asker.read(&mut [0; 4096]).await.unwrap() > 0);
    let list = "{kind: PodList, items: [{metadata: {name: web}, spec: {containers: [{name: c, image: i}]}}]}";
    let answer = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{list}", list.len());
    asker.write_all(answer.as_bytes()).await.unwrap();
    let Some(crate::stream::Told::Statics(pods)) = told.recv().await else { unreachable!("it tells of nothing else") };
    assert_eq!(pods.iter().map(|pod| pod.metadata.name.as_deref()).collect::<Vec<_>>(), [Some("web-n1")]);
    following.abort();
    assert_eq!(sources.load().pods(), pods, "an agent that starts has them without asking");
}

#[test]
fn a_typo_in_a_manifest_keeps_its_pod_and_deleting_the_file_does_not() {
    let dir = tempfile::tempdir().unwrap();
    let sources = super::Sources { directory: None, url: None, cache: dir.path().join(".kept"), node: "n1".into() };
    let path = dir.path().join("web.yaml");
    std::fs::write(&path, WEB).unwrap();
    let good = sources.files(dir.path(), &Default::default()).unwrap();
    assert_eq!(good[&path].len(), 1);
    for broken in ["kind: [", ""] {
        std::fs::write(&path, broken).unwrap();
        assert_eq!(sources.files(dir.path(), &good).unwrap(), good);
    }
    std::fs::remove_file(&path).unwrap();
    assert!(sources.files(dir.path(), &good).unwrap().is_empty());
}
