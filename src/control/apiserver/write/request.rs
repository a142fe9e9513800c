//! What the planners of create, update, patch and apply know about their request, apart from its body.

use super::{Caller, Target, WriteOptions};
use crate::admission::Requester;

#[derive(Clone, Copy)]
pub(super) struct WriteRequest<'a> {
    pub caller: &'a Caller,
    pub target: &'a Target,
    pub options: &'a WriteOptions,
}

impl<'a> WriteRequest<'a> {
    pub(super) fn requester(self) -> Requester<'a> {
        Requester { caller: self.caller, dry_run: self.options.dry_run, warnings: &self.options.warnings }
    }
}
