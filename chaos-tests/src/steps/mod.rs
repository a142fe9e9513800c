//! The end-to-end steps, in order. Each starts from the state that the previous one left, and leaves behind only what
//! the next one needs.

mod access;
mod addons;
mod alerts;
mod api_extensions;
mod api_sla;
mod autoscaling;
mod backends;
mod backup;
mod bad_input;
mod browser;
mod ca_rotation;
mod certificates;
mod chaos_run;
mod cli;
mod concurrent;
mod controllers;
mod counter_pod;
mod csi;
mod dashboard;
mod dashboard_failures;
mod deploy;
mod device_plugin;
mod devices;
mod dns_config;
mod doc_examples;
mod dra_driver;
mod dual_stack;
mod ecosystem;
mod expired;
mod explore;
mod failover;
mod federation;
mod federation_chaos;
mod federation_helm;
mod federation_manual;
mod federation_membership;
mod federation_placement;
mod federation_services;
mod federation_traffic;
mod fencing;
mod file_server;
mod gateway_api;
mod heartbeat_log;
mod history;
mod hung_masters;
mod idle_connections;
mod ingress;
mod job;
mod kubelet_api;
mod learners;
mod load_balancer;
mod local;
mod local_images;
mod log_retention;
mod log_search;
mod log_shipping;
mod log_sinks;
mod machine;
mod manual;
mod manual_join;
mod mariadb_client;
mod markdown;
mod masters;
mod members;
mod nat;
mod network;
mod network_disk;
mod network_policy;
mod network_policy_matrix;
mod networks;
mod node;
mod node_loss;
mod node_metrics;
mod oidc;
mod output_watcher;
mod paired_writer;
mod pod_faults;
mod pod_fields;
mod poller;
mod postgres;
mod postgres_backup;
mod postgres_client;
mod quota;
mod raw;
mod rebalance;
mod registry;
mod renewal;
mod repair;
pub(crate) mod replicated;
mod replicated_volume;
mod reset;
mod roles;
mod row_writer;
mod s3_backup;
mod sample;
mod scheduled_backup;
mod scheduler_profiles;
mod scheduling;
mod seaweedfs;
mod sequence;
mod service_accounts;
mod short_outage;
mod smoke;
mod ssh_changes;
mod stateful_set;
mod static_pod;
mod storage;
mod streams;
mod support_bundle;
mod systemd;
pub(crate) mod tenants;
mod tiebreaker;
mod up_script;
mod upgrade;
mod vip;
mod volume_backup;
mod volume_backup_quality;
mod volume_fencing;
mod volume_move;

use crate::cluster::Cluster;
use crate::measurements::Measurements;
use anyhow::Result;
use std::fmt;

pub type Step = fn(&Cluster, &mut Measurements) -> Result<()>;

/// The error of a step that this machine cannot run, with the reason. The step counts as skipped, not as passed.
#[derive(Debug)]
pub struct Skipped(&'static str);

impl fmt::Display for Skipped {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0)
    }
}

impl std::error::Error for Skipped {}

/// The image for small test pods, built from Debian's busybox.
pub(crate) const BUSYBOX: &str = "raftsman.local/busybox:1";
/// Exits on SIGTERM, so that a deletion does not take the whole grace period.
const IDLE_COMMAND: &str = "trap exit TERM; sleep 1000 & wait";

/// A sequence of steps. Lanes that change different clusters can run in parallel.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Lane {
    /// The sample through a leader kill, a node loss and a restore. It asserts no latency, so the machine may be busy.
    Smoke,
    /// Normal operation, with all hosts up.
    Life,
    /// Master failures, membership changes and upgrades.
    Deaths,
    /// Deployment and other configurations, on clusters that each step creates for itself.
    Clusters,
    /// Disaster recovery. It must not run in parallel with a step that creates a cluster, which could take the addresses
    /// that a backup needs.
    Restores,
    /// Node and pod failures, and master failures during long-running operations.
    Losses,
    /// Nodes partitioned for longer than their pods may run, and a power loss of the whole cluster.
    #[value(name = "fence")]
    Fencing,
    /// Saturates all CPUs, so it must not run in parallel with a step that asserts a latency.
    Overload,
    /// Several clusters, which each step creates for itself.
    Federation,
    /// Upgrades from the previous release, whose binary is built only on request.
    Upgrade,
    /// The data of each stored format. It needs a binary of each.
    Formats,
    /// Backups to a real object store. It needs SeaweedFS.
    S3,
    /// Log shipping to a real OpenSearch. It must be installed.
    #[value(name = "opensearch")]
    OpenSearch,
    /// PostgreSQL loses its node. Its image is built only on request.
    Postgres,
    /// Third-party programs. Their images are built only on request.
    Ecosystem,
    /// Replicated volumes under faults. It takes over an hour.
    Volumes,
    /// One tenant at its limits while another works.
    Tenants,
    /// The effect and the end of each fault that `raftsman chaos` injects into a pod.
    PodFaults,
    /// `raftsman chaos explore` on applications with planted weaknesses. It takes over an hour on an idle machine.
    Explore,
    /// Helm releases on three clusters under constant requests. It needs Helm.
    Helm,
    /// Stores and masters that hang for longer than a fencing lease.
    Hung,
    /// The tutorial on several networks, and a cloud provider.
    Networks,
    /// Changes to a running cluster over SSH, and its removal.
    Changes,
}

