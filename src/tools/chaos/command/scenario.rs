//! Scenario files: an application, how to judge it, and the faults to inject.

use super::kinds::WARMUP_PERIOD;
use super::probe::ProbeKind;
use super::reference::Reference;
use super::step::{Step, Time};
use super::writes::ID_PLACEHOLDER;
use anyhow::{Context, bail, ensure};
use raftsman_apimachinery::selector::Selector;
use raftsman_apimachinery::yaml;
use serde::{Deserialize, Serialize};
use serde_yaml::Value;
use std::path::Path;
use std::time::Duration;

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default, rename_all = "camelCase")]
pub struct Scenario {
    pub manifests: Vec<String>,
    pub targets: Targets,
    pub ignore_budgets: bool,
    pub probes: Vec<ProbeSpec>,
    pub limits: Limits,
    pub verify: Option<VerifySpec>,
    pub writes: Option<WritesSpec>,
    pub faults: Vec<Step>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Targets {
    pub namespaces: Vec<String>,
    pub selector: Option<String>,
    pub workloads: Vec<Reference>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ProbeSpec {
    pub http: Option<String>,
    pub tcp: Option<String>,
    pub command: Option<String>,
    pub condition: Option<String>,
    pub from: Option<Reference>,
}

impl ProbeSpec {
    pub fn name(&self) -> String {
        let subject = [&self.http, &self.tcp, &self.command, &self.condition].into_iter().flatten().next();
        let origin = self.from.as_ref().map(|from| format!(" from {from}")).unwrap_or_default();
        format!("{}{origin}", subject.map_or("", |subject| subject.trim()))
    }
}

/// What each probe must achieve.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Limits {
    pub answered: Option<f64>,
    pub outage: Option<Time>,
    pub latency: Option<Time>,
    pub timeout: Option<Time>,
}

impl Limits {
    pub fn answered_percent(&self) -> f64 {
        self.answered.unwrap_or(99.0)
    }

