//! Sends the changed Services to the network.

use super::NetworkReconciler;
use crate::network::federation::remove_unreachable_endpoints;
use crate::network::health_check::HealthCheck;
use crate::network::services::{service_entry, zone};
use raftsman_network::interface::{ServiceEntry, ServiceUpdate};
use raftsman_node_objects::cache::Name;
use std::collections::BTreeMap;
use std::sync::Arc;

impl NetworkReconciler {
    pub(super) async fn sync_services(&mut self) -> bool {
        if self.configured.is_none() {
            return true;
        }

        self.update_remote_health();
        let changed = self.changed_services();
        let update = match self.needs_full_sync {
            true => ServiceUpdate::All(self.entries.values().cloned().collect()),
            false if changed.is_empty() => return true,
            false => ServiceUpdate::Changed(changed),
        };

        let started = tokio::time::Instant::now();
        let result = self.context.network.set_services(update).await;
        self.context.service_syncs.record(started, result.is_ok());

        match result {
            Ok(()) => {
                self.needs_full_sync = false;
                for trigger_time in self.trigger_times.take_pending() {
                    self.context.service_syncs.record_programmed(trigger_time);
                }
                true
            }
            Err(error) => {
                tracing::error!(%error, "failed to program Service rules");
                self.needs_full_sync = true;
                false
            }
        }
    }

    /// Takes the latest probe results, and marks the Services that they may affect as dirty.
    fn update_remote_health(&mut self) {
        let health = self.remote_health_updates.borrow_and_update().clone();
        if health.cluster_cidrs != self.remote_health.cluster_cidrs {
            self.dirty_services.extend(self.entries.keys().cloned());
        } else if health != self.remote_health {
            self.dirty_services.extend(self.remote_services.iter().cloned());
        }
        self.remote_health = health;
    }

    /// The dirty Services whose entries differ from what was last sent to the network.
    pub(super) fn changed_services(&mut self) -> Vec<(Name, Option<Arc<ServiceEntry>>)> {
        let cache = self.context.cache.read();
        let own = &self.context.config.name;
        let mut changed = BTreeMap::new();
        let zone = zone(&cache, own).map(str::to_owned);
        if std::mem::replace(&mut self.zone, zone.clone()) != zone {
            self.dirty_services.extend(cache.service_names().cloned());
        }
        self.service_filter.update_gateway(&cache, own, &mut self.dirty_services);
        while let Some(name) = self.dirty_services.pop_first() {
            let mut new = service_entry(&cache, &name, own);
            self.remote_services.remove(&name);
            if let Some(new) = &mut new {
                if let Some(old) = self.entries.get(&name) {
                    self.reconnection.keep_endpoints(&name, old, new);
                }

                if remove_unreachable_endpoints(new, &self.context.config.network.pod_cidr, &self.remote_health) {
                    self.remote_services.insert(name.clone());
                }
                let service_cidr = &self.context.config.network.service_cidr;
                new.grown = new.cluster_ips.iter().any(|ip| !service_cidr.contains(ip));
            }

            let retries = self.service_filter.apply(&self.context, &cache, &self.reserved, &name, new.as_mut());
            self.dirty_services.extend(retries);

            self.localhost_ports.set_service(&name, new.as_ref());
            let new = new.map(Arc::new);
            self.health_checks.set(
                &name,
                cache
                    .service(&name)
                    .zip(new.as_ref())
                    .and_then(|(service, new)| HealthCheck::from_service(service, new)),
            );
            let is_changed = self.entries.get(&name) != new.as_ref();
            self.trigger_times.update(&cache, &name, is_changed);
            if !is_changed {
                continue;
            }
            match &new {
                Some(new) => self.entries.insert(name.clone(), Arc::clone(new)),
                None => self.entries.remove(&name),
            };
            changed.insert(name, new);
        }
        changed.into_iter().collect()
    }
}
