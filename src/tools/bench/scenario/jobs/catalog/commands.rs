//! The verbs of raftsman's CLI beside those of kubectl. The CPU time of the command counts too.

use super::applies::check_applications;
use super::custom_resources::create_groups;
use super::prelude::*;

pub(super) const JOBS: &[Job] = &[
    Job::new("cli-apply", Of(3, "applications"), |trial| Box::pin(apply(trial))).needs(Needs::Cli),
    Job::new("cli-apply-list", Of(200, "variables"), |trial| Box::pin(apply_long_list(trial))).needs(Needs::Cli),
    Job::new("cli-get", Of(50, "pods"), |trial| Box::pin(get(trial, "get pods"))).needs(Needs::Cli),
    Job::new("cli-get-yaml", Of(20, "pods"), |trial| Box::pin(get(trial, "get pods -o yaml"))).needs(Needs::Cli),
    Job::new("cli-get-custom", Among(5, "groups"), |trial| Box::pin(get_custom(trial))).needs(Needs::Cli),
    Job::new("cli-describe", Among(20, "pods"), |trial| Box::pin(describe(trial))).needs(Needs::Cli),
    Job::new("cli-create-delete", Among(50, "Secrets"), |trial| Box::pin(create_and_delete(trial))).needs(Needs::Cli),
    Job::new("cli-scale", Among(10, "Deployments"), |trial| Box::pin(scale(trial))).needs(Needs::Cli),
    Job::new("backup", Of(200, "Secrets"), |trial| Box::pin(back_up(trial))).needs(Needs::Masters),
];

async fn apply(trial: &Trial<'_>) -> Result<Cost> {
    let operation = async |n| {
        trial.write("manifest.yaml", applications(trial.size, n))?;
        trial.cli("apply -f manifest.yaml").await?;
        check_applications(trial, n).await
    };
    trial.measure(operation).await
}

async fn apply_long_list(trial: &Trial<'_>) -> Result<Cost> {
    let operation = async |n: u64| {
        let deployment = deployment_with_variables(trial.size, n);
        trial.write("manifest.json", deployment.to_string())?;

        let applied: Value = serde_json::from_str(&trial.cli("apply -f manifest.json -o json").await?)?;
        ensure!(first_variable(&applied) == n.to_string(), "the variable did not change");
        Ok(())
    };
    trial.measure(operation).await
}

/// Fails unless the command's output has this text.
pub(super) async fn expect_output(trial: &Trial<'_>, command: &str, text: &str) -> Result<()> {
    let output = trial.cli(command).await?;
    ensure!(output.contains(text), "the output of `{command}` lacks {text:?}: {output:.300}");
    Ok(())
}

async fn get(trial: &Trial<'_>, command: &str) -> Result<Cost> {
    trial.api.create_all(trial.size, pending_pod).await?;
    let last = pending_pod(trial.size - 1);

    trial.measure(async |_| expect_output(trial, command, name_of(&last)).await).await
}

/// The command has to find the resource by discovery.
async fn get_custom(trial: &Trial<'_>) -> Result<Cost> {
    create_groups(trial, 1).await?;
    trial.api.create(&widget("wanted", json!({}))).await?;

    trial.measure(async |_| expect_output(trial, "get widgets", "wanted").await).await
}

async fn describe(trial: &Trial<'_>) -> Result<Cost> {
    trial.api.create_all(trial.size, pending_pod).await?;

    trial.measure(async |_| expect_output(trial, "describe pod pod-0", "REVISION").await).await
}

async fn create_and_delete(trial: &Trial<'_>) -> Result<Cost> {
    trial.api.create_all(trial.size, |number| secret(number, 1024)).await?;

    // Each command fails unless the one before it had its effect.
    let operation = async |_| {
        expect_output(trial, "create secret generic login --from-literal=user=alice", "created").await?;
        expect_output(trial, "delete secret login", "deleted").await
    };
    trial.measure(operation).await
}

async fn scale(trial: &Trial<'_>) -> Result<Cost> {
    let numbered = |number| deployment(format!("app-{number}"), 0);
    trial.api.create_all(trial.size, numbered).await?;

    let operation = async |n: u64| {
        let replicas = 1 + n % 2;
        trial.cli(&format!("scale deployment app-0 --replicas={replicas}")).await?;

        let scaled = trial.api.get(&path_of(&numbered(0))).await?;
        ensure!(scaled["spec"]["replicas"] == replicas, "the Deployment was not scaled: {scaled}");
        Ok(())
    };
    trial.measure(operation).await
}

/// A snapshot of etcd is no peer: it copies the database file, whose size earlier jobs have determined.
async fn back_up(trial: &Trial<'_>) -> Result<Cost> {
    trial.api.create_all(trial.size, |number| secret(number, 2048)).await?;
    let cost = trial.measure(async |_| trial.cli("backup cluster.backup --overwrite").await.map(drop)).await?;

    let listing = trial.cli("backup cluster.backup --list").await?;
    let secrets = listing.lines().filter(|line| line.contains("secrets")).flat_map(str::split_whitespace);
    let count = secrets.filter_map(|word| word.parse::<usize>().ok()).max();
    ensure!(count >= Some(trial.size), "the backup lacks Secrets: {listing}");
    Ok(cost)
}
