//! Describes what clients and authors get from a replica, without the indexes at which its table keeps things.

use crate::plan::matching::RequestInfo;
use crate::plan::paths::Rule;
use crate::plan::route::Route;
use crate::plan::table::ListenerId;
use crate::serve::RoutingState;
use crate::serve::policy::AuthServer;
use crate::watch::tests::Replica;
use http::{HeaderMap, Method};
use std::collections::BTreeMap;
use std::sync::Arc;

const HOSTS: [&str; 7] = ["one.test", "two.test", "www.one.test", "www.two.test", "x.sub.test", "y.sub.test", "other"];
const PATHS: [&str; 4] = ["/", "/app", "/app/admin", "/APP/admin"];

pub fn find<'a>(
    routing: &'a RoutingState,
    listener: ListenerId,
    host: &str,
    path: &str,
) -> Option<(&'a Rule, &'a Route)> {
    let request = RequestInfo { host, path, query: None, method: &Method::GET, headers: &HeaderMap::new() };
    routing.table.find(listener, &request)
}

/// The route as the data plane has it, with its pools and their endpoints.
fn describe_route(replica: &Replica, routing: &RoutingState, index: usize) -> String {
    let active = routing.route(Some(index));
    assert!(Arc::ptr_eq(&active.route, routing.table.routes.get(index).unwrap()));

    let mut route = Route::clone(&active.route);
    let mut backends: Vec<_> = route.backends.iter_mut().map(|weighted| weighted.backend.take()).collect();
    if let Some(auth) = route.policies.as_mut().and_then(|policies| Arc::make_mut(policies).external_auth.as_mut())
        && let AuthServer::Backend(index) = &mut auth.server
    {
        backends.push(Some(std::mem::take(index)));
    }

    let describe_pool = |index| {
        let pool = active.pool(index).unwrap();
        assert_eq!(*pool.backend(), routing.table.backends[index]);
        assert!(routing.service_pools(&pool.backend().service).any(|other| Arc::ptr_eq(other, pool)));

        let endpoint = pool.pick(&[], replica.shared.clock).map(|endpoint| endpoint.address);
        format!("{:?} {endpoint:?}", pool.backend())
    };
    let pools: Vec<_> = backends.into_iter().map(|index| index.map(describe_pool)).collect();

    format!("{route:?} {pools:?} {} {}", active.is_tenant, active.is_over_limit)
}

pub fn describe(replica: &Replica) -> Vec<String> {
    let routing = replica.shared.routing();
    let table = &routing.table;

    let mut routes = BTreeMap::new();
    let mut route = |index| routes.entry(index).or_insert_with(|| describe_route(replica, &routing, index)).clone();

    let mut lines = Vec::new();
    for listener in [80, 443].map(ListenerId::from).into_iter().chain(table.listeners.keys().copied()) {
        let Some(port) = table.port(listener) else { continue };

        for host in HOSTS {
            for path in PATHS {
                let found = find(&routing, listener, host, path).map(|(rule, _)| (rule.gateway, route(rule.route)));
                lines.push(format!("{listener:?} {host}{path}: {found:?}"));
            }

            let certificate = port.certificate(Some(host)).map(|key| key.cert.clone());
            let stream = port.stream(host).map(|stream| (stream.terminate, route(stream.route)));
            let request = port.certificate_request(host);
            let is_misdirected = port.is_misdirected("one.test", host);
            lines.push(format!("{listener:?} {host}: {certificate:?} {stream:?} {request:?} {is_misdirected}"));
        }
    }

    let mut names: Vec<_> = table.routes.iter().map(|route| &route.name).collect();
    names.sort();
    let mut backends: Vec<_> = table.backends.iter().collect();
    backends.sort();
    assert_eq!(routing.restricts_access(), table.routes.iter().any(|route| route.restricts_access()));

    let writes = &replica.writes;
    lines.extend([
        format!("{names:?}"),
        format!("{backends:?}"),
        format!("{:?} {:?} {:?}", table.listeners, table.tenants, table.over_limit),
        format!("{:?}", replica.cluster.planner.lock().describe_memory()),
        format!("{:?}", writes.services),
        format!("{:?}", writes.statuses),
        format!("{:?}", writes.warnings),
        format!("{:?}", replica.record()),
        format!("{:?}", replica.cluster.record_update()),
    ]);
    lines
}
