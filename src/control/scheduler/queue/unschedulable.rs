//! Unschedulable pods, grouped so that an event is tested once per template instead of once per pod.

use crate::PodInfo;
use crate::plugins::PluginMask;
use raftsman_state::Key;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;

/// Everything that queueing hints may read of a pod.
#[derive(PartialEq, Eq, Hash)]
struct GroupKey {
    rejected_by: PluginMask,
    /// The addresses of the shared requirements and placement, which the group's representative keeps allocated.
    requirements: usize,
    placement: Option<usize>,
    namespace: Arc<str>,
    labels: Vec<(Arc<str>, Arc<str>)>,
    /// The controller's UID, which determines the default spread constraints.
    controller: Option<Arc<str>>,
}

impl GroupKey {
    fn new(rejected_by: PluginMask, pod: &PodInfo) -> Self {
        Self {
            rejected_by,
            requirements: Arc::as_ptr(&pod.requirements).addr(),
            placement: pod.placement.as_ref().map(|placement| Arc::as_ptr(placement).addr()),
            namespace: pod.key.object.namespace.clone(),
            labels: pod.meta.labels.to_vec(),
            controller: pod.meta.controller().map(|owner| owner.uid.clone()),
        }
    }
}

struct Group {
    representative: Arc<PodInfo>,
    members: HashSet<Key>,
}

#[derive(Default)]
pub struct UnschedulablePods {
    groups: HashMap<GroupKey, Group>,
    len: usize,
}

impl UnschedulablePods {
    pub fn len(&self) -> usize {
        self.len
    }

    pub fn insert(&mut self, rejected_by: PluginMask, pod: &Arc<PodInfo>) {
        let new_group = || Group { representative: pod.clone(), members: HashSet::new() };
        let group = self.groups.entry(GroupKey::new(rejected_by, pod)).or_insert_with(new_group);
        self.len += usize::from(group.members.insert(pod.key.clone()));
    }

    pub fn remove(&mut self, rejected_by: PluginMask, pod: &PodInfo) {
        let key = GroupKey::new(rejected_by, pod);
        let Some(group) = self.groups.get_mut(&key) else { return };
        self.len -= usize::from(group.members.remove(&pod.key));
        if group.members.is_empty() {
            self.groups.remove(&key);
        }
    }

    /// The members of the groups whose representative matches.
    pub fn matching(&self, matches: impl Fn(PluginMask, &PodInfo) -> bool) -> Vec<Key> {
        let groups = self.groups.iter().filter(|(key, group)| matches(key.rejected_by, &group.representative));
        groups.flat_map(|(_, group)| group.members.iter().cloned()).collect()
    }
}
