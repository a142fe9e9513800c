//! Changes a host's roles.
//!
//! A master becomes a node as well with a new certificate and a restart. For any other change, one plan removes the host
//! and the next adds it, so that it keeps no key, store or pod of a role that it has lost.

use super::{Cleanup, Observed, Planner, Removal, Step, files, plan};
use crate::observe::ClusterView;
use raftsman_config::{HostConfig, HostEntry, Role};

pub fn needs_reinstall(host: &HostEntry, current: &HostConfig) -> bool {
    let loses_node = current.has_role(Role::Node) && !host.roles.contains(&Role::Node);

    loses_node || current.has_role(Role::Master) != host.roles.contains(&Role::Master)
}

fn after_removal(observed: &Observed, name: &str) -> Observed {
    let mut after = observed.clone();

    if let Some(facts) = after.facts.get_mut(name) {
        facts.config = None;
        facts.deployed_settings = None;
    }
    if let Some(view) = &mut after.view {
        view.members.retain(|member| member.name != name);
        view.nodes.remove(name);
    }

    after
}

impl<'a> Planner<'a> {
    pub(super) fn hosts_to_reinstall(&self) -> Vec<&'a HostEntry> {
        let has_changed = |host: &&HostEntry| {
            let current = self.observed.facts.get(&host.name).and_then(|facts| facts.config.as_ref());
            current.is_some_and(|current| needs_reinstall(host, current))
        };

        self.input.file.hosts.iter().filter(has_changed).collect()
    }

    pub(super) fn reinstall(&mut self, view: &ClusterView) {
        let hosts = self.hosts_to_reinstall();
        let [host] = hosts[..] else {
            for host in &hosts {
                self.fail(&host.name, "is one of several hosts whose roles change", "Change one host in each run.");
            }
            return;
        };

        let name = &host.name;
        if !self.hosts(Role::Master).any(|other| other.name != *name && view.is_master_ready(&other.name)) {
            return self.fail(name, "cannot change its roles without another ready master", "Add a master first.");
        }
        if let Some(down) = view.members.iter().find(|member| member.name != *name && member.ready != Some(true)) {
            let cause = format!("cannot change its roles while master {} is not ready", down.name);
            return self.fail(name, cause, "Start that master, or remove it in a run of its own.");
        }
        if let Some(claims) = view.local_claims.get(name) {
            let cause = format!("cannot change its roles with the only copy of the volumes {}", claims.join(", "));
            return self.fail(name, cause, "Move their data and delete the claims, or change another host.");
        }
        if host.id.is_some() {
            return self.fail(name, "cannot keep its `id` with other roles", "Omit `id`.");
        }
        let Some(binary) = self.observed.binaries.get(name) else { return };

        match plan(self.input, &after_removal(self.observed, name)) {
            Ok(next) => self.plan.upcoming = next.steps,
            Err(problems) => self.problems.extend(problems),
        }

        let mut removal = Removal::new(name, view, Cleanup::Reset(binary.path.clone()));
        if !host.roles.contains(&Role::Master) {
            removal.master_files = files::only_for_masters(self.input);
            self.plan
                .warnings
                .push(format!("{name} keeps its backups, which reveal the Secrets and the CA key; move them away"));
        }

        self.plan.reinstalled_host = Some(name.clone());
        self.push(Step::Remove(removal));
        self.plan
            .warnings
            .push(format!("{name} is removed, and then added with its new roles and only the file's settings"));
        self.plan.is_partial = true;
    }
}
