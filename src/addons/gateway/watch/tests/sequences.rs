//! Compares a replica that follows generated changes with one that plans everything each time.

use crate::plan::gateway::services::ServiceAction;
use crate::plan::ownership::record::Ownership;
use crate::watch::reflector::Change;
use crate::watch::tests::objects::{self, Choices, NAMESPACES};
use crate::watch::tests::{Replica, outcome, record_object};
use proptest::prelude::*;
use serde_json::{Value, json};
use std::collections::BTreeMap;

const AMPLE_MEMORY: usize = 512 << 20;
const SMALL_MEMORY: usize = 1 << 20;
const TINY_MEMORY: usize = 384 << 10;
/// With the smaller ones, namespaces reach their limits and the total.
const MEMORY_SIZES: [usize; 5] = [AMPLE_MEMORY, AMPLE_MEMORY, 4 << 20, SMALL_MEMORY, TINY_MEMORY];

type Generate = fn(&mut Choices) -> Value;

struct Cluster {
    updated: Replica,
    reference: Replica,
    /// By kind, namespace and name, in lowercase.
    objects: BTreeMap<[String; 3], Value>,
    version: usize,
}

impl Cluster {
    fn new(memory_bytes: usize) -> Self {
        let replica = || Replica::new(memory_bytes);
        let mut cluster = Self { updated: replica(), reference: replica(), objects: BTreeMap::new(), version: 0 };

        objects::referenced().into_iter().for_each(|object| cluster.put(object));
        cluster
    }

    fn put(&mut self, mut object: Value) {
        self.version += 1;
        object["metadata"]["resourceVersion"] = json!(self.version.to_string());
        self.updated.put(&object);
        self.reference.put(&object);

        let key = [&object["kind"], &object["metadata"]["namespace"], &object["metadata"]["name"]];
        self.objects.insert(key.map(|part| part.as_str().unwrap_or_default().to_lowercase()), object);
    }

    fn delete_any(&mut self, choices: &mut Choices) {
        let Some(key) = self.objects.keys().nth(choices.below(self.objects.len().max(1))).cloned() else { return };
        let object = self.objects.remove(&key).unwrap();

        self.updated.apply(&object, Change::Delete);
        self.reference.apply(&object, Change::Delete);
    }

    /// Does what the leader would, and gives new Services an address.
    fn write_statuses_and_services(&mut self) {
        let writes = self.updated.writes.clone();

        for change in writes.statuses.iter() {
            let is_target = |[kind, namespace, name]: &[String; 3]| {
                let suffix = change.plural.strip_prefix(kind.as_str());
                (matches!(suffix, Some("s" | "es"))
                    || (kind == "backendtlspolicy" && change.plural == "backendtlspolicies"))
                    && *namespace == change.name.namespace
                    && *name == change.name.name
            };
            if let Some(mut object) =
                self.objects.iter().find(|(key, _)| is_target(key)).map(|(_, object)| object.clone())
            {
                object["status"] = change.value();
                self.put(object);
            }
        }

        for change in writes.services.iter() {
            if let ServiceAction::Create(service) | ServiceAction::Patch(service) = &change.action {
                let mut service = service.clone();
                service["metadata"]["namespace"] = json!(change.name.namespace);
                service["metadata"]["name"] = json!(change.name.name);
                service["metadata"]["annotations"].as_object_mut().unwrap().retain(|_, value| !value.is_null());
                service["status"] = json!({ "loadBalancer": { "ingress": [{ "ip": "192.0.2.9" }] } });
                self.put(service);
            }
        }
    }

    /// Another replica may have decided otherwise.
    fn write_record(&mut self, choices: &mut Choices) {
        let mut record = self.updated.record();
        if choices.one_in(3) {
            let owner = choices.pick(&NAMESPACES).to_owned();
            let host = choices.pick(&["one.test", "x.sub.test"]).to_owned();
            record.addresses.entry(String::new()).or_default().insert(host, Ownership { owner });
        }
        if choices.one_in(6) {
            record.auth_services.insert(("a".to_owned(), "web.b".to_owned()));
        }

        self.put(record_object(&record));
    }

    fn change(&mut self, choices: &mut Choices, generate: Generate) {
        match choices.below(16) {
            0..=1 => self.delete_any(choices),
            2..=3 => self.write_statuses_and_services(),
            4 => self.write_record(choices),
            _ => self.put(generate(choices)),
        }
    }

    /// Each seed stands for the changes between two plans.
    fn check(mut self, seeds: Vec<u64>, generate: Generate) -> Result<(), TestCaseError> {
        for (step, seed) in seeds.into_iter().enumerate() {
            let mut choices = Choices(seed);
            for _ in 0..choices.pick(&[1, 1, 2, 4]) {
                self.change(&mut choices, generate);
            }

            let unplanned = (!self.updated.plan_if_requested()).then(|| outcome::describe(&self.updated));
            if unplanned.is_some() {
                self.updated.plan();
            }
            self.reference.plan_everything();

            let updated = outcome::describe(&self.updated);
            let reference = outcome::describe(&self.reference);
            for (updated, reference) in updated.iter().zip(&reference) {
                prop_assert!(updated == reference, "step {}:\n{}\n{}", step, updated, reference);
            }
            prop_assert_eq!(updated.len(), reference.len());

            // Warnings and conflicts list recorded hosts first, so the next plan may order them differently.
            let served = ..updated.len() - 3;
            let is_unchanged = unplanned.is_none_or(|unplanned| unplanned.get(served) == updated.get(served));
            prop_assert!(is_unchanged, "step {} has requested no plan", step);
        }

        Ok(())
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 32, max_shrink_iters: 64, ..ProptestConfig::default() })]

    #[test]
    fn an_updated_plan_equals_a_plan_of_everything(
        memory_bytes in prop::sample::select(&MEMORY_SIZES[..]),
        seeds in prop::collection::vec(any::<u64>().no_shrink(), 20..80),
    ) {
        Cluster::new(memory_bytes).check(seeds, objects::any)?;
    }

    #[test]
    fn the_same_claims_are_dropped_as_in_a_plan_of_everything(
        memory_bytes in prop::sample::select(vec![SMALL_MEMORY, TINY_MEMORY]),
        seeds in prop::collection::vec(any::<u64>().no_shrink(), 15..30),
    ) {
        Cluster::new(memory_bytes).check(seeds, objects::many_claims)?;
    }

    #[test]
    fn tenants_get_the_same_room_for_hosts_as_in_a_plan_of_everything(
        seeds in prop::collection::vec(any::<u64>().no_shrink(), 5..20),
    ) {
        let mut cluster = Cluster::new(AMPLE_MEMORY);
        cluster.put(objects::tenant("a"));

        cluster.check(seeds, objects::tenant_or_hosts)?;
    }
}
