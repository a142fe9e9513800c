//! The agent's side of the resolver: keeps its process running and told.

use crate::border::{NetworkError, NodeNetwork, ServiceEntry, ServiceKey, Services};
use crate::dns::launch::{Link, ResolverProgram};
use crate::dns::protocol::{Names, Order};
use crate::links::Namespace;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};

/// The port of DNS.
pub const PORT: u16 = 53;
/// A process that could not be started is tried again after this.
const AGAIN: Duration = Duration::from_secs(1);

/// The node's resolver. Its process stays when this is dropped.
pub struct Resolver {
    program: ResolverProgram,
    wishes: mpsc::UnboundedSender<(Wish, oneshot::Sender<Result<(), NetworkError>>)>,
}

enum Wish {
    Names(Names),
    Services(Services),
    End,
}

impl Resolver {
    /// A resolver that is not looked for yet.
    pub fn new(program: ResolverProgram, namespace: Namespace) -> Self {
        let (wishes, received) = mpsc::unbounded_channel();
        let keeper = Keeper { program: program.clone(), namespace, names: None, services: None, link: None };
        tokio::spawn(keeper.run(received));
        Self { program, wishes }
    }

    /// Has questions answered on the node's DNS address, which must be there already.
    ///
    /// # Errors
    /// The address is taken, the process cannot be started.
    pub async fn configure(&self, node: &NodeNetwork) -> Result<(), NetworkError> {
        let mut outside = node.outside.clone();
        // Asking ourselves would never end.
        for servers in outside.stub_domains.values_mut().chain([&mut outside.upstreams]) {
            servers.retain(|server| server.ip() != node.dns_ip);
        }
        let names = Names {
            address: SocketAddr::new(node.dns_ip, PORT),
            domain: node.cluster_domain.clone(),
            ranges: node.families.iter().flat_map(|family| [family.service_cidr, family.cluster_cidr]).collect(),
            outside,
            agent: self.program.agent,
        };
        self.wish(Wish::Names(names)).await
    }

    /// The services whose names it knows.
    pub async fn set_services(&self, services: Services) -> Result<(), NetworkError> {
        self.wish(Wish::Services(services)).await
    }

    /// What it has counted, for Prometheus.
    pub async fn figures(&self) -> Result<String, NetworkError> {
        self.program.figures().await
    }

    /// Ends the process.
    pub async fn end(&self) -> Result<(), NetworkError> {
        self.wish(Wish::End).await
    }

    async fn wish(&self, wish: Wish) -> Result<(), NetworkError> {
        let gone = || NetworkError::Invalid("the resolver's keeper has ended".to_owned());
        let (done, answer) = oneshot::channel();
        self.wishes.send((wish, done)).map_err(|_| gone())?;
        answer.await.map_err(|_| gone())?
    }
}

/// Does the work, and starts the process anew when it ends by itself.
struct Keeper {
    program: ResolverProgram,
    namespace: Namespace,
    names: Option<Names>,
    services: Option<BTreeMap<ServiceKey, Arc<ServiceEntry>>>,
    link: Option<Link>,
}

impl Keeper {
    async fn run(mut self, mut wishes: mpsc::UnboundedReceiver<(Wish, oneshot::Sender<Result<(), NetworkError>>)>) {
        loop {
            let ended = async {
                match &self.link {
                    Some(link) => link.ended().await,
                    None => tokio::time::sleep(AGAIN).await,
                }
            };
            tokio::select! {
                biased; // Once the agent has let go, a process that ends is not started again.
                wish = wishes.recv() => {
                    let Some((wish, done)) = wish else { return };
                    // Who asked may not wait any more.
                    let _ = done.send(self.carry_out(wish).await);
                }
                () = ended, if self.names.is_some() => {
                    if self.link.take().is_some() {
                        tracing::warn!("the node's resolver has ended by itself; starting another one");
                    }
                    if let Err(error) = self.begin().await {
                        tracing::error!(%error, "names do not resolve on this node");
                    }
                }
            }
        }
    }

    async fn carry_out(&mut self, wish: Wish) -> Result<(), NetworkError> {
        let order = match wish {
            Wish::Names(names) => {
                if self.link.is_some() && self.names.as_ref() == Some(&names) {
                    return Ok(());
                }
                self.names = Some(names.clone());
                Order::Names(names)
            }
            Wish::Services(news) => {
                self.note(&news);
                Order::Services(news)
            }
            Wish::End => {
                (self.names, self.services, self.link) = (None, None, None);
                self.program.end().await;
                return Ok(());
            }
        };
        if let Some(link) = &mut self.link {
            match link.tell(&order).await {
                Ok(_) => return Ok(()),
                Err(error) => tracing::warn!(error, "the node's resolver did not follow; starting another one"),
            }
            self.link = None;
            self.program.end().await;
        }
        self.begin().await
    }

    /// What a new process must be told.
    fn note(&mut self, news: &Services) {
        match news {
            Services::All(all) => {
                self.services = Some(all.iter().map(|service| (service.key(), Arc::clone(service))).collect());
            }
            Services::Changed(changed) => {
                let known = self.services.get_or_insert_default();
                for (key, service) in changed {
                    match service {
                        Some(service) => known.insert(key.clone(), Arc::clone(service)),
                        None => known.remove(key),
                    };
                }
            }
        }
    }

    /// Finds the process or starts it, and tells it everything.
    async fn begin(&mut self) -> Result<(), NetworkError> {
        let Some(names) = self.names.clone() else { return Ok(()) };
        let mut orders = vec![Order::Names(names.clone())];
        orders
            .extend(self.services.as_ref().map(|all| Order::Services(Services::All(all.values().cloned().collect()))));
        match self.program.find().await {
            Ok(Some(link)) => match tell(link, &orders).await {
                Ok(link) => {
                    self.link = Some(link);
                    return Ok(());
                }
                Err(error) => tracing::info!(error, "the resolver that runs is replaced"),
            },
            Ok(None) => {}
            Err(error) => tracing::warn!(%error, "the resolver that runs is replaced"),
        }
        self.program.end().await;
        let link = self.program.start(&self.namespace, names.address).await?;
        let told = tell(link, &orders).await;
        self.link = Some(told.map_err(|reason| NetworkError::Kernel {
            what: format!("start the node's resolver (its log is in {})", self.program.directory.display()),
            reason,
        })?);
        Ok(())
    }
}

async fn tell(mut link: Link, orders: &[Order]) -> Result<Link, String> {
    for order in orders {
        link.tell(order).await?;
    }
    Ok(link)
}
