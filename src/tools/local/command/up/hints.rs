//! What `raftsman up` suggests once the cluster is ready.

use crate::command::sample;
use crate::plan::LocalCluster;
use raftsman_config::Role;

pub(super) fn next_steps(cluster: &LocalCluster, flags: &str, sample: Option<&sample::Sample>) {
    let file = cluster.kubeconfig();
    raftsman_client::outln!();

    if let Some(sample) = sample {
        raftsman_client::outln!(
            "The sample is available at {} (and at every other node's address, port {}):",
            sample.url,
            sample::PORT
        );
        for line in &sample.page {
            raftsman_client::outln!("  {line}");
        }
        raftsman_client::outln!("{}", sample.storage);
        raftsman_client::outln!();
    }

    raftsman_client::outln!("Try:");
    raftsman_client::outln!("  export KUBECONFIG={}", file.display());
    raftsman_client::outln!("  raftsman get pods -o wide        # or: kubectl get pods -o wide");

    let (verb, explanation) = match cluster.hosts_with_role(Role::Master).count() {
        0 | 1 => ("restart", "pods keep running without their master"),
        _ => ("kill", "the cluster survives the loss of a master"),
    };
    raftsman_client::outln!("  raftsman host {verb} m1{flags} && raftsman status{flags}   # {explanation}");
}
