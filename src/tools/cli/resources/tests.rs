use super::*;

fn catalog() -> Catalog {
    let resource = |group: &str, plural: &str, singular: &str, short: &str, kind: &str| Resource {
        group: group.to_owned(),
        version: "v1".to_owned(),
        plural: plural.to_owned(),
        singular: singular.to_owned(),
        short_names: vec![short.to_owned()],
        kind: kind.to_owned(),
        namespaced: true,
        categories: if kind == "Event" { vec![] } else { vec!["all".to_owned()] },
        ..Resource::default()
    };
    Catalog {
        resources: vec![
            resource("", "pods", "pod", "po", "Pod"),
            resource("", "events", "event", "ev", "Event"),
            resource("apps", "deployments", "deployment", "deploy", "Deployment"),
            resource("events.k8s.io", "events", "event", "ev", "Event"),
        ],
    }
}

fn split_args(line: &str) -> Vec<String> {
    line.split_whitespace().map(str::to_owned).collect()
}

fn parsed(line: &str) -> Result<Vec<(String, Vec<String>)>, String> {
    parse_arguments(&catalog(), &split_args(line))
        .map(|all| all.into_iter().map(|named| (named.resource.kind, named.names)).collect())
        .map_err(|error| error.to_string())
}

#[test]
fn parses_all_argument_forms() {
    let selection = |kind: &str, names: &str| (kind.to_owned(), split_args(names));
    assert_eq!(parsed("po"), Ok(vec![selection("Pod", "")]));
    assert_eq!(parsed("Deployment.apps a b"), Ok(vec![selection("Deployment", "a b")]));
    assert_eq!(parsed("deployments.v1.apps"), Ok(vec![selection("Deployment", "")]));
    assert_eq!(parsed("po/a po/b deploy/c"), Ok(vec![selection("Pod", "a b"), selection("Deployment", "c")]));
    assert_eq!(parsed("all"), Ok(vec![selection("Pod", ""), selection("Deployment", "")]));
    assert!(parsed("").unwrap_err().contains("specify a resource type"));
    assert!(parsed("pod/a b").unwrap_err().contains("TYPE/NAME"));
    assert!(parsed("po,deploy a").unwrap_err().contains("one type"));
    assert!(parsed("deploymnets").unwrap_err().contains("did you mean deployments?"));
    assert!(parsed("ｐｏｄｓ").unwrap_err().contains("ｐｏｄｓ"));
}

#[test]
fn group_disambiguates_resource_names() {
    assert_eq!(catalog().find("ev").unwrap().group, "");
    assert_eq!(catalog().find("events.events.k8s.io").unwrap().group, "events.k8s.io");
    let error = catalog().find_by_kind("v1", "Deployment").unwrap_err().to_string();
    assert!(error.contains("apiVersion") && error.contains("apps/v1"), "{error}");
}

#[test]
fn paths_and_queries_are_escaped() {
    let pod = &catalog().resources[0];
    assert_eq!(pod.object_path("default", "a b"), "/api/v1/namespaces/default/pods/a%20b");
    assert_eq!(pod.collection_path(None), "/api/v1/pods");
    let pairs = [("labelSelector", Some("a in (b,c)".to_owned())), ("watch", None)];
    assert_eq!(query(&pairs), "?labelSelector=a%20in%20%28b%2Cc%29");
}
