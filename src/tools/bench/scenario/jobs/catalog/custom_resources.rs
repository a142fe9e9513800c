//! Custom resources and their definitions, discovery and OpenAPI.

use super::prelude::*;

pub(super) const JOBS: &[Job] = &[
    Job::new("cr-create", Among(100, "resources"), |trial| Box::pin(create(trial))),
    Job::new("cr-status", Among(100, "resources"), |trial| Box::pin(update_status(trial))),
    Job::new("cr-select", Among(100, "resources"), |trial| Box::pin(select(trial))),
    Job::new("cr-list", Of(100, "resources"), |trial| Box::pin(list(trial))),
    Job::new("crd-install", Among(10, "CRDs of its group"), |trial| Box::pin(install(trial, GROUP))),
    Job::new("crd-install-other", Among(10, "CRDs of a group"), |trial| {
        Box::pin(install(trial, "other.bench.example"))
    }),
    Job::new("discovery", Of(10, "groups"), |trial| Box::pin(discover(trial, AGGREGATED_DISCOVERY))),
    Job::new("discovery-legacy", Of(10, "groups"), |trial| Box::pin(discover(trial, JSON))),
    Job::new("openapi-v3-change", Among(5, "CRDs"), |trial| Box::pin(change_openapi_v3(trial))),
    Job::new("openapi-v2-change", Of(3, "CRDs"), |trial| Box::pin(change_openapi_v2(trial))),
];

const GROUP: &str = "operator.bench.example";
/// Gives a CRD of about 13 kB.
const SECTIONS: usize = 20;
const AGGREGATED_DISCOVERY: &str = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";

fn numbered_widget(number: usize) -> Value {
    let data =
        json!({ "image": "registry.example/web:1.2.3", "hosts": ["a.example", "b.example"], "tls": { "on": true } });
    widget(format!("widget-{number}"), data)
}

async fn create(trial: &Trial<'_>) -> Result<Cost> {
    trial.api.create_all(trial.size, numbered_widget).await?;
    let widget = numbered_widget(trial.size);

    let operation = async |_| {
        let created = trial.api.create(&widget).await?;
        ensure!(created["spec"]["maxReplicas"] == 10, "the default was not applied: {created}");
        trial.api.delete(&widget).await
    };
    trial.measure(operation).await
}

async fn update_status(trial: &Trial<'_>) -> Result<Cost> {
    trial.api.create_all(trial.size, numbered_widget).await?;
    let path = format!("{}/status", path_of(&numbered_widget(0)));

    let operation = async |n| {
        let updated = trial.api.send(Method::PATCH, &path, MERGE_PATCH, &json!({ "status": { "synced": n } })).await?;
        ensure!(updated["status"]["synced"] == n, "the status did not change: {updated}");
        Ok(())
    };
    trial.measure(operation).await
}

async fn select(trial: &Trial<'_>) -> Result<Cost> {
    measure_list(trial, "?labelSelector=app%3Dwidget-0", 1).await
}

async fn list(trial: &Trial<'_>) -> Result<Cost> {
    measure_list(trial, "", trial.size).await
}

async fn measure_list(trial: &Trial<'_>, query: &str, expected: usize) -> Result<Cost> {
    trial.api.create_all(trial.size, numbered_widget).await?;
    let path = format!("{}{query}", collection_of(&numbered_widget(0)));

    let operation = async |_| {
        let listed = items_of(&trial.api.get(&path).await?).len();
        ensure!(listed == expected, "{path} has {listed} items instead of {expected}");
        Ok(())
    };
    trial.measure(operation).await
}

/// Creates `trial.size` CRDs, and waits until all are established.
async fn create_crds(trial: &Trial<'_>, crd: impl Fn(usize) -> Value) -> Result<()> {
    trial.api.create_all(trial.size, &crd).await?;

    let list = format!("{}?labelSelector={JOB_LABEL}", collection_of(&crd(0)));
    trial.api.wait_for_list(&list, |crds| crds.iter().all(|crd| has_condition(crd, "Established"))).await.map(drop)
}

/// Creates `trial.size` groups, each with one CRD.
pub(super) async fn create_groups(trial: &Trial<'_>, sections: usize) -> Result<()> {
    create_crds(trial, |number| crd_in_own_group(number, sections)).await
}

fn crd_in_own_group(number: usize, sections: usize) -> Value {
    operator_crd(&format!("g{number}.bench.example"), "Thing", sections)
}

/// Installs a CRD in `group`, uses it and removes it, while [`GROUP`] has many.
async fn install(trial: &Trial<'_>, group: &str) -> Result<Cost> {
    create_crds(trial, |number| operator_crd(GROUP, &format!("Thing{number}"), SECTIONS)).await?;

    let operation = async |n| {
        let crd = operator_crd(group, &format!("New{n}"), SECTIONS);
        trial.api.create(&crd).await?;
        trial.api.wait_until(&crd, |crd| has_condition(crd, "Established")).await?;
        wait_for_text(trial, &format!("/apis/{group}/v1/new{n}s"), &format!("New{n}List")).await?;

        trial.api.delete(&crd).await?;
        trial.api.wait_until_gone(&crd).await
    };
    trial.measure(operation).await
}

async fn discover(trial: &Trial<'_>, media_type: &'static str) -> Result<Cost> {
    create_groups(trial, 1).await?;
    let client = trial.api.client.clone().accepting(media_type);
    let last_group = format!("\"g{}.bench.example\"", trial.size - 1);

    let is_listed = async || Ok(String::from_utf8_lossy(&client.get("/apis").await?).contains(&last_group));
    trial.measure_check("the last group in discovery", is_listed).await
}

/// What `kubectl apply` reads after an operator's upgrade: the index, and the document of the changed group.
async fn change_openapi_v3(trial: &Trial<'_>) -> Result<Cost> {
    create_groups(trial, 3 * SECTIONS).await?;

    let operation = async |n| {
        let description = change_schema(trial, n).await?;
        wait_for_text(trial, "/openapi/v3", "apis/g0.bench.example/v1").await?;
        wait_for_text(trial, "/openapi/v3/apis/g0.bench.example/v1", &description).await
    };
    trial.measure(operation).await
}

/// Older clients read one document with all groups.
async fn change_openapi_v2(trial: &Trial<'_>) -> Result<Cost> {
    create_groups(trial, 3 * SECTIONS).await?;

    trial.measure(async |n| wait_for_text(trial, "/openapi/v2", &change_schema(trial, n).await?).await).await
}

/// Gives the first CRD's schema a new description, and returns it.
async fn change_schema(trial: &Trial<'_>, n: u64) -> Result<String> {
    let description = format!("Revision {n} among {}.", trial.size);
    let field = "/spec/versions/0/schema/openAPIV3Schema/description";
    let patch = json!([{ "op": "add", "path": field, "value": description }]);

    trial.api.send(Method::PATCH, &path_of(&crd_in_own_group(0, 0)), "application/json-patch+json", &patch).await?;
    Ok(description)
}

async fn wait_for_text(trial: &Trial<'_>, path: &str, text: &str) -> Result<()> {
    let has_text = async || {
        let (code, body) = trial.api.client.request(Method::GET, path, JSON, Bytes::new()).await?;
        Ok(code.is_success() && String::from_utf8_lossy(&body).contains(text))
    };
    eventually(&format!("{text:?} in {path}"), has_text).await
}
