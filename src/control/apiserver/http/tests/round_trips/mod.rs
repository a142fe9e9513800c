//! Properties of the API that need no peer, checked on the objects that the differential tests start from, and on
//! generated ones.

mod generate;
mod prune;

use crate::http::client::{Client, TestResponse, client};
use raftsman_apimachinery::value::{At, remove};
use raftsman_resources::kind::Subresource;
use raftsman_resources::{cbor, protobuf, registry};
use rand::SeedableRng;
use rand::rngs::StdRng;
use serde_json::{Value, json};

const SEEDS: &str = include_str!("../../../../../../chaos-tests/differential/seeds.json");

const ENCODINGS: [&str; 4] = ["application/json", "application/yaml", cbor::CONTENT_TYPE, protobuf::CONTENT_TYPE];
/// Custom resources have no Protobuf form.
const CUSTOM_ENCODINGS: [&str; 3] = ["application/json", "application/yaml", cbor::CONTENT_TYPE];

const MAX_PRUNING_ROUNDS: usize = 100;

/// The fields that are not generated, by kind.
const OMITTED_FIELDS: [(&str, &str); 9] = [
    // Admission rejects these without naming them, unless other objects exist.
    ("Pod", "/spec/overhead"),
    ("Pod", "/spec/priority"),
    ("Pod", "/spec/priorityClassName"),
    ("Pod", "/spec/runtimeClassName"),
    ("Pod", "/spec/serviceAccount"),
    ("Pod", "/spec/serviceAccountName"),
    // The server replaces what was applied here, so that applying it again is a change in Kubernetes too.
    ("EndpointSlice", "/endpoints/0/deprecatedTopology"),
    ("Job", "/spec/selector"),
    ("Pod", "/status/podIPs"),
];

pub(super) struct Seed {
    pub collection: String,
    pub path: String,
    pub object: Value,
}

impl Seed {
    pub fn all() -> Vec<Self> {
        let objects: Value = serde_json::from_str(SEEDS).unwrap();
        let mut seeds = Vec::new();
        for (index, kind) in registry::all().iter().enumerate() {
            let info = kind.info();
            let version = info.api_version();
            let versioned = objects.get(format!("{version}/{}", info.kind));
            let Some(mut object) = versioned.or(objects.get(info.kind)).cloned() else { continue };

            let name = object["metadata"]["name"].as_str().map_or(format!("seed-{index}"), str::to_owned);
            object["apiVersion"] = json!(version);
            object["kind"] = json!(info.kind);
            object["metadata"] = json!({ "name": name });

            let root = if info.group.is_empty() { "api" } else { "apis" };
            let scope = if info.namespaced { "/namespaces/differential" } else { "" };
            let collection = format!("/{root}/{version}{scope}/{}", info.plural);
            seeds.push(Self { path: format!("{collection}/{name}"), collection, object });
        }
        seeds
    }

    pub async fn apply(&self, client: &Client) -> TestResponse {
        let path = format!("{}?fieldManager=test", self.path);
        client.send("PATCH", &path, &[("content-type", "application/apply-patch+yaml")], self.object.to_string()).await
    }
}

pub(super) async fn client_for_seeds() -> Client {
    let client = client().await;
    for (path, name) in
        [("/api/v1/namespaces", "differential"), ("/api/v1/namespaces/differential/serviceaccounts", "default")]
    {
        client.send("POST", path, &[], json!({ "metadata": { "name": name } }).to_string()).await;
    }
    client
}

fn random_seed() -> u64 {
    std::env::var("PROPTEST_RNG_SEED").map_or(1, |seed| seed.parse().unwrap())
}

/// Checks an object that was just applied. Returns the first write that changed it.
async fn find_change(client: &Client, applied: &Seed, encodings: &[&str]) -> Option<String> {
    let stored = client.get(&applied.path).await;
    let describe = |write: &str, response: TestResponse| {
        let difference = match response.code {
            200 => first_difference(&stored, &response.json())?,
            _ => format!(": {}", response.json()["message"]),
        };
        Some(format!("{write} of {}: {difference}\n  applied: {}", applied.path, applied.object))
    };

    if let Some(change) = describe("second apply", applied.apply(client).await) {
        return Some(change);
    }

    for encoding in encodings.iter().copied() {
        let read = client.send("GET", &applied.path, &[("accept", encoding)], "").await;
        assert_eq!(read.headers["content-type"], encoding, "{}", applied.path);

        let written = client.send("PUT", &applied.path, &[("content-type", encoding)], read.body).await;
        if let Some(change) = describe(encoding, written) {
            return Some(change);
        }
    }
    None
}

/// Looks at `metadata` last, because any change shows there.
fn first_difference(old: &Value, new: &Value) -> Option<String> {
    match (old, new) {
        _ if old == new => None,
        (Value::Object(old_fields), Value::Object(new_fields)) => {
            let mut names: Vec<&String> = old_fields.keys().chain(new_fields.keys()).collect();
            names.sort_by_key(|name| matches!(name.as_str(), "metadata" | "generation" | "resourceVersion"));

            let name = names.into_iter().find(|name| old_fields.get(*name) != new_fields.get(*name))?;
            let rest = first_difference(&old[name], &new[name]).unwrap_or_else(|| ": null or absent".to_owned());
            Some(format!(".{name}{rest}"))
        }
        (Value::Array(old_items), Value::Array(new_items)) if old_items.len() == new_items.len() => {
            let rest = old_items.iter().zip(new_items).find_map(|(old, new)| first_difference(old, new))?;
            Some(format!("[]{rest}"))
        }
        _ => Some(format!(": {old} became {new}")),
    }
}

