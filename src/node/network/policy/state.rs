//! Desired NetworkPolicy state of this node's pods, indexed so that an update costs in proportion to the change.

use crate::interface::IpFamily;
use crate::interface::policy::{AddressSet, Isolation, PolicyUpdate, SetMember};
use crate::policy::model::{Chain, Change, Direction, Lookup, StagedChanges};
use crate::policy::render::render;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::net::IpAddr;
use std::sync::Arc;

/// The policy state of one IP family.
#[derive(Debug)]
pub struct PolicyState {
    family: IpFamily,
    /// Address set slices, by slice name.
    slices: HashMap<String, Arc<AddressSet>>,
    /// The members of each set, with the number of slices that contain each.
    members: HashMap<String, BTreeMap<SetMember, u32>>,
    pods: HashMap<String, Pod>,
    bindings: BTreeMap<(Direction, IpAddr), Chain>,
    chains: HashMap<Chain, KernelObject>,
    sets: HashMap<Lookup, KernelObject>,
    /// The next ID for a set or a chain.
    next_id: u32,
}

#[derive(Debug, Default)]
struct Pod {
    isolation: Option<Arc<Isolation>>,
    /// Addresses of this family. Empty until the pod is attached.
    ips: Vec<IpAddr>,
    /// The pod's policies were deleted; the entry is removed on detach.
    deleted: bool,
}

/// A reference-counted chain or set in the kernel.
#[derive(Debug, Clone, Copy)]
struct KernelObject {
    id: u32,
    refcount: u32,
}

impl PolicyState {
    pub fn new(family: IpFamily) -> Self {
        Self {
            family,
            slices: HashMap::new(),
            members: HashMap::new(),
            pods: HashMap::new(),
            bindings: BTreeMap::new(),
            chains: HashMap::new(),
            sets: HashMap::new(),
            next_id: 1,
        }
    }

    /// Whether no attached pod is isolated.
    pub fn is_unisolated(&self) -> bool {
        self.bindings.is_empty()
    }

    /// The chains in use.
    pub fn chains(&self) -> impl Iterator<Item = &Chain> {
        self.chains.keys()
    }

    /// Applies an update and returns the changes for the kernel.
    pub fn update(&mut self, update: &PolicyUpdate) -> StagedChanges {
        let mut step = StagedChanges::default();
        // Additions first, so that an address that moves between slices never leaves its set.
        for (name, addresses) in &update.addresses {
            if let Some(addresses) = addresses {
                self.set_slice(name, Some(Arc::clone(addresses)), &mut step);
            }
        }

        let absent = update.addresses.iter().filter(|(_, addresses)| addresses.is_none());
        let mut gone: Vec<String> = absent.map(|(name, _)| name.clone()).collect();
        let mut unknown = Vec::new();
        if update.is_full {
            let listed: HashSet<&str> = update.addresses.iter().map(|(name, _)| name.as_str()).collect();
            gone.extend(self.slices.keys().filter(|name| !listed.contains(name.as_str())).cloned());
            let listed: HashSet<&str> = update.pods.iter().map(|(uid, _)| uid.as_str()).collect();
            unknown.extend(self.pods.keys().filter(|uid| !listed.contains(uid.as_str())).cloned());
        }

        for name in gone {
            self.set_slice(&name, None, &mut step);
        }
        for uid in unknown {
            self.set_isolation(&uid, None, &mut step);
        }
        for (uid, isolation) in &update.pods {
            self.set_isolation(uid, isolation.as_ref(), &mut step);
        }

        step
    }

    /// Records the pod's addresses. Idempotent.
    pub fn attach(&mut self, uid: &str, ips: &[IpAddr]) -> StagedChanges {
        let mut step = StagedChanges::default();
        let ips: Vec<IpAddr> = ips.iter().copied().filter(|ip| IpFamily::of(*ip) == self.family).collect();
        let pod = self.pods.entry(uid.to_owned()).or_default();
        let before = std::mem::replace(&mut pod.ips, ips);
        let released = before.iter().filter(|ip| !pod.ips.contains(ip)).copied().collect::<Vec<_>>();
        self.bind_addresses(&released, &[], &mut step);
        self.bind_pod(uid, &mut step);
        step
    }

    /// Removes the pod's addresses.
    pub fn detach(&mut self, uid: &str) -> StagedChanges {
        let mut step = StagedChanges::default();
        if let Some(pod) = self.pods.get_mut(uid) {
            let ips = std::mem::take(&mut pod.ips);
            if pod.deleted || pod.isolation.is_none() {
                self.pods.remove(uid);
            }
            self.bind_addresses(&ips, &[], &mut step);
        }
        step
    }

