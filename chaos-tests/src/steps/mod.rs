//! The steps, in order. Each begins where the last ended, and leaves nothing behind but what the next needs.

mod accounts;
mod autoscaling;
mod backends;
mod backup;
mod bad_input;
mod balancer;
mod browser;
mod by_hand;
mod certificates;
mod cli;
mod control;
mod counting;
mod csi;
mod dashboard;
mod device_driver;
mod devices;
mod diary;
mod expired;
mod extending;
mod failover;
mod families;
mod fencing;
mod file_server;
mod history;
mod ingress;
mod isolation;
mod issuer;
mod job;
mod keeper;
mod learners;
mod local;
mod machine;
mod manual;
mod masters;
mod matrix;
mod members;
mod names;
mod network;
mod node;
mod node_loss;
mod pod_fields;
mod poller;
mod profiles;
mod promises;
mod quota;
mod raw;
mod registry;
mod rounds;
mod sample;
mod scheduled;
mod scheduling;
mod stateful_set;
mod static_pod;
mod storage;
mod trial;
mod upgrade;
mod vip;
mod waiting;
mod watching;

use crate::cluster::Cluster;
use crate::figures::Figures;
use anyhow::Result;

/// A step.
pub type Step = fn(&Cluster, &mut Figures) -> Result<()>;

/// The image of the small pods: built from Debian's busybox.
pub(crate) const BUSYBOX: &str = "raftsman.local/busybox:1";

/// Steps that one cluster takes one after the other, beside other lanes on clusters of their own.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lane {
    /// What a cluster does whose hosts live.
    Life,
    /// Masters die, and whole clusters come and go.
    Deaths,
    /// Nodes and pods die, and masters while something is waited for.
    Losses,
    /// Nodes are cut off for longer than their pods may run; everything loses its power and comes back.
    Fencing,
}

impl Lane {
    /// As the command line names it.
    pub fn named(name: &str) -> Option<Self> {
        match name {
            "life" => Some(Self::Life),
            "deaths" => Some(Self::Deaths),
            "losses" => Some(Self::Losses),
            "fence" => Some(Self::Fencing),
            _ => None,
        }
    }

    /// Its steps with their names.
    pub fn steps(self) -> Vec<(&'static str, Step)> {
        match self {
            Self::Life => life(),
            Self::Deaths => deaths(),
            Self::Losses => losses(),
            Self::Fencing => fencing(),
        }
    }
}

/// All steps with their names.
pub fn all() -> Vec<(&'static str, Step)> {
    [Lane::Life, Lane::Deaths, Lane::Losses, Lane::Fencing].into_iter().flat_map(Lane::steps).collect()
}

fn life() -> Vec<(&'static str, Step)> {
    vec![
        ("masters: every kind through every master", masters::kinds),
        ("masters: every kind by every verb, at the masters in turn", masters::table),
        ("masters: edit, patches, watch", masters::changes),
        ("history: below its floor there is 410, and a way on", expired::below_the_floor),
        ("masters: a broken manifest is refused whole", bad_input::manifests),
        ("node: a pod runs, logs, exec, describe", node::a_pod),
        ("node: exit codes, restarts, limits, volumes", node::lives),
        ("pods: users of their own", pod_fields::users),
        ("pods: variables from a file, debugging with a target", pod_fields::env_files_and_debugging),
        ("pods: runtime classes, full host names, rules for restarts", pod_fields::classes_names_and_rules),
        ("node: an image that is not there", bad_input::images),
        ("node: an image that is private", bad_input::private_images),
        ("node: the agent is killed and no container notices", node::agent_killed),
        ("node: a static pod follows its file, and its mirror follows it", static_pod::follows_its_file),
        ("control: deployments roll out and back", control::deployment),
        ("control: replicas, adoption, collection of garbage", control::replicas),
        ("control: a pod that fits nowhere says why", scheduling::unschedulable),
        ("control: replicas are spread over the nodes", scheduling::spread),
        ("scheduling: simulated nodes run hundreds of pods", profiles::simulated),
        ("statefulset: names, order, updates", stateful_set::life),
        ("storage: claims, volumes, directories", storage::claims),
        ("storage: a driver's volumes, attached, larger, as devices", csi::volumes),
        ("devices: two cards, three pods, and a driver", devices::claims),
        ("job: completions, indexes, limits, policies", job::life),
        ("network: services, DNS, hairpin, node ports", network::services),
        ("network: policies hold back whom they do not name", isolation::policies),
        ("network: policies, every pod to every pod", matrix::policies),
        ("network: a running cluster is told of names outside it", names::outside),
        ("network: check says what works", network::check),
        ("ingress: pods are killed and no client notices", ingress::serves),
        ("api: a kind of one's own, with a schema", extending::kinds),
        ("api: the sample API-Sla, kept by a controller in a pod", promises::kept),
        ("api: webhooks change and refuse", extending::webhooks),
        ("api: a group that another server serves", extending::groups),
        ("autoscaling: by what an adapter of metrics says", autoscaling::by_metrics),
        ("api: a pod's token may what its role says", accounts::tokens),
        ("api: a pod gets its certificate of a signer", certificates::of_a_pod),
        ("api: fifty clients at once and one quota", quota::exact),
        ("cli: our own verbs", cli::verbs),
        ("manual: what it shows works", manual::examples),
        ("sample: two tiers answer through every node", sample::answers),
    ]
}

