//! Commits numbered rows to a database that fails over, and checks that it keeps every one that it acknowledged.

use crate::cluster::Cluster;
use crate::steps::{mariadb_client, postgres_client};
use anyhow::{Context, Result, ensure};
use parking_lot::Mutex;
use std::collections::HashSet;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

/// Shorter than the six minutes for which an unfenced volume stays attached.
pub const TIMEOUT: Duration = Duration::from_secs(150);
const COMMIT_INTERVAL: Duration = Duration::from_millis(10);
const RECONNECT_DELAY: Duration = Duration::from_millis(100);
/// The rows to commit before each fault.
const ROWS_PER_ROUND: usize = 200;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Database {
    PostgreSql,
    MariaDb,
}

/// Runs a statement on one connection.
type Session = Box<dyn FnMut(&str) -> Result<Vec<String>>>;

impl Database {
    pub fn name(self) -> &'static str {
        match self {
            Self::PostgreSql => "PostgreSQL",
            Self::MariaDb => "MariaDB",
        }
    }

    fn connect(self, address: SocketAddr) -> Result<Session> {
        Ok(match self {
            Self::PostgreSql => {
                let mut connection = postgres_client::Connection::open(address)?;
                Box::new(move |sql: &str| connection.query(sql))
            }
            Self::MariaDb => {
                let mut connection = mariadb_client::Connection::open(address)?;
                Box::new(move |sql: &str| connection.query(sql))
            }
        })
    }

    /// An expression whose value differs between the pods of the steps.
    fn server_identity(self) -> &'static str {
        match self {
            Self::PostgreSql => "inet_server_addr()",
            Self::MariaDb => "@@hostname",
        }
    }
}

/// A row whose commit the server acknowledged.
struct Commit {
    row: u64,
    server: String,
    at: Instant,
}

/// Writes through the node ports of all nodes in turn.
pub struct RowWriter {
    database: Database,
    addresses: Vec<SocketAddr>,
    commits: Mutex<Vec<Commit>>,
    stopped: AtomicBool,
}

impl RowWriter {
    /// Waits for the database behind a NodePort Service, and creates the table.
    pub fn connect(c: &Cluster, database: Database, service: &str) -> Result<Self> {
        let port = c.field(&format!("service {service}"), ".spec.ports[0].nodePort")?.parse()?;
        let addresses = c.node_addresses(port)?;

        let writer = Self { database, addresses, commits: Mutex::default(), stopped: AtomicBool::new(false) };
        writer.query(c, "CREATE TABLE IF NOT EXISTS numbers (n bigint PRIMARY KEY)")?;
        Ok(writer)
    }

    /// Commits rows while `faults` runs, and then looks for all of them.
    pub fn write_during(&self, c: &Cluster, faults: impl FnOnce() -> Result<()>) -> Result<()> {
        std::thread::scope(|scope| {
            scope.spawn(|| self.run());
            let result = faults();
            self.stopped.store(true, Relaxed);
            result
        })?;

        let stored: HashSet<String> = self.query(c, "SELECT n FROM numbers")?.into_iter().collect();
        let commits = self.commits.lock();
        let lost: Vec<u64> =
            commits.iter().map(|commit| commit.row).filter(|row| !stored.contains(&row.to_string())).collect();
        ensure!(lost.is_empty(), "{} of {} committed rows were lost: {lost:?}", lost.len(), commits.len());

        println!("figure  rows that {} committed, none of them lost: {}", self.database.name(), commits.len());
        Ok(())
    }

    pub fn wait_for_rows(&self, c: &Cluster) -> Result<()> {
        let wanted = self.commits.lock().len() + ROWS_PER_ROUND;

        c.wait("the client commits rows", TIMEOUT, || Ok(self.commits.lock().len() >= wanted)).map(drop)
    }

    /// The time from the start of `fault` until another server commits a row.
    pub fn time_failover(&self, c: &Cluster, fault: impl FnOnce() -> Result<()>) -> Result<Duration> {
        let old_server = self.commits.lock().last().context("no commit")?.server.clone();
        let start = Instant::now();
        fault()?;

        let first_commit_elsewhere = || {
            let commits = self.commits.lock();
            commits.iter().find(|commit| commit.at > start && commit.server != old_server).map(|commit| commit.at)
        };
        let description = format!("{} commits on another node", self.database.name());
        c.wait(&description, TIMEOUT, || Ok(first_commit_elsewhere().is_some()))?;

        Ok(first_commit_elsewhere().context("no commit")? - start)
    }

    fn run(&self) {
        let mut row = 0;
        for address in self.addresses.iter().cycle().take_while(|_| !self.stopped.load(Relaxed)) {
            if self.commit_rows(*address, &mut row).is_err() {
                std::thread::sleep(RECONNECT_DELAY);
            }
        }
    }

    fn commit_rows(&self, address: SocketAddr, row: &mut u64) -> Result<()> {
        let mut query = self.database.connect(address)?;
        while !self.stopped.load(Relaxed) {
            *row += 1;
            let sql = format!("INSERT INTO numbers VALUES ({row}) RETURNING {}", self.database.server_identity());
            let server = query(&sql)?.pop().context("no row was returned")?;

            self.commits.lock().push(Commit { row: *row, server, at: Instant::now() });
            std::thread::sleep(COMMIT_INTERVAL);
        }
        Ok(())
    }

    fn query(&self, c: &Cluster, sql: &str) -> Result<Vec<String>> {
        let address = *self.addresses.first().context("no nodes")?;

        c.wait_for(&format!("{} answers", self.database.name()), TIMEOUT, || self.database.connect(address)?(sql))
    }
}