impl Lane {
    /// Whether a failed step leaves nothing for [`Cluster::restore`] to repair.
    pub fn creates_own_clusters(self) -> bool {
        matches!(
            self,
            Self::Clusters
                | Self::Federation
                | Self::Upgrade
                | Self::Formats
                | Self::Volumes
                | Self::Tenants
                | Self::PodFaults
                | Self::Explore
                | Self::Helm
                | Self::Hung
                | Self::Networks
                | Self::Changes
        )
    }

    /// The lane's steps with their names.
    pub fn steps(self) -> Vec<(&'static str, Step)> {
        match self {
            Self::Smoke => smoke::steps(),
            Self::Life => life(),
            Self::Deaths => deaths(),
            Self::Clusters => clusters(),
            Self::Restores => restores(),
            Self::Losses => losses(),
            Self::Fencing => fencing(),
            Self::Overload => vec![("fencing: an overloaded node is not declared dead", fencing::overloaded)],
            Self::Federation => federation(),
            Self::Upgrade => upgrade::from_previous_release(),
            Self::Formats => upgrade::from_stored_formats(),
            Self::S3 => vec![
                ("backup: all masters are restored from SeaweedFS", s3_backup::restore_from_seaweedfs),
                ("backup: PostgreSQL survives the loss of all hosts", postgres_backup::on_local_path),
                ("backup: so does a database on a replicated volume", postgres_backup::on_replicated),
            ],
            Self::OpenSearch => {
                vec![("log shipping: OpenSearch gets a lost node's lines", log_shipping::to_opensearch)]
            }
            Self::Postgres => vec![("postgres: the database survives its node", postgres::survives_its_node)],
            Self::Ecosystem => ecosystem::steps(),
            Self::Volumes => replicated::steps(),
            Self::Tenants => tenants::steps(),
            Self::PodFaults => pod_faults::steps(),
            Self::Explore => explore::steps(),
            Self::Helm => federation_helm::steps(),
            Self::Hung => hung_masters::steps(),
            Self::Networks => networks::steps(),
            Self::Changes => ssh_changes::steps(),
        }
    }
}

/// The steps of the lanes that need nothing but the default images, with their names.
pub fn all() -> Vec<(&'static str, Step)> {
    let lanes = [
        Lane::Deaths,
        Lane::Life,
        Lane::Clusters,
        Lane::Restores,
        Lane::Losses,
        Lane::Fencing,
        Lane::Overload,
        Lane::Federation,
        Lane::Smoke,
    ];
    lanes.into_iter().flat_map(Lane::steps).collect()
}

