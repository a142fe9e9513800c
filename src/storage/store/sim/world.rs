//! A cluster of simulated machines.

use crate::backup::{Recovery, RecoveryPlan};
use crate::config::{MemberAddress, StoreConfig};
use crate::encryption::EncryptionStatus;
use crate::environment::Environment;
use crate::rt::{Context, Runner, current_executor, spawn_in};
use crate::sim::engine::SimEngineFactory;
use crate::sim::network::{Listener, SimNetwork, SimTransport};
use crate::sim::{Crash, DiskFaults, Loss, NetworkFaults, SimRng, entries};
use crate::store::RaftStore;
use parking_lot::Mutex;
use raftsman_raft::sim::{DiskAccess, SimDisk, SimTree};
use raftsman_state::store::{
    ChangeError, ChangeOutcome, Health, Leadership, MemberChange, Store, StoreError, StoreStatus,
};
use raftsman_state::{Outcome, Txn, View};
use std::collections::BTreeMap;
use std::future::Future;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// Small, so that the log changes segments often.
const SEGMENT_BYTES: u64 = 64 << 10;

/// A clock fault: a forward jump, then a different speed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClockSkew {
    /// The one-time jump.
    pub forward: Duration,
    /// Speed in millionths; 1,000,000 is exact.
    pub speed_ppm: u64,
}

/// A machine, whose disk outlives its processes.
struct Machine {
    disk: Arc<Mutex<SimDisk>>,
    config: StoreConfig,
    /// A process whose store is not open yet.
    starting: Option<Arc<Context>>,
    process: Option<Process>,
}

#[derive(Clone)]
struct Process {
    context: Arc<Context>,
    store: Arc<RaftStore>,
}

impl Machine {
    fn address(&self) -> Option<&MemberAddress> {
        self.config.members.iter().find(|member| member.id == self.config.member)
    }
}

/// Adjusts each member's configuration.
type Settings = Box<dyn Fn(&mut StoreConfig) + Send + Sync>;

pub struct World {
    network: Arc<SimNetwork>,
    machines: Mutex<BTreeMap<u64, Machine>>,
    rng: Mutex<SimRng>,
    settings: Settings,
}

/// A machine that was just powered on, with what its member needs to open the store.
struct BootedMachine {
    context: Arc<Context>,
    config: StoreConfig,
    environment: Environment,
}

/// A member's configuration before the world's settings adjust it.
fn base_config(id: u64, members: Vec<MemberAddress>) -> StoreConfig {
    StoreConfig::new("simulated", id, members, format!("/m{id}"), raftsman_pki::Pems::default())
}

impl World {
    /// Creates machines 1 to `size`, powered off and with empty disks. `settings` adjusts each member's configuration.
    pub fn new(seed: u64, size: u64, settings: impl Fn(&mut StoreConfig) + Send + Sync + 'static) -> Self {
        let mut rng = SimRng::new(seed);
        let network = SimNetwork::new(rng.fork());
        let rng = Mutex::new(rng);
        let world = Self { network, machines: Mutex::default(), rng, settings: Box::new(settings) };
        let members: Vec<MemberAddress> =
            (1..=size).map(|id| MemberAddress { id, name: format!("m{id}"), address: address(id) }).collect();
        for id in 1..=size {
            world.insert_machine(id, base_config(id, members.clone()));
        }
        world
    }

    fn insert_machine(&self, id: u64, mut config: StoreConfig) {
        (self.settings)(&mut config);
        let disk = SimDisk::new(self.rng.lock().fork());
        self.machines.lock().insert(id, Machine { disk, config, starting: None, process: None });
    }

    /// Adds a machine, powered off and with an empty disk, for a member that was added to the cluster as `name`.
    pub fn add(&self, id: u64, name: &str) {
        self.record("add", &[id]);
        let own = MemberAddress { id, name: name.to_owned(), address: address(id) };
        self.insert_machine(id, StoreConfig { joined: true, ..base_config(id, vec![own]) });
    }

    /// Removes a machine permanently.
    pub fn retire(&self, id: u64) {
        self.crash(id, Crash::Process);
        self.record("retire", &[id]);
        self.machines.lock().remove(&id);
    }

    /// Ids of all machines.
    pub fn machines(&self) -> Vec<u64> {
        self.machines.lock().keys().copied().collect()
    }

