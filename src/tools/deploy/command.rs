//! The command line, and the sequence of a run.

use crate::authority::Authority;
use crate::destroy::Destruction;
use crate::execute::Executor;
use crate::input::{Input, StateDir};
use crate::plan::{Plan, Step, UpgradeCheck};
use crate::problem::ensure_none;
use crate::progress::{Progress, warn};
use crate::session::Session;
use anyhow::{Context, bail, ensure};
use clap::Args;
use futures::FutureExt as _;
use futures::future::LocalBoxFuture;
use raftsman_cli::check::UpgradeGate;
use raftsman_client::duration_flags::parse_duration;
use raftsman_client::{out, outln};
use raftsman_util::error::error_chain;
use std::collections::BTreeSet;
use std::io::IsTerminal as _;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

/// Regaining a quorum, changing roles or the membership, and each stage of a timing change need a further plan.
const MAX_PLANS: usize = 7;

/// `raftsman deploy`.
#[derive(Debug, Args)]
pub struct DeployOptions {
    /// The cluster file (see cluster-configs/)
    #[arg(short = 'f', long = "filename", value_name = "FILE")]
    file: PathBuf,
    /// Directory for admin.kubeconfig and a new cluster's CA, as with `raftsman pki init`
    #[arg(short, long, value_name = "DIR", default_value = "raftsman-pki")]
    out: PathBuf,
    /// The raftsman binary to install; repeat for a second CPU architecture [default: this one]
    #[arg(long, value_name = "FILE")]
    binary: Vec<PathBuf>,
    /// Check the hosts and show the plan, but change nothing
    #[arg(long)]
    dry_run: bool,
    /// Remove the whole cluster: reset every host in the file, keeping only backups and local volumes
    #[arg(long, conflicts_with = "overwrite")]
    destroy: bool,
    /// Remove hosts that have left the file, or all with --destroy, without asking
    #[arg(short, long)]
    yes: bool,
    /// Reset this host without asking, if the change of its roles needs that
    #[arg(long, value_name = "HOST", conflicts_with = "destroy")]
    change_roles: Option<String>,
    /// Replace settings and systemd units that were edited on a host
    #[arg(long)]
    overwrite: bool,
    #[command(flatten)]
    gate: UpgradeGate,
    /// How long to wait for each host, drain or disruption budget
    #[arg(long, value_name = "DURATION", default_value = "5m", value_parser = parse_duration)]
    timeout: Duration,
}

/// Makes the hosts match the cluster file.
///
/// # Errors
/// Names each host that failed, the cause, and what to do.
pub fn run(options: &DeployOptions) -> LocalBoxFuture<'_, anyhow::Result<ExitCode>> {
    async move {
        let progress = Progress::start();
        let input = Input::read(&options.file, &options.binary, options.overwrite)?;
        let mut session = Session::new(&input, progress);
        let result =
            if options.destroy { destroy(options, &mut session).await } else { deploy(options, &mut session).await };
        session.close().await;
        result.map(|()| ExitCode::SUCCESS)
    }
    .boxed_local()
}

async fn deploy(options: &DeployOptions, session: &mut Session<'_>) -> anyhow::Result<()> {
    let file = &session.input.file;
    let state = StateDir(options.out.clone());
    let mut warned = BTreeSet::new();
    let mut is_checked = false;

    for number in 1..=MAX_PLANS {
        let local = state.read(&file.cluster)?;
        let planned = session.plan(&local).await;
        let outcome = if number == 1 { "nothing was changed" } else { "the deployment is incomplete" };
        let plan = planned.context(outcome)?;

        plan.warnings.iter().filter(|warning| warned.insert((*warning).clone())).for_each(|warning| warn(warning));
        session.skipped.iter().for_each(|problem| warn(&format!("skipping {}: {}", problem.host, problem.cause)));
        show(&plan);

        // Once a run: stopping at a later plan would leave the cluster half upgraded, with the same findings.
        if let Some(check) = plan.upgrade_check.as_ref().filter(|_| !is_checked) {
            check_upgrade(options.gate, check, session).await.context(outcome)?;

            // A later plan may have a quorum, and must then still refuse a cluster outside the window.
            is_checked = !matches!(check, UpgradeCheck::Impossible(_));
        }

        if options.dry_run {
            outln!("Dry run: nothing was changed.");
            return ensure_none(session.skipped.clone());
        }
        if let Some(question) = open_question(options, &plan) {
            question.ask()?;
        }

        if let Some(cluster_id) = &plan.new_cluster {
            state.create_ca(&file.cluster, cluster_id)?;
            session.open_api(Authority::from_dir(&state.ca_dir())?).await?;
        } else {
            // The cluster may be in use although no run has completed.
            state.mark_used()?;
            // The plan has checked that this ID is the cluster's.
            if local.cluster_id.is_some()
                && local.ca_certificate.is_some()
                && let Err(error) = session.admin()?.authority.update_copy(&state.ca_dir())
            {
                warn(&format!("failed to update the local copy of the CA: {}", error_chain(error.as_ref())));
            }
        }

        // Written first, because it is most needed when a step fails.
        let admin = session.admin()?;
        let kubeconfig =
            admin.authority.kubeconfig(&file.cluster, file.virtual_server().as_deref(), &file.master_servers())?;
        raftsman_pki::write_private(&state.kubeconfig(), &kubeconfig)?;

        let executed = Executor::new(session, admin, options.timeout).execute(&plan.steps).await;
        executed.context("stopped; fix the cause and run the command again to continue")?;
        state.mark_used()?;

        if !plan.is_partial {
            ensure_none(session.skipped.clone()).context(
                "the plan is done, but some hosts were skipped; run the command again once they are reachable",
            )?;
            Executor::new(session, admin, options.timeout).verify().await.context("the final test failed")?;

            session.progress.report(&file.cluster, "all hosts are ready");
            outln!("\nexport KUBECONFIG={}", std::path::absolute(state.kubeconfig())?.display());
            return Ok(());
        }
    }

    bail!("the cluster keeps changing; check it with `raftsman status`, and run the command again")
}

