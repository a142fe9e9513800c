//! `$(NAME)` and `$$` are expanded in a probe's command, also for a running container.

use super::Rule;
use crate::check::upgrade::report::{Entry, Problem};
use crate::check::upgrade::snapshot::Snapshot;
use crate::check::upgrade::workload::{WORKLOADS, judge_containers};
use raftsman_apimachinery::value::At;
use serde_json::Value;

pub(super) const RULE: Rule = Rule { reads: &[WORKLOADS], judge };

const PROBES: [&str; 3] = ["startupProbe", "livenessProbe", "readinessProbe"];
const REMEDY: &str = "A probe that works with Kubernetes needs no change. Otherwise avoid `$$`, and let a shell read \
                      variables as `$NAME`: one with `valueFrom` expands to nothing.";

/// The author may have meant the expansion, so no entry stops the upgrade.
fn judge(snapshot: &Snapshot) -> Vec<Entry> {
    judge_containers(snapshot, |_, container| {
        let mut problems = Vec::new();

        for probe in PROBES {
            let mut words = container.at(probe).list("exec.command").iter().filter_map(Value::as_str);

            if words.any(|word| is_expanded(word, container)) {
                let text = format!("runs another command as its {probe}, because $(NAME) and $$ are expanded");
                problems.push(Problem::unknown(text, REMEDY));
            }
        }

        problems
    })
}

/// A reference to a name that is not in `env` stays as it is, such as a shell's `$(hostname)`.
fn is_expanded(word: &str, container: &Value) -> bool {
    let mut rest = word;

    while let Some((_, after)) = rest.split_once('$') {
        if after.starts_with('$') {
            return true;
        }

        rest = match after.strip_prefix('(').and_then(|inner| inner.split_once(')')) {
            Some((name, _)) if container.list("env").iter().any(|it| it.text("name") == name) => return true,
            Some((_, tail)) => tail,
            None => after,
        };
    }

    false
}