    /// IDs of the running machines; excludes those stopped by an injected power loss.
    pub fn running(&self) -> Vec<u64> {
        self.machines().into_iter().filter(|id| self.process(*id).is_some()).collect()
    }

    /// Starts a member from its disk. Does nothing if it is running.
    ///
    /// # Errors
    ///
    /// The error with which its process would exit. The machine is then off.
    pub async fn start(&self, id: u64) -> Result<(), StoreError> {
        let (Some(_), None) = (current_executor(), self.process(id)) else { return Ok(()) };

        self.record("start", &[id]);
        let Some(BootedMachine { context, config, environment }) = self.boot(id) else {
            return Err(StoreError::Closed);
        };

        let opened = spawn_in(&context, RaftStore::open_in(config, environment)).await;
        match opened.unwrap_or(Err(StoreError::Closed)) {
            Ok(store) => {
                let mut machines = self.machines.lock();
                // The machine may have just crashed or been retired.
                let Some(machine) = machines.get_mut(&id).filter(|_| !context.is_dead()) else {
                    return Err(StoreError::Closed);
                };

                let listener = Listener { handler: store.peer_handler(), context: context.clone() };
                self.network.attach(id, listener);
                machine.starting = None;
                machine.process = Some(Process { context, store });
                Ok(())
            }
            Err(error) => {
                context.kill();
                Err(error)
            }
        }
    }

    /// Creates a new process on a machine, with its configuration and environment.
    fn boot(&self, id: u64) -> Option<BootedMachine> {
        let context = Context::new(current_executor()?, self.rng.lock().next_u64());
        let (disk, config, name) = {
            let mut machines = self.machines.lock();
            // Update the configured peers, which a member with an empty disk contacts.
            let members: Vec<MemberAddress> = machines.values().filter_map(Machine::address).cloned().collect();
            let machine = machines.get_mut(&id)?;
            machine.starting = Some(context.clone());
            machine.process = None;
            let name = machine.address().map(|own| own.name.clone()).unwrap_or_default();
            machine.config.members = members;
            (machine.disk.clone(), machine.config.clone(), name)
        };

        let access = DiskAccess { disk, context: context.clone() };
        let tree = Arc::new(SimTree { access, root: format!("/m{id}") });
        let environment = Environment {
            runner: Runner::Simulated(context.clone()),
            transport: Arc::new(SimTransport::new(self.network.clone(), id, name)),
            engines: Arc::new(SimEngineFactory { tree: tree.clone(), context: context.clone() }),
            tree,
            segment_bytes: SEGMENT_BYTES,
        };

        Some(BootedMachine { context, config, environment })
    }

    /// Recovers a stopped machine as a single-member cluster.
    ///
    /// # Errors
    ///
    /// Those of [`Recovery`]; [`StoreError::Closed`] on a power loss meanwhile.
    pub async fn recover(&self, id: u64) -> Result<RecoveryPlan, StoreError> {
        self.record("recover", &[id]);
        let Some(BootedMachine { context, config, environment }) = self.boot(id) else {
            return Err(StoreError::Closed);
        };
        let recovered =
            spawn_in(&context, async move { Recovery::plan_in(&config, environment, None).await?.execute().await });
        let recovered = recovered.await.unwrap_or(Err(StoreError::Closed));
        context.kill();
        recovered
    }

    /// Kills a member immediately.
    pub fn crash(&self, id: u64, crash: Crash) {
        self.record("crash", &[id, u64::from(crash == Crash::Power)]);
        self.network.detach(id);

        let (starting, process, disk) = match self.machines.lock().get_mut(&id) {
            Some(machine) => (machine.starting.take(), machine.process.take(), machine.disk.clone()),
            None => return,
        };

        let context = starting.or_else(|| process.as_ref().map(|process| process.context.clone()));
        // A dead process was stopped by an injected power loss, which has already crashed its disk.
        if let Some(context) = context.filter(|context| !context.is_dead()) {
            context.kill();
            disk.lock().crash(crash);
        }
    }

    /// Stops a member gracefully, transferring leadership.
    pub async fn shut_down(&self, id: u64) {
        self.record("shut down", &[id]);
        let Some(process) = self.process(id) else { return };
        process.context.thaw();
        let store = process.store.clone();
        drop(spawn_in(&process.context, async move { store.shutdown().await }).await);
        // The member may have been crashed and restarted meanwhile.
        if self.process(id).is_some_and(|now| Arc::ptr_eq(&now.context, &process.context)) {
            self.crash(id, Crash::Process);
        }
    }

