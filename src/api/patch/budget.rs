//! What a JSON patch may make of an object before it is refused.

use super::PatchError;
use crate::bounds::{MAX_BODY_BYTES, expansion_limit};
use crate::value::{DEEPEST, depth_within, size_within};
use json_patch::PatchOperation;
use serde_json::Value;

/// Most list items that the insertions and removals of one patch may shift, all together.
const MAX_SHIFTED_ITEMS: usize = 100_000_000;

/// What is left to one patch.
pub(super) struct Budget<'a> {
    /// The original object and the patch.
    inputs: [&'a Value; 2],
    /// Most bytes to copy and move; a patch of a few lines could otherwise double an object over and over. Measured at the first
    /// copy or move, which most patches do not have.
    copy_limit: Option<usize>,
    copied: usize,
    shifted: usize,
}

impl<'a> Budget<'a> {
    pub(super) fn new(object: &'a Value, patch: &'a Value) -> Self {
        Self { inputs: [object, patch], copy_limit: None, copied: 0, shifted: 0 }
    }

    /// Judges an operation on the object as the operations before it have left it.
    ///
    /// # Errors
    /// 422 if the object would become too deep, or too much would be copied.
    pub(super) fn admit(&mut self, object: &Value, operation: &PatchOperation) -> Result<(), PatchError> {
        match operation {
            PatchOperation::Add(add) => {
                self.shift(object, add.path.as_str())?;
                fits(add.path.as_str(), &add.value)
            }
            PatchOperation::Replace(replace) => fits(replace.path.as_str(), &replace.value),
            PatchOperation::Copy(copy) => self.carry(object, copy.from.as_str(), copy.path.as_str()),
            PatchOperation::Move(mov) => {
                self.shift(object, mov.from.as_str())?;
                self.carry(object, mov.from.as_str(), mov.path.as_str())
            }
            PatchOperation::Remove(remove) => self.shift(object, remove.path.as_str()),
            PatchOperation::Test(_) => Ok(()),
        }
    }

    /// Charges for the list items behind `path`.
    fn shift(&mut self, object: &Value, path: &str) -> Result<(), PatchError> {
        if let Some((parent, last)) = path.rsplit_once('/')
            && let Ok(index) = last.parse::<usize>()
            && let Some(Value::Array(items)) = object.pointer(parent)
        {
            self.shifted += items.len().saturating_sub(index);
        }
        if self.shifted > MAX_SHIFTED_ITEMS {
            return Err(PatchError::unfit(
                "too many insertions and removals in long lists: replace the whole list instead",
            ));
        }
        Ok(())
    }

    fn carry(&mut self, object: &Value, from: &str, to: &str) -> Result<(), PatchError> {
        // What is not there is refused by the operation itself.
        let Some(source) = object.pointer(from) else {
            return Ok(());
        };
        let size = |input: &&Value| size_within(input, MAX_BODY_BYTES).unwrap_or(MAX_BODY_BYTES);
        let limit = *self.copy_limit.get_or_insert_with(|| expansion_limit(self.inputs.iter().map(size).sum()));
        self.copied += size_within(source, limit - self.copied).ok_or_else(|| {
            PatchError::unfit(format!("the operations of this JSON patch may copy and move {limit} bytes at most"))
        })?;
        self.shift(object, to)?;
        fits(to, source)
    }
}

fn fits(path: &str, value: &Value) -> Result<(), PatchError> {
    let above = path.bytes().filter(|byte| *byte == b'/').count();
    match DEEPEST.checked_sub(above).and_then(|left| depth_within(value, left)) {
        Some(_) => Ok(()),
        None => Err(too_deep()),
    }
}

pub(super) fn too_deep() -> PatchError {
    PatchError::unfit(format!("the object would be nested more than {DEEPEST} levels deep"))
}