fn deaths() -> Vec<(&'static str, Step)> {
    vec![
        ("members: leadership goes where it is sent", members::transfer),
        ("members: masters join, are replaced, and go", members::come_and_go),
        ("members: one that only learns serves, votes, and goes", learners::life),
        ("history: lists and watches go on at another master", history::goes_on),
        ("failover: masters are killed", failover::masters),
        ("dashboard: somebody uses it while the leader dies", dashboard::used),
        ("upgrade: another program on every host, and no request fails", upgrade::all_hosts),
        ("local: status, kubeconfig, and up heals what is down", local::life),
        ("local: a machine that will not do is told so in one line", local::bad_machines),
        ("families: pods and Services answer by IPv4 and by IPv6", families::both),
        ("backends: nodes change over while a client counts answers", backends::changed),
        // Not beside a step that makes a cluster: that one could take the addresses which the backup needs.
        ("backup: a new cluster from a file", backup::restored),
        ("backup: a lost quorum is recovered from one master", backup::recovered),
    ]
}

fn losses() -> Vec<(&'static str, Step)> {
    vec![
        ("job: a leader and a pod are killed", job::disturbed),
        ("cli: watches and logs outlive a master", cli::outlives),
        ("vip: the address goes where the leadership goes", vip::moves),
        ("rolling: all masters start again and no request fails", vip::rolling),
        ("statefulset: a lost node keeps its identity", stateful_set::lost_node),
        ("node loss: pods move, the Service forgets the dead", node_loss::moves),
        ("node loss: a node is deleted, and comes back", node_loss::deleted),
        ("storage: a file server dies, and holds up no other pod", file_server::dies),
        ("load balancer: an address outlives its node", balancer::moves),
        ("chaos run: machines elsewhere are broken, and come back", trial::elsewhere),
        ("backup: the leader makes them by itself", scheduled::made),
        ("scheduling: profiles, and a server that has a say", profiles::told),
        ("issuer: its user signs in, and the log says what she asked", issuer::signs_in),
    ]
}

fn fencing() -> Vec<(&'static str, Step)> {
    vec![
        ("fencing: a node is cut off, and nothing runs twice", fencing::cut_off),
        ("fencing: a member of a StatefulSet is given away", fencing::member_given_away),
        ("fencing: all masters are down, and nothing is restarted or moved", fencing::no_masters),
        ("fencing: an overloaded node is not declared dead", fencing::overloaded),
        ("fencing: a power cut of everything", fencing::power_cut),
    ]
}

/// A pod that sleeps, or runs what `command` says, as a manifest.
pub(crate) fn pod(name: &str, command: &str) -> String {
    format!(
        r#"{{"apiVersion":"v1","kind":"Pod","metadata":{{"name":"{name}","labels":{{"app":"{name}"}}}},"spec":{{"terminationGracePeriodSeconds":1,"containers":[{{"name":"main","image":"{BUSYBOX}","command":["sh","-c",{command:?}]}}]}}}}"#
    )
}
