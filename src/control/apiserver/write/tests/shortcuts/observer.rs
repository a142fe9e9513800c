//! Records what admission plugins do.

use crate::admission::{AdmissionContext, AdmissionPlugin};
use crate::webhook_client::PlanError;
use crate::write::Effects;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;

#[derive(Default)]
pub(super) struct Observations {
    pub calls: usize,
    /// The plugins that changed or rejected a write, called a webhook for it, or added to its transaction.
    pub acted: BTreeSet<&'static str>,
}

pub(super) struct Observed {
    pub plugin: Box<dyn AdmissionPlugin>,
    pub observations: Arc<Mutex<Observations>>,
}

impl Observed {
    fn record(&self, has_acted: bool) {
        let mut observations = self.observations.lock();
        observations.calls += 1;
        observations.acted.extend(has_acted.then(|| self.name()));
    }
}

impl AdmissionPlugin for Observed {
    fn name(&self) -> &'static str {
        self.plugin.name()
    }

    fn mutate(&self, review: &mut AdmissionContext<'_>) -> Result<(), PlanError> {
        let before = review.object.clone();
        let result = self.plugin.mutate(review);

        self.record(result.is_err() || *review.object != before);
        result
    }

    fn validate(&self, review: &AdmissionContext<'_>, effects: &mut Effects) -> Result<(), PlanError> {
        let size = |effects: &Effects| effects.compares.len() + effects.ops.len();
        let before = size(effects);
        let result = self.plugin.validate(review, effects);

        self.record(result.is_err() || size(effects) != before);
        result
    }
}