fn count_values(value: &Value) -> usize {
    match value {
        Value::Object(fields) => fields.values().map(count_values).sum(),
        Value::Array(items) => items.iter().map(count_values).sum(),
        _ => 1,
    }
}

/// Applies generated objects, and collects the writes that changed them afterwards.
struct Checker {
    client: Client,
    random: StdRng,
    encodings: &'static [&'static str],
    changes: Vec<String>,
    /// The size of all accepted objects, which shows that pruning has left something to check.
    values: usize,
}

impl Checker {
    async fn new(encodings: &'static [&'static str]) -> Self {
        let random = StdRng::seed_from_u64(random_seed());
        Self { client: client_for_seeds().await, random, encodings, changes: Vec::new(), values: 0 }
    }

    /// `generated` has all fields of `base`, and may have a status.
    async fn check(&mut self, base: &Seed, mut generated: Value, has_status_subresource: bool) {
        let status = remove(&mut generated, "status").filter(|_| has_status_subresource);
        self.check_path(base, generated).await;

        if let Some(status) = status {
            let mut identity = base.object.clone();
            identity
                .as_object_mut()
                .unwrap()
                .retain(|name, _| ["apiVersion", "kind", "metadata"].contains(&name.as_str()));
            let mut generated = identity.clone();
            generated["status"] = status;

            let path = format!("{}/status", base.path);
            self.check_path(&Seed { collection: base.collection.clone(), path, object: identity }, generated).await;
        }

        self.client.send("DELETE", &base.path, &[], "").await;
    }

    async fn check_path(&mut self, base: &Seed, generated: Value) {
        let mut candidate = Seed { collection: base.collection.clone(), path: base.path.clone(), object: generated };

        for round in 0.. {
            let response = candidate.apply(&self.client).await;
            if response.code < 300 {
                break;
            }
            assert!(round < MAX_PRUNING_ROUNDS, "{}: {}", candidate.object, response.json());
            prune::prune(&mut self.random, &mut candidate.object, &base.object, &response.json());
        }

        self.values += count_values(&candidate.object);
        self.changes.extend(find_change(&self.client, &candidate, self.encodings).await);
    }

    fn assert_no_changes(&self, min_values: usize) {
        assert!(self.changes.is_empty(), "PROPTEST_RNG_SEED={}\n{}", random_seed(), self.changes.join("\n"));
        assert!(self.values >= min_values, "only {} values were accepted", self.values);
    }
}

#[tokio::test]
async fn applying_again_or_writing_back_in_any_encoding_changes_nothing() {
    let client = client_for_seeds().await;
    let seeds = Seed::all();
    assert!(seeds.len() > 50);

    for seed in seeds {
        let created = seed.apply(&client).await;
        assert_eq!(created.code, 201, "{}", created.json());
        assert_eq!(find_change(&client, &seed, &ENCODINGS).await, None);

        client.send("DELETE", &seed.path, &[], "").await;
    }
}

#[tokio::test]
async fn generated_objects_round_trip() {
    let mut checker = Checker::new(&ENCODINGS).await;

    for seed in Seed::all() {
        let api_version = seed.object.text("apiVersion");
        let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
        let info = registry::by_kind(group, version, seed.object.text("kind")).unwrap().info();

        let mut generated = generate::built_in(&mut checker.random, registry::shape(info), None, &seed.object);
        let metadata = generated["metadata"].as_object_mut().unwrap();
        metadata.retain(|name, _| ["name", "labels", "annotations"].contains(&name.as_str()));
        for (_, pointer) in OMITTED_FIELDS.iter().filter(|(kind, _)| *kind == info.kind) {
            prune::remove(&mut generated, pointer);
        }

        checker.check(&seed, generated, info.has_subresource(Subresource::Status)).await;
    }

    checker.assert_no_changes(600);
}

#[tokio::test]
async fn generated_custom_resources_round_trip() {
    let mut checker = Checker::new(&CUSTOM_ENCODINGS).await;
    let crd: Value = serde_yaml::from_str(include_str!("widgets.yaml")).unwrap();
    establish(&checker.client, &crd).await;

    for number in 0..20 {
        let version = &crd["spec"]["versions"][number % 2];
        let api_version = format!("example.com/{}", version.text("name"));
        let name = format!("widget-{number}");

        let collection = format!("/apis/{api_version}/namespaces/differential/widgets");
        let object = json!({ "apiVersion": api_version, "kind": "Widget", "metadata": { "name": name } });
        let base = Seed { path: format!("{collection}/{name}"), collection, object };

        let mut generated = base.object.clone();
        for (part, schema) in version.map("schema.openAPIV3Schema.properties").unwrap() {
            generated[part] = generate::custom(&mut checker.random, schema);
        }
        checker.check(&base, generated, true).await;
    }

    checker.assert_no_changes(400);
}

/// Creates a CRD and accepts its names, as the leader's controller would.
async fn establish(client: &Client, crd: &Value) {
    let crds = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
    let created = client.send("POST", crds, &[], crd.to_string()).await;
    assert_eq!(created.code, 201, "{}", created.json());

    let conditions = json!([{ "type": "Established", "status": "True" }]);
    let patch = json!({ "status": { "acceptedNames": created.json()["spec"]["names"], "conditions": conditions } });
    let path = format!("{crds}/{}/status", crd.text("metadata.name"));
    let headers = [("content-type", "application/merge-patch+json")];

    let accepted = client.send("PATCH", &path, &headers, patch.to_string()).await;
    assert_eq!(accepted.code, 200, "{}", accepted.json());
}