    pub fn request_timeout(&self) -> Duration {
        self.timeout.map_or(Duration::from_secs(5), |timeout| timeout.0)
    }
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct VerifySpec {
    pub command: String,
    pub from: Option<Reference>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct WritesSpec {
    pub write: String,
    pub read: String,
    pub from: Option<Reference>,
}

impl Scenario {
    pub fn read(file: &Path) -> anyhow::Result<Self> {
        let mut scenario = Self::parse(&std::fs::read(file)?)?;

        let directory = file.parent().unwrap_or(file);
        for manifest in scenario.manifests.iter_mut().filter(|manifest| manifest.as_str() != "-") {
            *manifest = directory.join(manifest.as_str()).display().to_string();
        }
        Ok(scenario)
    }

    fn parse(bytes: &[u8]) -> anyhow::Result<Self> {
        let text = yaml::decode_text(bytes)?;
        let line_with = |is_wrong: fn(&str) -> bool| text.lines().position(is_wrong).map(|index| index + 1);

        let error = match serde_yaml::from_str::<Option<Self>>(&text) {
            Ok(scenario) => return scenario.context("the file is empty; to use the default faults, name no scenario"),
            Err(error) => error,
        };

        // The parser's own messages for these name a symptom.
        if let Some(cause) = yaml::find_no_break_space(&text) {
            bail!(cause);
        }
        if let Some(line) = line_with(|line| line.starts_with("```")) {
            bail!("line {line}: found a Markdown fence: remove it");
        }
        if let Some(line) = line_with(|line| line.trim_start_matches(' ').starts_with('\t')) {
            bail!("line {line}: found a tab, which YAML does not allow in indentation: use spaces ({error})");
        }
        Err(error.into())
    }

    pub fn write(mut self, file: &Path) -> anyhow::Result<()> {
        let file = std::path::absolute(file)?;
        let directory = file.parent().unwrap_or(&file);
        for manifest in self.manifests.iter_mut().filter(|manifest| manifest.as_str() != "-") {
            let path = std::path::absolute(manifest.as_str())?;
            *manifest = path.strip_prefix(directory).unwrap_or(&path).display().to_string();
        }

        let mut value = serde_yaml::to_value(&self)?;
        prune(&mut value);
        Ok(std::fs::write(&file, serde_yaml::to_string(&value)?)?)
    }

    pub fn has_targets(&self) -> bool {
        !self.manifests.is_empty() || self.targets != Targets::default()
    }

    pub fn checks_data(&self) -> bool {
        self.writes.is_some() || self.verify.is_some()
    }

    pub fn validate(&self) -> anyhow::Result<()> {
        ensure!(
            !self.probes.is_empty() || self.limits.outage.or(self.limits.latency).is_none(),
            "limits: outage and latency apply to probes; add one"
        );
        ensure!((0.0..=100.0).contains(&self.limits.answered_percent()), "limits.answered: expected 0 to 100");
        ensure!(!self.limits.request_timeout().is_zero(), "limits.timeout: must be longer than 0s");

        ensure!(!self.targets.namespaces.iter().any(String::is_empty), "targets.namespaces: a name is empty");
        if let Some(selector) = &self.targets.selector {
            let selector = Selector::parse(selector).context("targets.selector")?;
            ensure!(!selector.is_everything(), "targets.selector is empty; to target all pods, name their namespace");
        }

        for (index, probe) in self.probes.iter().enumerate() {
            ProbeKind::parse(probe).with_context(|| format!("probes[{index}] {:?}", probe.name()))?;
        }
        if let Some(verify) = &self.verify {
            ensure!(!verify.command.trim().is_empty(), "verify.command is empty");
        }
        if let Some(writes) = &self.writes {
            ensure!(writes.write.contains(ID_PLACEHOLDER), "the write command must contain {ID_PLACEHOLDER}");
        }

        for (index, step) in self.faults.iter().enumerate() {
            step.validate().with_context(|| format!("faults[{index}]"))?;
        }
        Ok(())
    }

    /// The faults in order of their start. One without `at` starts `interval` after the previous one ends.
    pub fn timed_faults(&self, lasting: Duration, interval: Duration) -> Vec<Step> {
        let mut steps = self.faults.clone();
        let mut next = WARMUP_PERIOD;
        for step in &mut steps {
            step.at.get_or_insert(Time(next));
            step.lasting.get_or_insert(Time(lasting));
            next = step.end().saturating_add(interval);
        }

        steps.sort_by_key(Step::start);
        steps
    }
}

/// Removes unset fields. Returns whether anything is left.
fn prune(value: &mut Value) -> bool {
    match value {
        Value::Null | Value::Bool(false) => false,
        Value::Sequence(items) => {
            items.retain_mut(prune);
            !items.is_empty()
        }
        Value::Mapping(fields) => {
            fields.retain(|_, field| prune(field));
            !fields.is_empty()
        }
        _ => true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> anyhow::Result<Scenario> {
        let scenario = Scenario::parse(text.as_bytes())?;
        scenario.validate()?;
        Ok(scenario)
    }

    #[test]
    fn a_written_scenario_reads_back() -> anyhow::Result<()> {
        let directory = tempfile::tempdir()?;
        let file = directory.path().join("found.yaml");
        let mut scenario = parse("faults: [{fault: partition, peer: shop/service/db, oneWay: true, for: 1500ms}]")?;
        scenario.manifests.push(directory.path().join("app.yaml").display().to_string());

        scenario.clone().write(&file)?;

        assert_eq!(Scenario::read(&file)?, scenario);
        assert!(std::fs::read_to_string(file)?.starts_with("manifests:\n- app.yaml\nfaults:"));
        Ok(())
    }

    #[test]
    fn errors_name_the_mistake() {
        for (text, expected) in [
            ("", "the file is empty"),
            ("# probes: []\n---\n", "the file is empty"),
            ("```yaml\nprobes: []\n```\n", "line 1: found a Markdown fence"),
            ("limits:\n\toutage: 1s\n", "line 2: found a tab"),
            ("limits:\n\u{a0}\u{a0}outage: 1s\n", "no-break space"),
            ("probe: []", "unknown field `probe`"),
            ("faults: [{for: 1s}]", "missing field `fault`"),
            ("faults: [{fault: pod-kill, latency: 1s}]", "faults[0]: `latency` does not apply"),
            ("faults: [{fault: loss, target: web}]", "expected KIND/NAME"),
            ("probes: [{tcp: 'a:1', command: ls}]", "exactly one"),
            ("targets: {selector: ''}", "selector is empty"),
            ("writes: {write: put, read: get}", "must contain {id}"),
        ] {
            let error = format!("{:#}", parse(text).unwrap_err());
            assert!(error.contains(expected), "{text}: {error}");
        }
    }
}
