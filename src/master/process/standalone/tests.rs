use super::*;
use raftsman_apiserver::write::DeleteOptions;
use serde_json::json;
use std::time::Duration;

#[tokio::test]
async fn namespace_is_deleted_while_an_extension_server_is_registered() {
    let config = StandaloneConfig {
        address: SocketAddr::from(([127, 0, 0, 1], 0)),
        network: NetworkConfig::default(),
        controllers: vec!["namespace-controller".to_owned()],
        disabled_admission_plugins: Vec::new(),
        enabled_admission_plugins: Vec::new(),
        simulated_nodes: 0,
        tls: None,
        token_key: None,
        token_issuer: None,
    };
    let pki = tempfile::tempdir().unwrap();
    let ca = CertificateAuthority::load_or_generate(pki.path(), "test").unwrap();
    let credentials = HostCredentials::from(issue_host(&ca, config.address).unwrap());
    let nodes = Arc::new(NodeClients::new(credentials.clone()));
    let api = open_api(&config, 6443, pki.path().join("sa.key"), nodes.clone()).await.unwrap();

    let caller = Caller::system("system:test", "test");
    let options = WriteOptions::default();
    let namespaces = Target::named("", "v1", "namespaces", "", "").unwrap();
    let namespace = api.create(&caller, &namespaces, json!({ "metadata": { "name": "x" } }), &options).await.unwrap();

    // A server inside the deleted namespace is not called.
    let services = Target::named("apiregistration.k8s.io", "v1", "apiservices", "", "").unwrap();
    let service = json!({
        "metadata": { "name": "v1.example.com" },
        "spec": {
            "group": "example.com", "version": "v1", "groupPriorityMinimum": 100, "versionPriority": 100,
            "service": { "namespace": "x", "name": "server", "port": 443 },
        },
    });
    api.create(&caller, &services, service, &options).await.unwrap();
    api.delete(&caller, &namespaces.with_name("x"), &DeleteOptions::default()).await.unwrap();

    let _controllers = controllers::spawn(&config, &api, &nodes, credentials, pki.path()).unwrap();
    let deletion = async {
        while api.store().view().get(&namespace.key).is_some() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };

    assert!(tokio::time::timeout(Duration::from_secs(60), deletion).await.is_ok());
}
