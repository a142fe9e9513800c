//! Small values that are derived from an object's JSON and kept for the life of the object.

use std::any::Any;
use std::sync::OnceLock;

/// A list with one value per type. It normally has at most one entry.
#[derive(Default)]
pub(crate) struct Summaries(OnceLock<Box<Entry<dyn Any + Send + Sync>>>);

struct Entry<T: ?Sized> {
    next: Summaries,
    value: T,
}

impl Summaries {
    pub(crate) fn get_or_build<T: Send + Sync + 'static>(&self, build: impl FnOnce() -> T) -> &T {
        let mut slot = self;
        while let Some(entry) = slot.0.get() {
            if let Some(value) = entry.value.downcast_ref::<T>() {
                return value;
            }
            slot = &entry.next;
        }

        let mut new: Option<Box<Entry<dyn Any + Send + Sync>>> =
            Some(Box::new(Entry { next: Self::default(), value: build() }));

        // Another thread may have appended an entry meanwhile, of this type or another.
        loop {
            new = new.and_then(|entry| slot.0.set(entry).err());
            if let Some(entry) = slot.0.get() {
                if let Some(value) = entry.value.downcast_ref::<T>() {
                    return value;
                }
                slot = &entry.next;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn builds_each_type_once() {
        let summaries = Summaries::default();
        assert_eq!((*summaries.get_or_build(|| 1_u8), *summaries.get_or_build(|| "first")), (1, "first"));
        assert_eq!((*summaries.get_or_build(|| 2_u8), *summaries.get_or_build(|| "second")), (1, "first"));
    }
}
