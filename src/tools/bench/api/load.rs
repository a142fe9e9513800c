//! Load clients that create, get, patch and list pods.

use super::client::ApiClient;
use super::pod::PodTemplate;
use super::servers::Servers;
use crate::load::{Measurement, Until, Worker, closed_loop};
use bytes::Bytes;
use futures::future::try_join_all;
use http::Method;

/// The pod collection.
pub(super) const PODS: &str = "/api/v1/namespaces/default/pods";

/// Page size of a list, as in kubectl.
const PAGE_SIZE: usize = 500;

/// The operation that clients perform.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Verb {
    /// A new pod each time.
    Create,
    /// Gets a pod that this client has created.
    Get,
    /// Merge-patches an annotation of such a pod.
    Patch,
    /// Lists the first page of all pods.
    List,
}

/// Clients, each with a connection and pods of its own.
pub(crate) struct Workers(Vec<PodClient>);

struct PodClient {
    client: ApiClient,
    number: usize,
    verb: Verb,
    template: PodTemplate,
    created: u64,
}

impl Workers {
    /// Connects `count` clients, spread over all servers.
    pub(crate) async fn connect(servers: &Servers, count: usize, size: usize) -> anyhow::Result<Self> {
        let template = PodTemplate::new(size);
        let clients = try_join_all((0..count).map(|number| servers.connect(number))).await?;
        let client =
            |(number, client)| PodClient { client, number, verb: Verb::Create, template: template.clone(), created: 0 };
        Ok(Self(clients.into_iter().enumerate().map(client).collect()))
    }

    /// Runs `verb` on the first `count` clients.
    pub(crate) async fn run(
        &mut self,
        servers: &Servers,
        verb: Verb,
        count: usize,
        until: Until,
    ) -> anyhow::Result<Measurement> {
        let idle = self.0.split_off(count.min(self.0.len()));
        let mut clients = std::mem::take(&mut self.0);
        clients.iter_mut().for_each(|client| client.verb = verb);

        let (measured, clients) = closed_loop(clients, until, || servers.usage()).await?;

        self.0 = clients;
        self.0.extend(idle);
        Ok(measured)
    }

    /// The number of pods that the clients have created.
    pub(crate) fn created(&self) -> u64 {
        self.0.iter().map(|client| client.created).sum()
    }
}

impl Worker for PodClient {
    async fn operate(&mut self, n: u64) -> anyhow::Result<()> {
        match self.verb {
            Verb::Create => {
                let pod = self.template.render(&format!("c{}-{}", self.number, self.created));
                self.client.call(Method::POST, PODS, "application/json", pod).await?;
                self.created += 1;
            }
            Verb::Get => {
                self.client.get(&self.existing_pod_path(n)?).await?;
            }
            Verb::Patch => {
                let patch = Bytes::from(format!(r#"{{"metadata":{{"annotations":{{"bench.example/n":"{n}"}}}}}}"#));
                self.client
                    .call(Method::PATCH, &self.existing_pod_path(n)?, "application/merge-patch+json", patch)
                    .await?;
            }
            Verb::List => {
                self.client.get(&format!("{PODS}?limit={PAGE_SIZE}")).await?;
            }
        }

        Ok(())
    }
}

impl PodClient {
    fn existing_pod_path(&self, n: u64) -> anyhow::Result<String> {
        anyhow::ensure!(self.created > 0, "no pod has been created yet");
        Ok(format!("{PODS}/c{}-{}", self.number, n % self.created))
    }
}