async fn check_upgrade(gate: UpgradeGate, check: &UpgradeCheck, session: &Session<'_>) -> anyhow::Result<()> {
    match check {
        UpgradeCheck::Run { stopped_hosts } => {
            outln!();
            gate.check(&session.admin()?.api, stopped_hosts).await
        }
        UpgradeCheck::Impossible(reason) => gate.skip(reason),
        UpgradeCheck::AfterFullStop => {
            warn("a stopped cluster cannot be checked; run `raftsman check --upgrade` once it has started");
            Ok(())
        }
    }
}

async fn destroy(options: &DeployOptions, session: &mut Session<'_>) -> anyhow::Result<()> {
    let cluster = &session.input.file.cluster;
    let local = StateDir(options.out.clone()).read(cluster)?;
    let destruction = Destruction::plan(session, &local).await.context("nothing was changed")?;

    outln!("Plan:");
    destruction.resets.iter().for_each(|reset| outln!("  {}: erase its pods, store and keys", reset.name));
    destruction.skipped.iter().for_each(|problem| outln!("  {}: skip, as it is unreachable", problem.host));
    if options.dry_run {
        outln!("Dry run: nothing was changed.");
        return Ok(());
    }

    if !options.yes && !destruction.resets.is_empty() {
        Question { removed: format!("the whole cluster {cluster}"), flag: "--yes".to_owned() }.ask()?;
    }
    destruction.execute(session).await?;

    outln!("Cluster {cluster} is removed. Move {} away before you create another.", options.out.display());
    Ok(())
}

fn show(plan: &Plan) {
    if plan.steps.is_empty() {
        outln!("The cluster matches the file.");
        return;
    }
    outln!("Plan:");
    let create = plan.new_cluster.iter().map(|_| "create a new cluster".to_owned());
    create.chain(plan.steps.iter().flat_map(Step::describe)).for_each(|line| outln!("  {line}"));
}

/// What the plan removes and no flag has confirmed. Scripts pass `--yes` routinely, so it resets no host of the file.
fn open_question(options: &DeployOptions, plan: &Plan) -> Option<Question> {
    if let Some(host) = &plan.reinstalled_host {
        let removed = format!("{host} (erasing its pods, store and keys to change its roles)");
        let question = Question { removed, flag: format!("--change-roles {host}") };

        return (options.change_roles != plan.reinstalled_host).then_some(question);
    }

    let removed = plan.steps.iter().filter_map(|step| match step {
        Step::Remove(removal) if removal.stranded_claims.is_empty() => Some(removal.name.clone()),
        Step::Remove(removal) => Some(format!(
            "{} (which has the only copy of the volumes {})",
            removal.name,
            removal.stranded_claims.join(", ")
        )),
        _ => None,
    });
    let names = removed.collect::<Vec<_>>().join(", ");
    if names.is_empty() || options.yes {
        return None;
    }

    Some(Question { removed: names, flag: "--yes".to_owned() })
}

struct Question {
    removed: String,
    /// Confirms the removal without a terminal.
    flag: String,
}

impl Question {
    fn ask(&self) -> anyhow::Result<()> {
        let Self { removed, flag } = self;
        ensure!(std::io::stdin().is_terminal(), "the plan removes {removed} and was not run; confirm it with {flag}");

        out!("Remove {removed}? (y/N): ");
        let mut reply = String::new();
        std::io::stdin().read_line(&mut reply)?;
        ensure!(matches!(reply.trim().to_lowercase().as_str(), "y" | "yes"), "cancelled; the plan was not run");
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::FromArgMatches as _;

    #[test]
    fn role_change_is_confirmed_only_by_naming_its_host() {
        let plan = Plan { reinstalled_host: Some("m2".to_owned()), ..Plan::default() };

        for (flag, asks) in [("--yes", true), ("--change-roles=m1", true), ("--change-roles=m2", false)] {
            let command = DeployOptions::augment_args(clap::Command::new("deploy"));
            let matches = command.try_get_matches_from(["deploy", "-f", "cluster.yaml", flag]).unwrap();
            let options = DeployOptions::from_arg_matches(&matches).unwrap();

            assert_eq!(open_question(&options, &plan).is_some(), asks, "{flag}");
        }
    }
}
