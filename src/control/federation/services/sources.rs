//! Finds the reports about a Service. They are named `export.NAMESPACE.SERVICE.SHARD`, so a lookup is one range scan
//! for each cluster.

use super::report::{ExportReport, Properties};
use crate::membership::{CLUSTER_REPORTS, PEER_REPORTS, json_of, report_spec};
use crate::model::{NAMESPACE, ReportType};
use raftsman_apimachinery::meta;
use raftsman_reconciler::objects::NAMESPACES;
use raftsman_state::{Key, Object, ObjectName, Resource, View};
use std::collections::BTreeMap;
use std::sync::Arc;

const PREFIX: &str = "export.";
/// On a Namespace: the other clusters whose exports it imports, separated by commas. Without it, all.
const IMPORT_FROM_ANNOTATION: &str = "federation.raftsman.io/import-from";

/// One cluster's export of a Service.
#[derive(Debug)]
pub struct Source {
    pub cluster: String,
    /// Shard 0.
    pub head: Arc<ExportReport>,
    /// All shards, the head included.
    pub shards: Vec<Arc<ExportReport>>,
}

impl Source {
    pub fn properties(&self) -> &Properties {
        &self.head.properties
    }
}

pub fn report_name(service: &Key, shard: u32) -> String {
    format!("{}{shard}", service_prefix(service))
}

fn service_prefix(service: &Key) -> String {
    format!("{PREFIX}{}.{}.", service.namespace(), service.name())
}

struct ReportName<'a> {
    /// Empty for this cluster's own ClusterReport.
    cluster: &'a str,
    name: &'a str,
}

/// `None` if the key is not that of a PeerReport or ClusterReport.
fn split_name(report: &Key) -> Option<ReportName<'_>> {
    if report.namespace() != NAMESPACE {
        None
    } else if report.resource == *PEER_REPORTS {
        report.name().split_once('.').map(|(cluster, name)| ReportName { cluster, name })
    } else {
        (report.resource == *CLUSTER_REPORTS).then(|| ReportName { cluster: "", name: report.name() })
    }
}

/// If `report` is the key of a report about a Service, a key of `resource` with that Service's namespace and name.
pub fn subject(report: &Key, resource: &Resource) -> Option<Key> {
    let (namespace, rest) = split_name(report)?.name.strip_prefix(PREFIX)?.split_once('.')?;
    Some(Key::new(resource, namespace, rest.split_once('.')?.0))
}

/// The [`subject`]s of all reports, or of those about one namespace. May contain duplicates.
pub fn subjects(view: &View, namespace: Option<&str>, resource: &Resource) -> Vec<Key> {
    let prefix = namespace.map_or_else(|| PREFIX.to_owned(), |namespace| format!("{PREFIX}{namespace}."));
    let mut reports = with_prefix(view, &CLUSTER_REPORTS, &prefix);
    reports.extend(peer_reports_with_prefix(view, &prefix));
    reports.iter().filter_map(|report| subject(&report.key, resource)).collect()
}

/// This cluster's ClusterReports about a Service, including withdrawn ones.
pub fn own_reports<'a>(view: &'a View, service: &Key) -> Vec<&'a Arc<Object>> {
    with_prefix(view, &CLUSTER_REPORTS, &service_prefix(service))
}

/// The exports of a Service that its namespace accepts, oldest first. The local one does not depend on the hub.
pub fn sources(view: &View, local_cluster: &str, service: &Key) -> Vec<Source> {
    let namespace = view.get(&Key::new(&NAMESPACES, "", service.namespace())).map(|it| json_of(it)).unwrap_or_default();
    let accepted = meta::annotation(&namespace, IMPORT_FROM_ANNOTATION);
    let is_accepted = |cluster: &str| accepted.is_none_or(|names| names.split(',').any(|name| name.trim() == cluster));

    let own = own_reports(view, service).into_iter().map(|report| (local_cluster, report));
    let peers = peer_reports_with_prefix(view, &service_prefix(service)).into_iter().filter_map(|report| {
        let cluster = split_name(&report.key)?.cluster;
        (cluster != local_cluster && is_accepted(cluster)).then_some((cluster, report))
    });

    let mut by_cluster: BTreeMap<&str, Vec<Arc<ExportReport>>> = BTreeMap::new();
    for (cluster, report) in own.chain(peers) {
        by_cluster.entry(cluster).or_default().extend(decode(report));
    }

    let complete = by_cluster.into_iter().filter_map(|(cluster, shards)| {
        let head = shards.iter().find(|shard| shard.shard == 0)?.clone();
        Some(Source { cluster: cluster.to_owned(), head, shards })
    });
    let mut sources: Vec<Source> = complete.collect();
    // The sort is stable, so the cluster's name breaks ties.
    sources.sort_by_key(|source| source.head.created);
    sources
}

/// The hub's copy of this cluster's first shard.
pub fn published(view: &View, local_cluster: &str, service: &Key) -> Option<Arc<ExportReport>> {
    let name = format!("{local_cluster}.{}", report_name(service, 0));
    decode(view.get(&Key::new(&PEER_REPORTS, NAMESPACE, &name))?)
}

/// `None` for a report that is withdrawn, or whose name does not match its content. A report of another type is ignored
/// too, because the hub has not checked it as an export.
pub fn decode(report: &Object) -> Option<Arc<ExportReport>> {
    let parse = || -> Option<ExportReport> {
        let spec = report_spec(report).filter(|spec| spec.report_type == ReportType::Export && !spec.withdrawn)?;
        let content: ExportReport = serde_json::from_value(spec.content).ok()?;
        let service = Key::new(&report.key.resource, &content.namespace, &content.name);
        (split_name(&report.key)?.name == report_name(&service, content.shard)).then_some(content)
    };
    report.typed(|_| parse().ok_or(())).ok()
}

fn after<'a>(view: &'a View, resource: &Resource, name: &str) -> impl Iterator<Item = &'a Arc<Object>> + use<'a> {
    let start = ObjectName { namespace: NAMESPACE.into(), name: name.into() };
    view.table(resource).map(|table| table.list(Some(NAMESPACE), Some(&start))).into_iter().flatten()
}

fn with_prefix<'a>(view: &'a View, resource: &Resource, prefix: &str) -> Vec<&'a Arc<Object>> {
    after(view, resource, prefix).take_while(|report| report.key.name().starts_with(prefix)).collect()
}

/// The PeerReports named `CLUSTER.PREFIX...`, for any cluster.
fn peer_reports_with_prefix<'a>(view: &'a View, prefix: &str) -> Vec<&'a Arc<Object>> {
    let mut reports = Vec::new();
    let mut position = String::new();
    while let Some(next) = after(view, &PEER_REPORTS, &position).next() {
        position = match next.key.name().split_once('.') {
            Some((cluster, _)) => {
                reports.extend(with_prefix(view, &PEER_REPORTS, &format!("{cluster}.{prefix}")));
                // '/' sorts directly after '.', so this skips the cluster's other reports.
                format!("{cluster}/")
            }
            None => next.key.name().to_owned(),
        };
    }

    reports
}