    /// `isolated` lists what an earlier process isolated. Denies all that traffic for pods whose policies are no longer
    /// known.
    pub fn deny_unknown_pods(&mut self, isolated: &[(Direction, IpAddr)]) {
        let mut closed = Vec::new();
        for (uid, pod) in self.pods.iter_mut().filter(|(_, pod)| pod.isolation.is_none()) {
            let was_isolated = |wanted_direction| {
                isolated.iter().any(|(direction, ip)| *direction == wanted_direction && pod.ips.contains(ip))
            };
            let deny_all = |wanted_direction| was_isolated(wanted_direction).then(Vec::new);
            let isolation =
                Isolation { tenant: None, ingress: deny_all(Direction::Ingress), egress: deny_all(Direction::Egress) };
            if isolation != Isolation::default() {
                closed.push((uid.clone(), isolation));
            }
        }

        for (uid, isolation) in closed {
            if let Some(pod) = self.pods.get_mut(&uid) {
                pod.isolation = Some(Arc::new(isolation));
            }
            self.bind_pod(&uid, &mut StagedChanges::default());
        }
    }

    /// Returns the changes that build the table from scratch.
    pub fn snapshot(&self) -> StagedChanges {
        let mut step = StagedChanges::default();
        let mut sets: Vec<_> = self.sets.iter().collect();
        sets.sort_by_key(|(_, object)| object.id);
        step.prepare.extend(sets.into_iter().map(|(lookup, object)| self.new_set(lookup, object.id)));

        let mut chains: Vec<_> = self.chains.iter().collect();
        chains.sort_by_key(|(_, object)| object.id);
        step.prepare.extend(chains.into_iter().map(|(chain, object)| self.new_chain(chain, object.id)));

        let ips: BTreeSet<IpAddr> = self.bindings.keys().map(|(_, ip)| *ip).collect();
        step.prepare.extend(ips.into_iter().map(Change::AddSelf));
        let bindings = self.bindings.iter().filter_map(|(key, chain)| Some((key, self.chains.get(chain)?.id)));
        step.switch.extend(bindings.map(|((direction, ip), id)| Change::AddBinding(*direction, *ip, id)));

        step
    }

    fn set_slice(&mut self, name: &str, new: Option<Arc<AddressSet>>, step: &mut StagedChanges) {
        let old = match &new {
            Some(new) => self.slices.insert(name.to_owned(), Arc::clone(new)),
            None => self.slices.remove(name),
        };

        let of_family = |slice: &AddressSet| -> Vec<SetMember> {
            slice.members.iter().copied().filter(|member| IpFamily::of(member.ip) == self.family).collect()
        };
        let added = new.as_deref().map(of_family);
        let removed = old.as_deref().map(of_family);

        if let (Some(slice), Some(added)) = (new, added) {
            let members = self.members.entry(slice.set.clone()).or_default();
            let mut newly_present = Vec::new();
            for member in added {
                let slices = members.entry(member).or_default();
                *slices = slices.saturating_add(1);
                if *slices == 1 {
                    newly_present.push(member);
                }
            }
            self.update_kernel_sets(&slice.set, newly_present, Change::AddKey, step);
        }

        if let (Some(slice), Some(removed)) = (old, removed) {
            let Some(members) = self.members.get_mut(&slice.set) else { return };
            let mut newly_absent = Vec::new();
            for member in removed {
                if let Some(slices) = members.get_mut(&member) {
                    *slices = slices.saturating_sub(1);
                    if *slices == 0 {
                        members.remove(&member);
                        newly_absent.push(member);
                    }
                }
            }

            if members.is_empty() {
                self.members.remove(&slice.set);
            }
            self.update_kernel_sets(&slice.set, newly_absent, Change::DeleteKey, step);
        }
    }

    /// Adds the changes for the corresponding kernel sets, if they exist.
    fn update_kernel_sets(
        &self,
        set: &str,
        members: Vec<SetMember>,
        change: fn(u32, SetMember) -> Change,
        step: &mut StagedChanges,
    ) {
        for lookup in [Lookup::Pods(set.to_owned()), Lookup::Endpoints(set.to_owned())] {
            if let Some(object) = self.sets.get(&lookup) {
                let matching = members.iter().filter(|member| belongs_in(&lookup, member));
                step.prepare.extend(matching.map(|member| change(object.id, *member)));
            }
        }
    }

    fn set_isolation(&mut self, uid: &str, isolation: Option<&Arc<Isolation>>, step: &mut StagedChanges) {
        let Some(isolation) = isolation else {
            if let Some(pod) = self.pods.get_mut(uid) {
                pod.deleted = true;
                if pod.ips.is_empty() {
                    self.pods.remove(uid);
                }
            }
            return;
        };

        let pod = self.pods.entry(uid.to_owned()).or_default();
        pod.deleted = false;
        if pod.isolation.as_ref() != Some(isolation) {
            pod.isolation = Some(Arc::clone(isolation));
            self.bind_pod(uid, step);
        }
    }