    /// Stops a machine and erases its disk.
    pub fn wipe(&self, id: u64) {
        self.crash(id, Crash::Process);
        self.record("wipe", &[id]);
        if let Some(machine) = self.machines.lock().get(&id) {
            machine.disk.lock().wipe();
        }
    }

    /// Number of operations, other than reads, that a machine's disk has performed.
    pub fn disk_operations(&self, id: u64) -> u64 {
        self.machines.lock().get(&id).map_or(0, |machine| machine.disk.lock().operations)
    }

    /// Schedules a power loss at the given disk operation.
    pub fn power_loss_at(&self, id: u64, operation: u64, loss: Loss) {
        self.set_disk_faults(id, DiskFaults { power_loss_at: Some(operation), loss, ..DiskFaults::default() });
    }

    /// Lists the files on a machine's disk that contain `bytes`.
    pub fn files_containing(&self, id: u64, bytes: &[u8]) -> Vec<String> {
        self.machines.lock().get(&id).map(|machine| machine.disk.lock().files_containing(bytes)).unwrap_or_default()
    }

    /// Flips a bit in a file of `directory`. Returns `false` if there is no data.
    pub fn flip_bit(&self, id: u64, directory: &str) -> bool {
        self.record("flip", &[id]);
        self.machines.lock().get(&id).is_some_and(|machine| machine.disk.lock().flip_bit(directory))
    }

    /// Pauses a member's tasks.
    pub fn freeze(&self, id: u64) {
        self.record("freeze", &[id]);
        if let Some(process) = self.process(id) {
            process.context.freeze();
        }
    }

    /// Pauses a member's tasks and its clock.
    pub fn suspend(&self, id: u64) {
        self.record("suspend", &[id]);
        if let Some(process) = self.process(id) {
            process.context.suspend();
        }
    }

    /// Resumes a frozen or suspended member.
    pub fn thaw(&self, id: u64) {
        self.record("thaw", &[id]);
        if let Some(process) = self.process(id) {
            process.context.thaw();
        }
    }

    /// Changes a member's clock.
    pub fn set_clock(&self, id: u64, clock: ClockSkew) {
        self.record("clock", &[id, clock.speed_ppm]);
        if let Some(process) = self.process(id) {
            process.context.set_clock(clock.forward, clock.speed_ppm);
        }
    }

    pub fn set_disk_faults(&self, id: u64, faults: DiskFaults) {
        self.record("disk", &[id, faults.error_ppm, faults.power_loss_ppm]);
        if let Some(machine) = self.machines.lock().get(&id) {
            machine.disk.lock().faults = faults;
        }
    }

    /// Blocks messages from `from` to `to`, in this direction only.
    pub fn partition(&self, from: u64, to: u64) {
        self.record("cut", &[from, to]);
        self.network.links.lock().cut.insert((from, to));
    }

    /// Heals all partitions.
    pub fn heal(&self) {
        self.record("mend", &[]);
        self.network.links.lock().cut.clear();
    }

    pub fn set_network_faults(&self, faults: NetworkFaults) {
        self.record("weather", &[faults.max_delay_ms, faults.loss_ppm]);
        self.network.links.lock().faults = faults;
    }

    /// Returns a client of a running member.
    pub fn client(&self, id: u64) -> Option<Client> {
        let Process { context, store } = self.process(id)?;
        Some(Client { member: id, context, store })
    }

    /// Records an event in the digest.
    pub fn record(&self, label: &str, numbers: &[u64]) {
        self.network.trace.lock().record(label, numbers);
    }

    /// A digest of all messages and faults so far, with their times.
    pub fn digest(&self) -> u64 {
        self.network.trace.lock().digest()
    }

    /// The most recent messages (from, to, lost or broken, milliseconds) and faults, as text.
    pub fn recent_events(&self) -> Vec<String> {
        self.network.trace.lock().recent()
    }

    /// Number of messages and faults so far.
    pub fn event_count(&self) -> u64 {
        self.network.trace.lock().events
    }

    fn process(&self, id: u64) -> Option<Process> {
        let machines = self.machines.lock();
        machines
            .get(&id)
            .and_then(|machine| machine.process.as_ref())
            .filter(|process| !process.context.is_dead())
            .cloned()
    }
}

