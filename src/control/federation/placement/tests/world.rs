//! A hub and three members that run the real controllers. Pods and the network are modelled.

use super::{Hub, MEMBERS, object, request, settings};
use crate::membership::WORKS;
use crate::model::NAMESPACE;
use crate::placement::Operation;
use crate::placement::work::{work_key, work_name};
use raftsman_apimachinery::meta;
use raftsman_apimachinery::value::{At, copy, set};
use raftsman_reconciler::objects::DEPLOYMENTS;
use raftsman_reconciler::templates::MIN_REPLICAS_ANNOTATION;
use raftsman_reconciler::testing::Cluster;
use raftsman_state::Key;
use serde_json::{Value, json};

pub const MIN_REPLICAS: i64 = 2;
pub const MAX_REPLICAS: i64 = 8;

pub fn copy_key() -> Key {
    Key::new(&DEPLOYMENTS, "shop", "web")
}

pub fn image_of(deployment: &Value) -> String {
    deployment.at("spec.template.spec.containers")[0].text("image").to_owned()
}

/// Pods of such an image never become ready.
pub fn is_broken(image: &str) -> bool {
    image.starts_with("broken")
}

/// A member, whose Deployment has the strategy `Recreate`.
#[derive(Default)]
pub struct Site {
    pub cluster: Cluster,
    pub is_cut_off: bool,
    /// No further pod can be scheduled.
    pub is_full: bool,
    has_autoscaler: bool,
    pub ready: i64,
    pub image: String,
}

impl Site {
    fn get(&self, key: &Key) -> Option<Value> {
        self.cluster.view().get(key).is_some().then(|| self.cluster.json(key))
    }

    /// Stops pods at once, and starts up to `starting`.
    pub fn run_pods(&mut self, starting: i64) {
        let Some(deployment) = self.get(&copy_key()) else {
            self.ready = 0;
            return;
        };

        if self.image != image_of(&deployment) {
            self.image = image_of(&deployment);
            self.ready = 0;
        }

        let desired = deployment.int("spec.replicas").unwrap();
        if self.has_autoscaler && desired > MAX_REPLICAS {
            self.cluster.edit(&copy_key(), |live| set(live, "spec.replicas", MAX_REPLICAS));
            return self.run_pods(starting);
        }

        let started = if self.is_full || is_broken(&self.image) { 0 } else { starting };
        self.ready = (self.ready + started).min(desired);

        let timeout = json!({"type": "Progressing", "reason": "ProgressDeadlineExceeded", "message": "timed out"});
        let status = json!({
            "observedGeneration": meta::generation(&deployment),
            "replicas": desired,
            "updatedReplicas": desired,
            "readyReplicas": self.ready,
            "availableReplicas": self.ready,
            "conditions": Vec::from_iter(is_broken(&self.image).then_some(timeout)),
        });
        if deployment["status"] != status {
            self.cluster.edit(&copy_key(), |live| live["status"] = status);
        }
    }

    fn reconcile(&mut self, work: &Key) {
        while let Some(write) = request(&mut self.cluster, work) {
            match write.operation {
                Operation::Apply(manifest) => {
                    self.cluster.put(manifest);
                }
                Operation::Delete => self.cluster.remove(&write.key),
            }
            self.run_pods(0);
        }
    }
}

pub struct World {
    pub hub: Hub,
    pub sites: [Site; 3],
}

fn local_key(template: &Key) -> Key {
    Key::new(&WORKS, NAMESPACE, &work_name(template))
}

fn autoscaler() -> Value {
    let target = json!({"kind": "Deployment", "name": "web"});
    let spec = json!({"scaleTargetRef": target, "minReplicas": MIN_REPLICAS, "maxReplicas": MAX_REPLICAS});

    object("autoscaling/v2", "HorizontalPodAutoscaler", "web", json!({"spec": spec}))
}

impl World {
    pub fn new(policy: Value) -> Self {
        let mut world = Self { hub: Hub::new("Deployment", policy), sites: Default::default() };
        world.run(1, 0);
        world
    }

