//! Shell completion. Subcommands and flags come from clap; resource types, object names and namespaces from the
//! cluster.
//!
//! The completion script runs this binary with the arguments typed so far and [`COMPLETE_ENV`] set, and reads the
//! candidates from its output.

mod line;
mod objects;

use clap::{Arg, Command};
use clap_complete::engine::{ArgValueCompleter, CompletionCandidate, SubcommandCandidates};
use clap_complete::env::{CompleteEnv, Shells};
use raftsman_client::connect::Cluster;
use raftsman_client::kubeconfig::{KubeconfigFiles, Target};
use std::ffi::OsStr;
use std::sync::Arc;
use std::time::Duration;

pub use line::CommandLine;

/// Set to the shell's name by the completion script.
const COMPLETE_ENV: &str = "RAFTSMAN_COMPLETE";
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

/// Lets another crate supply the possible values of an argument.
pub type CandidateProvider = fn(&Arg, &CommandLine) -> Option<Vec<String>>;

/// If the shell requested completion, prints the candidates and exits; otherwise returns. `root` builds the top-level
/// command, and `provider` completes values that are not cluster objects.
pub fn complete_if_requested(root: fn() -> Command, provider: CandidateProvider) {
    let command = move || {
        let line = Arc::new(CommandLine::from_process_args(&root()));
        let verbs = || crate::kubectl::VERBS.iter().map(CompletionCandidate::new).collect();
        attach_completers(root(), &line, provider).add(SubcommandCandidates::new(verbs))
    };
    CompleteEnv::with_factory(command).var(COMPLETE_ENV).complete();
}

/// Returns the completion script for `shell`.
///
/// # Errors
/// Fails if the shell is not supported.
pub fn script(shell: &str, name: &str) -> std::io::Result<String> {
    let shells = Shells::builtins();
    let completer = shells.completer(shell).ok_or_else(|| std::io::Error::other(format!("{shell}: no such shell")))?;
    let mut script = Vec::new();
    completer.write_registration(COMPLETE_ENV, name, name, name, &mut script)?;
    Ok(String::from_utf8_lossy(&script).into_owned())
}

fn attach_completers(command: Command, line: &Arc<CommandLine>, provider: CandidateProvider) -> Command {
    let with_completer = |arg: Arg| {
        let line = Arc::clone(line);
        let definition = arg.clone();
        if arg.get_value_parser().possible_values().is_some() || !arg.get_action().takes_values() {
            return arg;
        }
        arg.add(ArgValueCompleter::new(move |current: &OsStr| complete(&definition, &line, provider, current)))
    };
    command.mut_args(with_completer).mut_subcommands(|inner| attach_completers(inner, line, provider))
}

fn complete(arg: &Arg, line: &CommandLine, provider: CandidateProvider, current: &OsStr) -> Vec<CompletionCandidate> {
    let current = current.to_string_lossy();
    let all = provider(arg, line).or_else(|| cluster_candidates(arg, line, &current)).unwrap_or_default();
    all.into_iter().filter(|candidate| candidate.starts_with(&*current)).map(CompletionCandidate::new).collect()
}

/// Fetches candidates from the cluster. Any error yields `None`.
fn cluster_candidates(arg: &Arg, line: &CommandLine, current: &str) -> Option<Vec<String>> {
    let target: Target = line.flags()?;
    if arg.get_id() == "context" {
        let kubeconfig = KubeconfigFiles::find(target.kubeconfig.as_deref()).ok()?.read().ok()?;
        return Some(kubeconfig.contexts.into_iter().map(|context| context.name).collect());
    }

    let query = objects::CompletionQuery::for_arg(arg, line, current)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().ok()?;
    runtime.block_on(async {
        let lookup = async { query.find(&Cluster::open(&target).await?).await };
        tokio::time::timeout(LOOKUP_TIMEOUT, lookup).await.ok()?.ok()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn generates_script_for_each_shell() {
        for shell in ["bash", "zsh", "fish"] {
            let script = script(shell, "raftsman").unwrap();
            assert!(script.contains(COMPLETE_ENV) && script.contains("raftsman"), "{script}");
        }
        assert!(script("csh", "raftsman").is_err());
    }
}
