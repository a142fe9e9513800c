//! The creation and deletion of namespaces.

use super::prelude::*;

pub(super) const JOBS: &[Job] = &[
    Job::new("namespace-create", Of(5, "namespaces"), |trial| Box::pin(create(trial))),
    Job::new("namespace-delete", Of(50, "objects"), |trial| Box::pin(delete(trial))),
];

fn namespace(number: usize) -> Value {
    object("v1", "Namespace", format!("team-{number}"), json!({}))
}

fn inside(namespace: &Value, mut object: Value) -> Value {
    object["metadata"]["namespace"] = name_of(namespace).into();
    object
}

/// A namespace is usable once it has its service account.
async fn wait_until_usable(trial: &Trial<'_>, namespace: &Value) -> Result<()> {
    let account = inside(namespace, object("v1", "ServiceAccount", "default", json!({})));
    trial.api.wait_until(&account, |_| true).await.map(drop)
}

async fn create(trial: &Trial<'_>) -> Result<Cost> {
    let operation = async {
        for number in 0..trial.size {
            wait_until_usable(trial, &trial.api.create(&namespace(number)).await?).await?;
        }
        Ok(())
    };
    trial.measure_once(operation).await
}

async fn delete(trial: &Trial<'_>) -> Result<Cost> {
    let namespace = trial.api.create(&namespace(0)).await?;
    wait_until_usable(trial, &namespace).await?;

    let content = |number: usize| match number % 5 {
        0 => config_map(format!("settings-{number}"), number),
        1 => secret(number, 1024),
        2 => pending_pod(number),
        3 => widget(format!("widget-{number}"), json!({})),
        _ => service(format!("service-{number}"), "absent"),
    };
    trial.api.create_all(trial.size, |number| inside(&namespace, content(number))).await?;

    let operation = async {
        trial.api.delete(&namespace).await?;
        trial.api.wait_until_gone(&namespace).await
    };
    let cost = trial.measure_once(operation).await?;

    let remaining = trial.api.get(&collection_of(&inside(&namespace, content(0)))).await?;
    ensure!(items_of(&remaining).is_empty(), "ConfigMaps outlived their namespace");
    Ok(cost)
}
