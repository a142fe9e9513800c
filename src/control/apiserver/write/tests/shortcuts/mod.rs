//! Every shortcut of the write path gives the full path's result, under every admission plugin.
//!
//! The shortcuts are templates of pods and Events, abridged status updates, updates whose spec is not validated, bindings
//! on raw JSON, the caches of admission plugins, and group commit. The registry tests its own validation cache.

mod batches;
mod bindings;
mod creates;
mod observer;
mod server;
mod statuses;

use crate::admission::{Reads, built_in};
use crate::auth::Access;
use crate::config::ApiConfig;
use crate::write::fixture::{pick, random_pod};
use raftsman_apimachinery::patch;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng};
use serde::Deserialize;
use serde_json::{Value, json};
use server::Server;
use std::collections::BTreeSet;
use std::ops::Range;

const INPUTS_FILE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/write/tests/shortcuts/inputs.yaml");

/// An entry of `inputs.yaml`, which describes the fields.
#[derive(Clone, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Input {
    name: String,
    pod: Option<Value>,
    #[serde(default)]
    skips_admission: bool,
    states: Vec<Vec<Value>>,
}

fn seeds(count: u64) -> Range<u64> {
    let first = std::env::var("PROPTEST_RNG_SEED").map_or(1, |seed| seed.parse().unwrap());
    first..first + count
}

/// Takes an input through its states, and compares the same writes in each of them.
async fn run(server: &mut Server, input: &Input, background: Option<&Input>, random: &mut StdRng) {
    for plural in statuses::PLURALS {
        statuses::create(server, plural, random).await;
    }
    if let Some(background) = background {
        server.change(background, &[], &background.states[0]).await;
    }

    let plain_pod = json!({ "spec": { "containers": [{ "name": "c", "image": "i:1" }] } });
    let pods = [plain_pod, random_pod(random)].map(|mut pod| {
        pod["metadata"]["generateName"] = json!("web-");
        input.pod.as_ref().map_or(pod.clone(), |fields| patch::merge(&pod, fields).unwrap())
    });

    let no_objects = Vec::new();
    let states: Vec<&Vec<Value>> = [&no_objects].into_iter().chain(&input.states).chain([&no_objects]).collect();

    for (step, state) in states.iter().enumerate() {
        server.change(input, states[step.saturating_sub(1)], state).await;

        // The first write may find an outdated template, and the second is a copy of the first.
        for _ in 0..2 {
            pods.iter().for_each(|pod| creates::compare(server, "pods", pod));
            creates::compare(server, "events", &creates::usual_event(random));
        }
        for plural in statuses::PLURALS {
            statuses::compare_and_apply(server, plural, "test", random).await;
        }
        bindings::compare(server, &pods[1], random).await;
    }
}

#[tokio::test]
async fn shortcuts_agree_with_the_full_path_while_the_inputs_of_admission_change() {
    let inputs: Vec<Input> = serde_yaml::from_str(&std::fs::read_to_string(INPUTS_FILE).unwrap()).unwrap();
    let seed = seeds(1).start;
    let mut random = StdRng::seed_from_u64(seed);

    let mut idle_plugins = Server::new(seed, "").await.plugin_names();
    let mut shortcuts = 0;

    for input in &inputs {
        // Another input may switch the shortcuts off, so each also runs alone.
        let other = random.random_bool(0.5).then(|| pick(&mut random, &inputs));
        for background in [None].into_iter().chain(other.as_ref().map(Some)) {
            let scenario = format!("{} beside {}", input.name, background.map_or("nothing", |other| &other.name));
            let mut server = Server::new(seed, &scenario).await;

            run(&mut server, input, background, &mut random).await;

            idle_plugins.retain(|name| !server.has_acted(name));
            shortcuts += server.shortcuts;
        }
    }

    let plugins = built_in(&Access::new(&ApiConfig::default()));
    let unrelated: BTreeSet<_> =
        plugins.iter().filter(|plugin| plugin.reads() == Reads::Unrelated).map(|plugin| plugin.name()).collect();
    let misplaced: Vec<_> = idle_plugins.symmetric_difference(&unrelated).collect();
    assert!(
        misplaced.is_empty(),
        "{misplaced:?} must either act on an entry in {INPUTS_FILE}, or declare Reads::Unrelated"
    );
    assert!(shortcuts > 5 * inputs.len(), "only {shortcuts} writes took a shortcut");
}