fn life() -> Vec<(&'static str, Step)> {
    vec![
        ("masters: every kind through every master", masters::kinds),
        ("masters: every kind by every verb, at the masters in turn", masters::verb_matrix),
        ("masters: edit, patches, watch", masters::changes),
        ("masters: an invalid manifest is rejected entirely", bad_input::manifests),
        ("node: a pod runs, logs, exec, describe", node::pod_basics),
        ("node: exit codes, restarts, limits, volumes", node::container_lifecycle),
        ("streams: every byte arrives, over each protocol", streams::deliver_every_byte),
        ("pods: user namespaces", pod_fields::user_namespaces),
        ("pods: env files, debugging with a target container", pod_fields::env_files_and_debugging),
        ("pods: runtime classes, FQDN host names, restart rules", pod_fields::runtime_class_fqdn_and_restart_rules),
        ("node: a missing image", bad_input::images),
        ("node: a private image", bad_input::private_images),
        ("node: killing the agent does not affect containers", node::agent_killed),
        ("node: a static pod and its mirror pod follow the manifest file", static_pod::follows_its_file),
        ("control: deployments roll out and back", controllers::deployment),
        ("control: replicas, adoption, garbage collection", controllers::replicas),
        ("control: an unschedulable pod reports why", scheduling::unschedulable),
        ("control: replicas are spread over the nodes", scheduling::spread),
        ("scheduling: simulated nodes run hundreds of pods", scheduler_profiles::simulated_nodes),
        ("statefulset: names, order, updates", stateful_set::lifecycle),
        ("storage: claims, volumes, directories", storage::claims),
        ("storage: a claim is moved, exported and imported", volume_move::move_export_import),
        ("node: metrics of a pod and its volumes", node_metrics::of_a_pod),
        ("storage: CSI volumes: attach, expand, raw block", csi::volumes),
        ("devices: two cards, three pods, and a driver", devices::claims),
        ("devices: a device plugin, CDI hooks, pod resources", device_plugin::allocation),
        ("job: completions, indexes, limits, policies", job::lifecycle),
        ("network: services, DNS, hairpin, node ports", network::services),
        ("network: policies block unlisted peers", network_policy::policies),
        ("network: policies, every pod to every pod", network_policy_matrix::policies),
        ("network: a running cluster is given external DNS names", dns_config::external_hosts),
        ("network: removed routes, rules and addresses are restored", repair::removed_state),
        ("network: raftsman check reports connectivity", network::check),
        ("ingress: pods are killed and no client notices", ingress::serves_during_pod_kills),
        ("api: a CRD with a schema", api_extensions::custom_resources),
        ("api: the sample API-Sla, reconciled by a controller in a pod", api_sla::controller_enforces_sla),
        ("api: mutating and validating webhooks", api_extensions::webhooks),
        ("api: an aggregated API group", api_extensions::aggregated_api),
        ("autoscaling: custom and external metrics from an adapter", autoscaling::by_metrics),
        ("api: a pod's token is limited by its role", service_accounts::tokens),
        ("access: a kubeconfig for one namespace is granted and revoked", access::grant_and_revoke),
        ("api: the kubelet API delegates authorization", kubelet_api::access),
        ("api: a pod gets its certificate from a signer", certificates::pod_certificate),
        ("api: a quota holds under fifty concurrent clients", quota::concurrent_creates),
        ("cli: kubectl verbs of the raftsman CLI", cli::verbs),
        ("log search: filters, a deleted pod, and who may read what", log_search::filters_and_rights),
        ("manual: the examples work", doc_examples::examples),
        ("sample: both tiers respond through every node", sample::serves_and_recovers),
    ]
}

fn deaths() -> Vec<(&'static str, Step)> {
    vec![
        ("backup: every master has one by default", scheduled_backup::on_by_default),
        ("members: leadership transfer", members::transfer),
        ("members: masters join, are replaced, and leave", members::membership_changes),
        ("members: a learner serves, is promoted, and leaves", learners::lifecycle),
        ("add-ons: edits apply and prune, and a new leader changes nothing", addons::lifecycle),
        ("support bundle: all hosts, no secrets, no quorum needed", support_bundle::collects),
        ("history: lists and watches resume on another master", history::survives_restart),
        ("failover: masters are killed", failover::masters),
        ("dashboard: stays usable while the leader dies", dashboard::user_session),
        (
            "dashboard: no all-clear while a host, the quorum or the token is lost",
            dashboard_failures::gives_no_false_all_clear,
        ),
        ("upgrade: the procedure only, with the same binary on both sides", upgrade::with_same_binary),
        ("local: status, kubeconfig, and up restarts hosts that are down", local::lifecycle),
        ("local: an unsuitable machine gets a one-line error", local::preflight_errors),
    ]
}

fn clusters() -> Vec<(&'static str, Step)> {
    vec![
        ("deploy: a cluster is created, upgraded, resized and changed over SSH", deploy::lifecycle),
        ("backup: each copy of a volume says what it is worth", volume_backup_quality::is_reported),
        ("families: pods and Services respond over IPv4 and IPv6", dual_stack::connectivity),
        ("tiebreaker: it wins only when it must, and hands over", tiebreaker::leads_last),
        ("systemd: readiness, exit statuses and a machine shutdown", systemd::service_lifecycle),
        ("roles: a node works while its master hangs or dies", roles::fail_apart),
        ("rebalance: replicas are spread again when their node returns", rebalance::after_failover),
        ("reset: hosts return to their state before raftsman", reset::hosts),
        ("backends: nodes switch backends under client traffic", backends::switching),
        ("local: up.sh --optimized upgrades every host, and no request fails", up_script::switches_builds),
        ("local: images are unpacked on first use, and load from standard input", local_images::load_and_first_use),
        ("manual: the tutorial's database survives a machine, and is restored", manual::tutorial::keeps_a_database),
        ("manual: a namespace moves from k3s, and back", manual::k3s::moves_a_namespace),
    ]
}