    /// Binds the pod's addresses to the chains for its policies.
    fn bind_pod(&mut self, uid: &str, step: &mut StagedChanges) {
        let Some(pod) = self.pods.get(uid) else { return };
        let chains = pod.isolation.as_ref().map(|isolation| render(isolation, self.family)).unwrap_or_default();
        let ips = pod.ips.clone();
        self.bind_addresses(&ips, &chains, step);
    }

    /// Binds these addresses to exactly these chains.
    fn bind_addresses(&mut self, ips: &[IpAddr], chains: &[Chain], step: &mut StagedChanges) {
        let mut released = Vec::new();
        for ip in ips {
            let before = self.is_isolated(*ip);
            for direction in [Direction::Ingress, Direction::Egress] {
                let key = (direction, *ip);
                let new = chains.iter().find(|chain| chain.direction == direction);
                if self.bindings.get(&key) == new {
                    continue;
                }

                let id = new.map(|chain| self.acquire_chain(chain, step));
                let old = match new {
                    Some(chain) => self.bindings.insert(key, chain.clone()),
                    None => self.bindings.remove(&key),
                };
                step.switch.extend(old.is_some().then_some(Change::DeleteBinding(direction, *ip)));
                step.switch.extend(id.map(|id| Change::AddBinding(direction, *ip, id)));
                released.extend(old);
            }

            match (before, self.is_isolated(*ip)) {
                (false, true) => step.prepare.push(Change::AddSelf(*ip)),
                (true, false) => step.cleanup.push(Change::DeleteSelf(*ip)),
                _ => {}
            }
        }

        released.iter().for_each(|chain| self.release_chain(chain, step));
    }

    fn is_isolated(&self, ip: IpAddr) -> bool {
        [Direction::Ingress, Direction::Egress].iter().any(|direction| self.bindings.contains_key(&(*direction, ip)))
    }

    fn allocate_id(&mut self) -> u32 {
        let id = self.next_id;
        self.next_id = self.next_id.wrapping_add(1);
        id
    }

    fn acquire_chain(&mut self, chain: &Chain, step: &mut StagedChanges) -> u32 {
        if let Some(object) = self.chains.get_mut(chain) {
            object.refcount = object.refcount.saturating_add(1);
            return object.id;
        }

        for lookup in chain.lookups() {
            if let Some(object) = self.sets.get_mut(lookup) {
                object.refcount = object.refcount.saturating_add(1);
                continue;
            }

            let id = self.allocate_id();
            self.sets.insert(lookup.clone(), KernelObject { id, refcount: 1 });
            step.prepare.push(self.new_set(lookup, id));
        }

        let id = self.allocate_id();
        self.chains.insert(chain.clone(), KernelObject { id, refcount: 1 });
        step.prepare.push(self.new_chain(chain, id));
        id
    }

    fn release_chain(&mut self, chain: &Chain, step: &mut StagedChanges) {
        let Some(id) = release(&mut self.chains, chain) else { return };
        step.cleanup.push(Change::DeleteChain(id, chain.direction));
        for lookup in chain.lookups() {
            if let Some(id) = release(&mut self.sets, lookup) {
                step.cleanup.push(Change::DeleteSet(id, lookup.clone()));
            }
        }
    }

    fn new_set(&self, lookup: &Lookup, id: u32) -> Change {
        let members = match lookup {
            Lookup::Pods(set) | Lookup::Endpoints(set) => self.members.get(set),
            Lookup::Blocks(_) | Lookup::Ports(_) => None,
        };
        let members = members.into_iter().flat_map(BTreeMap::keys).filter(|member| belongs_in(lookup, member));
        Change::AddSet(id, lookup.clone(), members.copied().collect())
    }

    fn new_chain(&self, chain: &Chain, id: u32) -> Change {
        let sets = chain.lookups().filter_map(|lookup| Some(self.sets.get(lookup)?.id)).collect();
        Change::AddChain(id, chain.clone(), sets)
    }
}

/// Drops one reference. Returns the ID if it was the last.
fn release<K: std::hash::Hash + Eq>(all: &mut HashMap<K, KernelObject>, key: &K) -> Option<u32> {
    let object = all.get_mut(key)?;
    object.refcount = object.refcount.saturating_sub(1);
    let last = (object.refcount == 0).then_some(object.id);
    if last.is_some() {
        all.remove(key);
    }
    last
}

fn belongs_in(lookup: &Lookup, member: &SetMember) -> bool {
    matches!((lookup, member.port), (Lookup::Pods(_), None) | (Lookup::Endpoints(_), Some(_)))
}
