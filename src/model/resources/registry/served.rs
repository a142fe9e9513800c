//! Lookups among the served kinds.

use super::built_in_strategies;
use crate::kind::Strategy;
use rpds::RedBlackTreeMapSync;
use std::collections::HashMap;
use std::sync::{Arc, LazyLock};

static BUILT_IN: LazyLock<KindTable> = LazyLock::new(|| KindTable::new(built_in_strategies()));

/// The currently served kinds: the built-in ones plus those added by CRDs. On a name conflict, the earlier kind wins.
///
/// Cloning is O(1), and a change to the kinds of one group shares those of all others.
#[derive(Clone, Default)]
pub struct Kinds {
    custom: RedBlackTreeMapSync<&'static str, KindTable>,
}

struct KindTable {
    all: Vec<Arc<dyn Strategy>>,
    /// Indexes into `all` by group, version and plural.
    resources: HashMap<[&'static str; 3], usize>,
    /// By group, version and kind.
    kinds: HashMap<[&'static str; 3], usize>,
    /// By the group and plural under which they are stored: all versions.
    versions: HashMap<[&'static str; 2], Vec<usize>>,
}

impl KindTable {
    fn new(all: Vec<Arc<dyn Strategy>>) -> Self {
        let mut resources = HashMap::new();
        let mut kinds = HashMap::new();
        let mut versions: HashMap<_, Vec<usize>> = HashMap::new();

        for (index, kind) in all.iter().enumerate() {
            let info = kind.info();
            resources.entry([info.group, info.version, info.plural]).or_insert(index);
            kinds.entry([info.group, info.version, info.kind]).or_insert(index);
            versions.entry(kind.stored_resource()).or_default().push(index);
        }

        Self { all, resources, kinds, versions }
    }

    fn by_resource(&self, group: &str, version: &str, plural: &str) -> Option<&Arc<dyn Strategy>> {
        let indexes: &HashMap<[&str; 3], usize> = &self.resources;
        self.all.get(*indexes.get(&[group, version, plural])?)
    }

    fn by_kind(&self, group: &str, version: &str, kind: &str) -> Option<&Arc<dyn Strategy>> {
        let indexes: &HashMap<[&str; 3], usize> = &self.kinds;
        self.all.get(*indexes.get(&[group, version, kind])?)
    }

    fn find_version(
        &self,
        group: &str,
        plural: &str,
        is_wanted: impl Fn(&Arc<dyn Strategy>) -> bool,
    ) -> Option<&Arc<dyn Strategy>> {
        let indexes: &HashMap<[&str; 2], Vec<usize>> = &self.versions;
        indexes.get(&[group, plural])?.iter().filter_map(|index| self.all.get(*index)).find(|kind| is_wanted(kind))
    }
}

/// Every built-in kind.
pub fn all() -> &'static [Arc<dyn Strategy>] {
    &BUILT_IN.all
}

impl Kinds {
    pub fn built_in() -> &'static Self {
        static WITHOUT_CRDS: LazyLock<Kinds> = LazyLock::new(Kinds::default);
        &WITHOUT_CRDS
    }

    /// Replaces the custom kinds of a group.
    pub fn set_group(&mut self, group: &'static str, kinds: Vec<Arc<dyn Strategy>>) {
        if kinds.is_empty() {
            self.custom.remove_mut(group);
        } else {
            self.custom.insert_mut(group, KindTable::new(kinds));
        }
    }

    /// Returns a copy with a few more kinds.
    pub fn with(&self, extra: impl IntoIterator<Item = Arc<dyn Strategy>>) -> Self {
        let mut kinds = self.clone();
        for kind in extra {
            let group = kind.info().group;
            let present = kinds.custom.get(group).into_iter().flat_map(|table| &table.all).cloned();
            let all = present.chain([kind]).collect();
            kinds.set_group(group, all);
        }

        kinds
    }

    /// The built-in kinds, and then the custom ones by group.
    pub fn all(&self) -> impl Iterator<Item = &Arc<dyn Strategy>> {
        all().iter().chain(self.custom.values().flat_map(|table| &table.all))
    }

    fn find<'a>(
        &'a self,
        group: &str,
        lookup: impl Fn(&'a KindTable) -> Option<&'a Arc<dyn Strategy>>,
    ) -> Option<&'a Arc<dyn Strategy>> {
        lookup(&BUILT_IN).or_else(|| lookup(self.custom.get(group)?))
    }

    /// The kind at `/apis/GROUP/VERSION/…/PLURAL` (`group` is empty for core).
    pub fn by_resource(&self, group: &str, version: &str, plural: &str) -> Option<&Arc<dyn Strategy>> {
        self.find(group, |table| table.by_resource(group, version, plural))
    }

    /// The kind that an object names by `apiVersion` and `kind`.
    pub fn by_kind(&self, group: &str, version: &str, kind: &str) -> Option<&Arc<dyn Strategy>> {
        self.find(group, |table| table.by_kind(group, version, kind))
    }

    /// The storage version of a resource.
    pub fn stored(&self, group: &str, plural: &str) -> Option<&Arc<dyn Strategy>> {
        self.find_version(group, plural, |kind| kind.is_stored())
    }

    /// The first wanted one of the kinds whose objects are stored under this group and plural.
    pub fn find_version(
        &self,
        group: &str,
        plural: &str,
        is_wanted: impl Fn(&Arc<dyn Strategy>) -> bool,
    ) -> Option<&Arc<dyn Strategy>> {
        self.find(group, |table| table.find_version(group, plural, &is_wanted))
    }

    /// Resolves user input such as `deploy`, `deployment`, `Deployments`, `deployments.apps` or `deployments.v1.apps`.
    pub fn by_name_or_short(&self, text: &str) -> Option<&Arc<dyn Strategy>> {
        let text = text.to_ascii_lowercase();
        let (name, group) = text.split_once('.').map_or((text.as_str(), None), |(name, group)| (name, Some(group)));
        self.all().find(|strategy| {
            let info = strategy.info();
            let name_matches = info.plural == name
                || info.singular == name
                || info.short_names.contains(&name)
                || info.kind.eq_ignore_ascii_case(name);
            let versioned = format!("{}.{}", info.version, info.group);
            name_matches && group.is_none_or(|group| group == info.group || group == versioned.trim_end_matches('.'))
        })
    }
}
