//! The command line, and the sequence of a run.

use crate::addons;
use crate::authority::Authority;
use crate::destroy::Destruction;
use crate::execute::Executor;
use crate::input::{Input, StateDir};
use crate::plan::{Plan, Step, UpgradeCheck};
use crate::problem::ensure_none;
use crate::progress::{Progress, warn};
use crate::session::Session;
use anyhow::{Context, bail};
use clap::Args;
use futures::FutureExt as _;
use futures::future::LocalBoxFuture;
use raftsman_cli::check::UpgradeGate;
use raftsman_cli::confirm::Question;
use raftsman_client::duration_flags::parse_duration;
use raftsman_client::outln;
use raftsman_util::error::error_chain;
use std::collections::BTreeSet;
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
    /// Remove the hosts, add-ons and gateway that the file lacks, or everything with --destroy, without asking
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

        let removed_addons = addons::removals(session, &plan).await.context(outcome)?;
        for question in open_questions(options, &plan, removed_addons) {
            question.ask().context(outcome)?;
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
        Question::new(format!("the plan removes the whole cluster {cluster}")).ask().context("nothing was changed")?;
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
fn open_questions(options: &DeployOptions, plan: &Plan, removed_addons: Vec<String>) -> Vec<Question> {
    let mut questions = Vec::new();
    let mut removed = removed_addons;

    match &plan.reinstalled_host {
        Some(host) if options.change_roles.as_ref() == Some(host) => {}
        Some(host) => questions.push(Question {
            consequence: format!("the plan removes {host} (erasing its pods, store and keys to change its roles)"),
            flag: format!("--change-roles {host}"),
        }),
        None => removed = removed_hosts(plan).chain(removed).collect(),
    }

    if !removed.is_empty() && !options.yes {
        questions.push(Question::new(format!("the plan removes {}", removed.join(", "))));
    }

    questions
}

fn removed_hosts(plan: &Plan) -> impl Iterator<Item = String> {
    plan.steps.iter().filter_map(|step| match step {
        Step::Remove(removal) if removal.stranded_claims.is_empty() => Some(removal.name.clone()),
        Step::Remove(removal) => Some(format!(
            "{} (which has the only copy of the volumes {})",
            removal.name,
            removal.stranded_claims.join(", ")
        )),
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::FromArgMatches as _;

    fn questions(flag: &str, plan: &Plan, addons: &[&str]) -> Vec<Question> {
        let command = DeployOptions::augment_args(clap::Command::new("deploy"));
        let matches = command.try_get_matches_from(["deploy", "-f", "cluster.yaml", flag]).unwrap();

        open_questions(
            &DeployOptions::from_arg_matches(&matches).unwrap(),
            plan,
            addons.iter().map(|it| (*it).to_owned()).collect(),
        )
    }

    #[test]
    fn role_change_is_confirmed_only_by_naming_its_host() {
        let plan = Plan { reinstalled_host: Some("m2".to_owned()), ..Plan::default() };

        for (flag, asks) in [("--yes", true), ("--change-roles=m1", true), ("--change-roles=m2", false)] {
            assert_eq!(!questions(flag, &plan, &[]).is_empty(), asks, "{flag}");
        }
    }

    #[test]
    fn addons_that_the_file_lacks_are_removed_only_on_confirmation() {
        let mut plan = Plan::default();
        let addons = ["the objects of the add-on db.yaml", "the gateway"];
        let expected = [Question::new("the plan removes the objects of the add-on db.yaml, the gateway")];

        assert_eq!(questions("--overwrite", &plan, &addons), expected);
        assert_eq!(questions("--yes", &plan, &addons), []);

        plan.reinstalled_host = Some("m2".to_owned());
        assert_eq!(questions("--change-roles=m2", &plan, &addons), expected);
    }
}