/// A placeholder address; the simulated network finds members by ID.
fn address(id: u64) -> SocketAddr {
    SocketAddr::from((Ipv4Addr::LOCALHOST, u16::try_from(id).unwrap_or(u16::MAX)))
}

/// A client of one member process. Requests run as that member's tasks, and stop when it does.
#[derive(Clone)]
pub struct Client {
    member: u64,
    context: Arc<Context>,
    store: Arc<RaftStore>,
}

impl Client {
    pub fn member(&self) -> u64 {
        self.member
    }

    async fn request<T, F, R>(&self, request: F) -> Result<T, StoreError>
    where
        T: Send + 'static,
        F: FnOnce(Arc<RaftStore>) -> R,
        R: Future<Output = Result<T, StoreError>> + Send + 'static,
    {
        let task = spawn_in(&self.context, request(self.store.clone()));
        let lost = || StoreError::Unknown { waited: Duration::ZERO, reason: "the member crashed".into() };
        task.await.unwrap_or_else(|_| Err(lost()))
    }

    /// See [`Store::propose`].
    ///
    /// # Errors
    ///
    /// Also [`StoreError::Unknown`] if the member crashes.
    pub async fn propose(&self, txn: Txn) -> Result<Outcome, StoreError> {
        self.request(|store| async move { store.propose(txn).await }).await
    }

    /// See [`Store::read`].
    ///
    /// # Errors
    ///
    /// Those of [`Store::read`].
    pub async fn read(&self) -> Result<View, StoreError> {
        self.request(|store| async move { store.read().await }).await
    }

    /// See [`Store::at_least`].
    ///
    /// # Errors
    ///
    /// Those of [`Store::at_least`].
    pub async fn at_least(&self, revision: u64, wait: Duration) -> Result<View, StoreError> {
        self.request(move |store| async move { store.at_least(revision, wait).await }).await
    }

    /// See [`RaftStore::limit_history`].
    pub fn limit_history(&self, bytes: u64) {
        self.store.limit_history(bytes);
    }

    /// See [`Store::view`].
    pub fn view(&self) -> View {
        self.store.view()
    }

    /// See [`Store::leadership`].
    pub fn leadership(&self) -> Leadership {
        *self.store.leadership().borrow()
    }

    /// See [`Store::health`].
    pub fn health(&self) -> Health {
        self.store.health().borrow().clone()
    }

    /// See [`Store::status`].
    pub fn status(&self) -> StoreStatus {
        self.store.status()
    }

    /// See [`Store::metrics`].
    pub fn metrics(&self) -> String {
        self.store.metrics()
    }

    /// See [`RaftStore::change_members`].
    ///
    /// # Errors
    ///
    /// Also [`ChangeError::OutcomeUnknown`] if the member crashes.
    pub async fn change_members(&self, change: MemberChange) -> Result<ChangeOutcome, ChangeError> {
        let store = self.store.clone();
        let task = spawn_in(&self.context, async move { store.change_members(change).await });
        task.await.unwrap_or_else(|_| Err(ChangeError::OutcomeUnknown("the member crashed".into())))
    }

    /// Returns the index, term and digest of each committed log entry, starting at `from`.
    ///
    /// # Errors
    ///
    /// The log cannot be read.
    pub async fn log(&self, from: u64) -> Result<Vec<entries::EntryDigest>, StoreError> {
        self.request(move |store| async move { entries::committed(&store, from).await }).await
    }

    /// See [`RaftStore::encryption_status`].
    pub fn encryption_status(&self) -> EncryptionStatus {
        self.store.encryption_status()
    }

    /// See [`RaftStore::rotate_key`].
    ///
    /// # Errors
    ///
    /// Also [`StoreError::Unknown`] if the member crashes.
    pub async fn rotate_key(&self) -> Result<(), StoreError> {
        self.request(|store| async move { store.rotate_key().map_err(StoreError::storage) }).await
    }

    /// See [`Store::leadership`].
    pub fn watch_leadership(&self) -> watch::Receiver<Leadership> {
        self.store.leadership()
    }

    pub fn has_crashed(&self) -> bool {
        self.context.is_dead()
    }

    /// Why the member has stopped serving, if it has.
    pub fn ended(&self) -> Option<StoreError> {
        self.store.ended().borrow().clone()
    }
}