fn restores() -> Vec<(&'static str, Step)> {
    vec![
        ("backup: a new cluster from a file", backup::restore),
        ("backup: a lost quorum is recovered from one master", backup::recover_from_survivor),
        ("backup: all masters are lost, and restored from S3", s3_backup::restore_from_mock),
        (
            "backup: volumes come back as of one instant, in a new claim and a new cluster",
            volume_backup::restore_with_data,
        ),
    ]
}

fn losses() -> Vec<(&'static str, Step)> {
    vec![
        ("job: a leader and a pod are killed", job::disrupted),
        ("cli: watches and logs survive the loss of a master", cli::survives_master_loss),
        ("nat: logs, exec, port-forward and top reach a node that masters cannot dial", nat::tunnels),
        ("vip: the virtual IP follows the leader", vip::failover),
        ("rolling: all masters restart and no request fails", vip::rolling_restart),
        ("statefulset: a lost node keeps its identity", stateful_set::lost_node),
        ("node loss: pods move, and the Service drops their endpoints", node_loss::pods_rescheduled),
        ("node loss: a stopped agent or a short cut costs no emptyDir", short_outage::keeps_empty_dir),
        ("log retention: lines outlive an agent, their pod and their node", log_retention::outlives_pod_and_node),
        ("log shipping: rsyslog gets each line once", log_shipping::to_rsyslog),
        ("load balancer: an address survives the loss of its node", load_balancer::failover),
        ("chaos run: faults on remote machines, and recovery", chaos_run::via_remote_command),
        ("backup: the leader takes scheduled backups", scheduled_backup::taken_and_pruned),
        ("scheduling: profiles and an extender", scheduler_profiles::profiles_and_extender),
        ("issuer: an OIDC user signs in, and the audit log records the requests", oidc::sign_in_and_audit),
        ("certificates: all are renewed, the token key is rotated, and no request fails", renewal::under_load),
        ("certificates: hosts return after expiry", renewal::after_expiry),
        ("CA: the cluster returns after its CA has expired", ca_rotation::after_expiry),
        ("CA: it is rotated and retired, and no request fails", ca_rotation::under_load),
    ]
}

fn fencing() -> Vec<(&'static str, Step)> {
    vec![
        // The first four are here because they mostly wait, like the others.
        ("node loss: a node is deleted, and comes back", node_loss::node_deleted),
        ("alerts: Alertmanager shows a dead node for as long as it is dead", alerts::in_alertmanager),
        ("storage: a dead file server blocks no other pod", file_server::hangs),
        ("history: a compacted revision returns 410, and clients can resume", expired::compacted_revision),
        ("fencing: a node is cut off, and nothing runs twice", fencing::partitioned_node),
        ("fencing: a StatefulSet member is reassigned", fencing::stateful_pod_replaced),
        ("fencing: a replicated volume survives its node", replicated_volume::survives_its_node),
        ("fencing: all masters are down, and nothing is restarted or moved", fencing::control_plane_outage),
        ("fencing: a power cut of the whole cluster", fencing::power_cut),
    ]
}

fn federation() -> Vec<(&'static str, Step)> {
    vec![
        ("federation: clusters join, fall silent, leave and are removed", federation_membership::lifecycle),
        ("federation: Services are exported and imported", federation_services::services),
        ("federation: traffic avoids a lost cluster", federation_traffic::failover),
        ("federation: workloads are placed and fail over", federation_placement::placement),
        ("federation: chaos faults show in the dashboard", federation_chaos::faults_and_dashboard),
    ]
}

/// Returns once `master` has applied every write acknowledged so far, by making a linearizable read. Authentication and
/// authorization use a master's local view, which may lag.
fn catch_up(c: &Cluster, master: &str) -> Result<()> {
    c.field_at(master, "namespace default", ".metadata.uid").map(drop)
}

/// A shell script that prints its TTY and the TTY's size. The client sends the size after the command has started, so
/// the script first waits for `size` (`ROWS COLUMNS`).
fn terminal_script(size: &str) -> String {
    format!(r#"for i in $(seq 30); do sleep 1; stty size | grep -q "{size}" && break; done; tty; stty size"#)
}

/// The manifest of a busybox pod that runs the shell command `command`.
pub(crate) fn pod(name: &str, command: &str) -> String {
    format!(
        r#"{{"apiVersion":"v1","kind":"Pod","metadata":{{"name":"{name}","labels":{{"app":"{name}"}}}},"spec":{{"terminationGracePeriodSeconds":1,"containers":[{{"name":"main","image":"{BUSYBOX}","command":["sh","-c",{command:?}]}}]}}}}"#
    )
}
