//! Interns the namespaces of keys. This saves memory, and lets keys compare their namespaces by pointer.

use crate::{Key, ObjectName};
use std::collections::HashSet;
use std::sync::Arc;

/// The set is cleared when it reaches this size, which only affects performance.
const MAX_ENTRIES: usize = 16_384;

#[derive(Clone, Default)]
pub(crate) struct NamespaceInterner(HashSet<Arc<str>>);

impl NamespaceInterner {
    /// Returns `key` with its namespace interned.
    pub(crate) fn intern_key(&mut self, key: &Key) -> Key {
        let Key { resource, object: ObjectName { namespace, name } } = key.clone();
        Key { resource, object: ObjectName { namespace: self.intern(namespace), name } }
    }

    fn intern(&mut self, name: Arc<str>) -> Arc<str> {
        if let Some(interned) = self.0.get(&*name) {
            return interned.clone();
        }
        if self.0.len() >= MAX_ENTRIES {
            self.0.clear();
        }
        self.0.insert(name.clone());
        name
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Resource;

    #[test]
    fn interns_namespaces_up_to_a_limit() {
        let mut interner = NamespaceInterner::default();
        let key = |namespace: &str| Key::new(&Resource::from("pods"), namespace, "a");
        let one = interner.intern_key(&key("default"));
        let two = interner.intern_key(&key("default"));
        assert!(Arc::ptr_eq(&one.object.namespace, &two.object.namespace));
        assert_eq!((one, two), (key("default"), key("default")));
        for n in 0..MAX_ENTRIES * 2 {
            assert_eq!(interner.intern_key(&key(&n.to_string())), key(&n.to_string()));
        }
        assert!(interner.0.len() <= MAX_ENTRIES);
    }
}
