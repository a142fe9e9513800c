//! Bindings, which leave most of a pod as raw JSON.

use super::server::{NAMESPACE, Server};
use crate::write::encode::draft;
use crate::write::fixture::{random_text, value};
use crate::write::{Binding, Target, WriteOptions};
use raftsman_apimachinery::value::{copy, set};
use rand::RngExt as _;
use rand::rngs::StdRng;
use serde_json::{Value, json};

/// Creates and binds a pod, if admission allows both. It must be stored as if it had been decoded and encoded whole.
pub(super) async fn compare(server: &Server, pod: &Value, random: &mut StdRng) {
    let options = WriteOptions::default();
    let pods = Target::named("", "v1", "pods", NAMESPACE, "").unwrap();
    let Ok(created) = server.api.create(&server.admin, &pods, pod.clone(), &options).await else { return };

    let mut binding = Binding::to("n");
    if random.random_bool(0.5) {
        binding.labels.insert("zone".to_owned(), json!("z"));
        binding.annotations.insert("note".to_owned(), json!(random_text(random)));
    }
    let name = created.key.name();
    let Ok(bound) = server.api.bind(&server.admin, NAMESPACE, name, &binding, &options).await else { return };

    let actual = value(&bound);
    let mut expected = value(&created);
    set(&mut expected, "spec.nodeName", "n");
    for path in ["metadata.labels", "metadata.annotations", "status.conditions"] {
        copy(&mut expected, &actual, path);
    }
    let expected = draft(&pods.with_name(name), expected).unwrap().at(bound.revision);

    assert_eq!(actual, value(&expected), "{}", server.scenario);
    assert_eq!(bound.meta, expected.meta, "{}", server.scenario);
}
