//! Applies and patches, by the API, kubectl and Helm.

use super::prelude::*;

pub(super) const JOBS: &[Job] = &[
    Job::new("apply-change", Among(20, "Deployments"), |trial| Box::pin(apply_change(trial))),
    Job::new("apply-unchanged", Of(50, "variables"), |trial| Box::pin(apply_unchanged(trial))),
    Job::new("strategic-patch", Of(50, "variables"), |trial| Box::pin(strategic_patch(trial))),
    Job::new("configmap-replace", Of(50, "keys"), |trial| Box::pin(replace_config_map(trial))),
    Job::new("secret-rotate", Among(100, "Secrets"), |trial| Box::pin(rotate_secret(trial))),
    Job::new("kubectl-apply", Of(3, "applications"), |trial| Box::pin(kubectl_apply(trial))).needs(Needs::Kubectl),
    Job::new("helm-install", Of(3, "applications"), |trial| Box::pin(helm_install(trial))).needs(Needs::Helm),
    Job::new("helm-upgrade", Of(3, "applications"), |trial| Box::pin(helm_upgrade(trial))).needs(Needs::Helm),
];

async fn apply_change(trial: &Trial<'_>) -> Result<Cost> {
    trial.api.create_all(trial.size, |number| deployment(format!("other-{number}"), 0)).await?;

    let operation = async |n: u64| {
        let applied = trial.api.apply(&deployment_with_variables(5, n)).await?;
        ensure!(first_variable(&applied) == n.to_string(), "the variable did not change: {applied}");
        Ok(())
    };
    trial.measure(operation).await
}

/// What a GitOps controller does all day.
async fn apply_unchanged(trial: &Trial<'_>) -> Result<Cost> {
    let deployment = deployment_with_variables(trial.size, "same");

    let operation = async |_| {
        let generation = trial.api.apply(&deployment).await?["metadata"]["generation"].take();
        ensure!(generation == 1, "an apply without a change led to generation {generation}");
        Ok(())
    };
    trial.measure(operation).await
}

async fn strategic_patch(trial: &Trial<'_>) -> Result<Cost> {
    let path = path_of(&trial.api.create(&deployment_with_variables(trial.size, "initial")).await?);

    let operation = async |n: u64| {
        let container = json!({ "name": "main", "env": [{ "name": "SETTING_0", "value": n.to_string() }] });
        let patch = json!({ "spec": { "template": { "spec": { "containers": [container] } } } });

        let patched = trial.api.send(Method::PATCH, &path, "application/strategic-merge-patch+json", &patch).await?;
        ensure!(first_variable(&patched) == n.to_string(), "the variable did not change");
        Ok(())
    };
    trial.measure(operation).await
}

async fn replace_config_map(trial: &Trial<'_>) -> Result<Cost> {
    let mut settings = config_map("settings", "initial");
    for number in 0..trial.size {
        settings["data"][format!("file-{number}.conf")] = "option = value\n".repeat(10).into();
    }
    trial.api.create(&settings).await?;

    let operation = async |n: u64| {
        let mut changed = settings.clone();
        changed["data"]["value"] = n.to_string().into();

        let stored = trial.api.send(Method::PUT, &path_of(&settings), JSON, &changed).await?;
        ensure!(stored["data"] == changed["data"], "the data did not change");
        Ok(())
    };
    trial.measure(operation).await
}

async fn rotate_secret(trial: &Trial<'_>) -> Result<Cost> {
    const BYTES: usize = 2048;
    trial.api.create_all(trial.size, |number| secret(number, BYTES)).await?;
    let rotated = secret(0, 0);

    let operation = async |n: u64| {
        let data = secret(trial.size + n as usize, BYTES)["data"].take();
        let stored = trial.api.merge(&rotated, &json!({ "data": data })).await?;
        ensure!(stored["data"] == data, "the data did not change");
        Ok(())
    };
    trial.measure(operation).await
}

async fn kubectl_apply(trial: &Trial<'_>) -> Result<Cost> {
    let operation = async |n| {
        trial.write("manifest.yaml", applications(trial.size, n))?;
        trial.kubectl("apply -f manifest.yaml").await?;
        check_applications(trial, n).await
    };
    trial.measure(operation).await
}

/// Fails unless the last of the [`applications`] has this revision.
pub(super) async fn check_applications(trial: &Trial<'_>, revision: u64) -> Result<()> {
    let last = trial.api.get(&path_of(&last_application(trial))).await?;
    let applied = last["metadata"]["annotations"]["revision"].as_str();

    ensure!(applied == Some(revision.to_string().as_str()), "{} has revision {applied:?}", name_of(&last));
    Ok(())
}

fn last_application(trial: &Trial<'_>) -> Value {
    deployment(format!("app-{}", trial.size - 1), 0)
}

fn write_chart(trial: &Trial<'_>) -> Result<()> {
    trial.write("chart/Chart.yaml", "apiVersion: v2\nname: shop\nversion: 1.0.0\n")?;
    trial.write("chart/templates/all.yaml", applications(trial.size, "{{ .Values.revision }}")).map(drop)
}

async fn helm_install(trial: &Trial<'_>) -> Result<Cost> {
    write_chart(trial)?;

    let operation = async |n| {
        trial.helm(&format!("install shop ./chart --set revision={n}")).await?;
        check_applications(trial, n).await?;

        trial.helm("uninstall shop").await?;
        trial.api.wait_until_gone(&last_application(trial)).await
    };
    trial.measure(operation).await
}

async fn helm_upgrade(trial: &Trial<'_>) -> Result<Cost> {
    write_chart(trial)?;

    let operation = async |n| {
        trial.helm(&format!("upgrade shop ./chart --install --history-max=3 --set revision={n}")).await?;
        check_applications(trial, n).await
    };
    trial.measure(operation).await
}
