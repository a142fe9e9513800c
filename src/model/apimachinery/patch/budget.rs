//! Resource limits for applying a JSON patch.

use super::PatchError;
use crate::bounds::{MAX_BODY_BYTES, expansion_limit};
use crate::value::{MAX_DEPTH, depth_within, size_within};
use json_patch::PatchOperation;
use serde_json::Value;

/// The total number of list items that the insertions and removals of one patch may shift.
const MAX_SHIFTED_ITEMS: usize = 100_000_000;

/// Tracks the work done by one patch.
pub(super) struct Budget<'a> {
    /// The original object and the patch.
    inputs: [&'a Value; 2],
    /// The maximum number of bytes to copy and move; without it a tiny patch could double an object repeatedly.
    /// Computed lazily, because most patches have no copy or move.
    copy_limit: Option<usize>,
    copied: usize,
    shifted: usize,
}

impl<'a> Budget<'a> {
    pub(super) fn new(object: &'a Value, patch: &'a Value) -> Self {
        Self { inputs: [object, patch], copy_limit: None, copied: 0, shifted: 0 }
    }

    /// Charges an operation, given the object as the preceding operations left it.
    ///
    /// # Errors
    ///
    /// 422 if the object would nest too deeply or too much would be copied.
    pub(super) fn charge(&mut self, object: &Value, operation: &PatchOperation) -> Result<(), PatchError> {
        match operation {
            PatchOperation::Add(add) => {
                self.charge_shift(object, add.path.as_str())?;
                check_depth(add.path.as_str(), &add.value)
            }
            PatchOperation::Replace(replace) => check_depth(replace.path.as_str(), &replace.value),
            PatchOperation::Copy(copy) => self.charge_copy(object, copy.from.as_str(), copy.path.as_str()),
            PatchOperation::Move(mov) => {
                self.charge_shift(object, mov.from.as_str())?;
                self.charge_copy(object, mov.from.as_str(), mov.path.as_str())
            }
            PatchOperation::Remove(remove) => self.charge_shift(object, remove.path.as_str()),
            PatchOperation::Test(_) => Ok(()),
        }
    }

    /// Charges for the list items after `path`.
    fn charge_shift(&mut self, object: &Value, path: &str) -> Result<(), PatchError> {
        if let Some((parent, last)) = path.rsplit_once('/')
            && let Ok(index) = last.parse::<usize>()
            && let Some(Value::Array(items)) = object.pointer(parent)
        {
            self.shifted += items.len().saturating_sub(index);
        }
        if self.shifted > MAX_SHIFTED_ITEMS {
            return Err(PatchError::unprocessable(
                "too many insertions and removals in long lists: replace the whole list instead",
            ));
        }
        Ok(())
    }

    fn charge_copy(&mut self, object: &Value, from: &str, to: &str) -> Result<(), PatchError> {
        // The operation itself rejects a missing source.
        let Some(source) = object.pointer(from) else {
            return Ok(());
        };

        let size = |input: &&Value| size_within(input, MAX_BODY_BYTES).unwrap_or(MAX_BODY_BYTES);
        let limit = *self.copy_limit.get_or_insert_with(|| expansion_limit(self.inputs.iter().map(size).sum()));
        self.copied += size_within(source, limit - self.copied).ok_or_else(|| {
            PatchError::unprocessable(format!(
                "the operations of this JSON patch may copy and move {limit} bytes at most"
            ))
        })?;

        self.charge_shift(object, to)?;
        check_depth(to, source)
    }
}

fn check_depth(path: &str, value: &Value) -> Result<(), PatchError> {
    let depth = path.bytes().filter(|byte| *byte == b'/').count();
    match MAX_DEPTH.checked_sub(depth).and_then(|left| depth_within(value, left)) {
        Some(_) => Ok(()),
        None => Err(too_deep()),
    }
}

pub(super) fn too_deep() -> PatchError {
    PatchError::unprocessable(format!("the object would be nested more than {MAX_DEPTH} levels deep"))
}
