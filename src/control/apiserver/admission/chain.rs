//! Runs the admission plugins on a write.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apiserver/pkg/admission/chain.go`.

use super::shortcuts::DynamicRules;
use super::{AdmissionContext, AdmissionPlugin, Operation, quota};
use crate::config::ApiConfig;
use crate::webhook_client::PlanError;
use crate::write::{Caller, DeleteOptions, Effects, Target, Warnings, WriteContext};
use raftsman_state::View;
use serde_json::Value;

/// The parts of a request that admission needs.
#[derive(Clone, Copy)]
pub(crate) struct Requester<'a> {
    pub caller: &'a Caller,
    pub dry_run: bool,
    pub warnings: &'a Warnings,
}

/// The enabled plugins, in order. The first that rejects a write or needs a webhook ends a phase.
pub(crate) struct AdmissionChain {
    plugins: Vec<Box<dyn AdmissionPlugin>>,
    dynamic_rules: DynamicRules,
}

impl AdmissionChain {
    /// Keeps the plugins that the configuration does not disable.
    pub(crate) fn new(mut plugins: Vec<Box<dyn AdmissionPlugin>>, config: &ApiConfig) -> Self {
        for name in config.enabled_admission_plugins.iter().filter(|name| !name.is_empty()) {
            if plugins.iter().all(|plugin| plugin.name() != name.as_str()) {
                tracing::warn!(plugin = %name, "cannot enable an unknown admission plugin");
            }
        }

        for name in config.disabled_admission_plugins.iter().filter(|name| !name.is_empty()) {
            if plugins.extract_if(.., |plugin| plugin.name() == name.as_str()).count() == 0 {
                tracing::warn!(plugin = %name, "cannot disable an unknown admission plugin");
            }
        }

        Self { plugins, dynamic_rules: DynamicRules::default() }
    }

    #[cfg(test)]
    pub(crate) fn plugin_names(&self) -> impl Iterator<Item = &'static str> {
        self.plugins.iter().map(|plugin| plugin.name())
    }

    /// Whether a webhook or policy may see a write to the target, which rules out the shortcuts of the write path.
    pub(crate) fn may_read_any_field(&self, view: &View, target: &Target) -> bool {
        self.dynamic_rules.may_match(view, target)
    }

    /// Runs the mutating phase.
    ///
    /// # Errors
    /// See [`AdmissionPlugin::mutate`].
    pub(crate) fn mutate(
        &self,
        context: &WriteContext<'_>,
        requester: Requester<'_>,
        operation: Operation,
        target: &Target,
        object: &mut Value,
        old: Option<&Value>,
    ) -> Result<(), PlanError> {
        if requester.caller.skips_admission {
            return Ok(());
        }
        let mut review = AdmissionContext::new(context, requester, operation, target, object, old);
        self.plugins.iter().try_for_each(|plugin| plugin.mutate(&mut review))
    }

    /// Runs the validating phase and returns the effects to add to the write's transaction.
    ///
    /// # Errors
    /// See [`AdmissionPlugin::validate`].
    pub(crate) fn validate(
        &self,
        context: &WriteContext<'_>,
        requester: Requester<'_>,
        operation: Operation,
        target: &Target,
        object: &mut Value,
        old: Option<&Value>,
    ) -> Result<Effects, PlanError> {
        let mut effects = Effects::default();
        if requester.caller.skips_admission {
            return Ok(effects);
        }

        let review = AdmissionContext::new(context, requester, operation, target, object, old);
        self.plugins.iter().try_for_each(|plugin| plugin.validate(&review, &mut effects))?;
        Ok(effects)
    }

    /// Runs both phases for a delete, and returns the effects to add to its transaction.
    ///
    /// # Errors
    /// See [`AdmissionPlugin::validate`].
    pub(crate) fn admit_delete(
        &self,
        context: &WriteContext<'_>,
        caller: &Caller,
        target: &Target,
        old: &Value,
        options: &DeleteOptions,
    ) -> Result<Effects, PlanError> {
        let mut effects = Effects::default();
        if caller.skips_admission {
            return Ok(effects);
        }

        let requester = Requester { caller, dry_run: options.dry_run, warnings: &options.warnings };
        let mut object = old.clone();
        let mut review = AdmissionContext::new(context, requester, Operation::Delete, target, &mut object, Some(old));
        review.delete_options = Some(options);
        self.plugins.iter().try_for_each(|plugin| plugin.mutate(&mut review))?;

        // A delete cannot change its object.
        review.object.clone_from(old);
        self.plugins.iter().try_for_each(|plugin| plugin.validate(&review, &mut effects))?;

        Ok(effects)
    }

    /// Runs the validating phase for a create whose object already exists. Policies reject it as they would a new
    /// object; quota is skipped because nothing would be consumed.
    ///
    /// # Errors
    /// See [`AdmissionPlugin::validate`].
    pub(crate) fn validate_existing(
        &self,
        context: &WriteContext<'_>,
        requester: Requester<'_>,
        target: &Target,
        object: &mut Value,
    ) -> Result<(), PlanError> {
        let review = AdmissionContext::new(context, requester, Operation::Create, target, object, None);
        let mut plugins = self.plugins.iter().filter(|plugin| plugin.name() != quota::ResourceQuota.name());
        plugins.try_for_each(|plugin| plugin.validate(&review, &mut Effects::default()))
    }
}

impl<'a> AdmissionContext<'a> {
    fn new(
        context: &'a WriteContext<'a>,
        requester: Requester<'a>,
        operation: Operation,
        target: &'a Target,
        object: &'a mut Value,
        old: Option<&'a Value>,
    ) -> Self {
        let Requester { caller, dry_run, warnings } = requester;

        Self {
            context,
            config: context.config,
            user: &caller.user,
            is_client: caller.is_client,
            access: context.access,
            operation,
            target,
            object,
            old,
            dry_run,
            warnings,
            delete_options: None,
            reinvocable_policies: Vec::new(),
        }
    }
}