    /// As in a chart, which leaves `spec.replicas` at its default.
    pub fn add_autoscaler(&mut self) {
        self.hub.select(autoscaler());
        self.set_template("spec.replicas", json!(1));
        self.add_member_autoscalers();
    }

    pub fn add_member_autoscalers(&mut self) {
        let mut autoscaler = autoscaler();
        set(&mut autoscaler, "metadata.namespace", "shop");

        for site in &mut self.sites {
            site.cluster.put(autoscaler.clone());
            site.has_autoscaler = true;
        }
        self.run(1, 0);
    }

    /// Does what a member's autoscaler does when its metrics propose `replicas`.
    pub fn autoscale(&mut self, index: usize, replicas: i64) {
        let live = self.sites[index].cluster.json(&copy_key());
        let reserved: i64 = meta::annotation(&live, MIN_REPLICAS_ANNOTATION).map_or(0, |text| text.parse().unwrap());

        self.scale_copy(index, replicas.max(reserved));
    }

    pub fn scale_copy(&mut self, index: usize, replicas: i64) {
        self.sites[index].cluster.edit(&copy_key(), |live| set(live, "spec.replicas", replicas));
        self.sites[index].run_pods(0);
    }

    pub fn template(&self) -> Value {
        self.hub.cluster.json(&self.hub.workload)
    }

    pub fn set_template(&mut self, path: &str, value: Value) {
        self.hub.cluster.edit(&self.hub.workload, |template| set(template, path, value));
    }

    pub fn set_policy(&mut self, path: &str, value: Value) {
        self.hub.cluster.edit(&self.hub.policy, |policy| set(policy, path, value));
    }

    pub fn release(&mut self, image: &str) {
        let mut containers = self.template().at("spec.template.spec.containers").clone();
        containers[0]["image"] = image.into();
        self.set_template("spec.template.spec.containers", containers);
    }

    /// Copies a Work's spec to a member, which applies it.
    pub fn deliver(&mut self, index: usize, template: &Key) {
        let key = local_key(template);
        let site = &mut self.sites[index];
        site.cluster.time = self.hub.cluster.time;

        if let Some(mut work) = self.hub.work(MEMBERS[index], template).filter(|_| !site.is_cut_off) {
            let local = site.get(&key).unwrap_or_default();
            if local["spec"] != work["spec"] {
                set(&mut work, "metadata.namespace", NAMESPACE);
                set(&mut work, "metadata.uid", Value::Null);
                copy(&mut work, &local, "status");
                site.cluster.put(work);
            }
        }

        site.reconcile(&key);
    }

    /// Copies a Work's status to the hub.
    pub fn report(&mut self, index: usize, template: &Key) {
        let key = local_key(template);
        let site = &mut self.sites[index];
        site.cluster.time = self.hub.cluster.time;
        site.reconcile(&key);

        let hub_key = work_key(MEMBERS[index], key.name());
        if let Some(local) =
            site.get(&key).filter(|_| !site.is_cut_off && self.hub.cluster.view().get(&hub_key).is_some())
        {
            self.hub.cluster.edit(&hub_key, |work| copy(work, &local, "status"));
        }
    }

    /// In each round, every member applies its Works, starts its pods and reports.
    pub fn run(&mut self, rounds: usize, seconds_per_round: u64) {
        for _ in 0..rounds {
            self.hub.wait(seconds_per_round);

            for index in 0..MEMBERS.len() {
                for template in [settings(), self.hub.workload.clone()] {
                    self.deliver(index, &template);
                    self.sites[index].run_pods(100);
                    self.report(index, &template);
                }
            }
        }

        self.hub.wait(0);
    }

    pub fn ready(&self) -> [i64; 3] {
        self.sites.each_ref().map(|site| site.ready)
    }

    pub fn images(&self) -> [&str; 3] {
        self.sites.each_ref().map(|site| site.image.as_str())
    }
}
