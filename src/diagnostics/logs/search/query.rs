//! The parameters of a search, and their query string.

use super::api::{SourceKind, format_time, parse_time};
use super::matcher::Matcher;
use super::names::{WorkloadName, check_name, is_pod_pattern, matches_pattern};
use super::order::Order;
use crate::line::{Level, UnknownLevel};
use crate::model::{BlockInfo, ContainerSource, Source, StreamId, StreamInfo, UnixNanos};
use raftsman_apimachinery::selector::Selector;
use std::collections::BTreeSet;
use std::str::FromStr;
use url::form_urlencoded;

const MAX_QUERY_BYTES: usize = 8192;
const MAX_CONTEXT: usize = 100;
const MAX_BUCKETS: u32 = 1000;
const REPEATABLE: [&str; 5] = ["text", "regex", "exclude", "excludeRegex", "field"];

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid log query: {0}")]
pub struct QueryError(pub(super) String);

/// Which instances of a restarted container are searched.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Instance {
    #[default]
    All,
    Latest,
    Previous,
}

/// [`super::api`] describes the fields.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Query {
    pub source: SourceKind,
    pub namespace: Option<String>,
    /// Empty for all.
    pub namespaces: BTreeSet<String>,
    pub pod: Option<String>,
    pub container: Option<String>,
    pub node: Option<String>,
    pub workload: Option<String>,
    pub label_selector: Option<String>,
    pub default_container: bool,
    pub instance: Instance,
    pub since: Option<UnixNanos>,
    /// [`Query::resolve`] turns it into `since`.
    pub since_seconds: Option<u64>,
    pub until: Option<UnixNanos>,
    pub texts: Vec<String>,
    pub regexes: Vec<String>,
    pub excluded_texts: Vec<String>,
    pub excluded_regexes: Vec<String>,
    pub level: Option<Level>,
    pub count_by: Option<String>,
    pub ignore_case: bool,
    pub fields: Vec<String>,
    pub context: usize,
    pub stream: Option<StreamId>,
    pub offset: Option<u64>,
    pub tail: Option<u64>,
    pub limit: Option<u64>,
    pub follow: bool,
    pub buckets: Option<u32>,
}

impl Query {
    /// Parses a user's query. This is cheap: only [`Query::validate`] compiles the regular expression.
    ///
    /// # Errors
    /// The query is too long, or a parameter is unknown or malformed.
    pub fn parse(text: &str) -> Result<Self, QueryError> {
        if text.len() > MAX_QUERY_BYTES {
            return Err(QueryError(format!("it is longer than {MAX_QUERY_BYTES} bytes")));
        }
        Self::decode(text)
    }

    /// Parses a master's query, which may have grown longer than the user's.
    pub(super) fn decode(text: &str) -> Result<Self, QueryError> {
        let mut query = Self::default();
        let mut seen = BTreeSet::new();
        for (name, value) in form_urlencoded::parse(text.as_bytes()) {
            if !REPEATABLE.contains(&&*name) && !seen.insert(name.clone()) {
                return Err(QueryError(format!("{name} may be given only once")));
            }

            query.set(&name, &value).map_err(|reason| QueryError(format!("{name}={value:?}: {reason}")))?;
        }
        Ok(query)
    }

    fn set(&mut self, name: &str, value: &str) -> Result<(), &'static str> {
        let text = || Some(value.to_owned()).filter(|text| !text.is_empty());
        let flag = || value.parse::<bool>().map_err(|_| "must be true or false");
        let time = || parse_time(value).ok_or("must be an RFC 3339 time, such as 2026-01-02T15:04:05Z");

        match name {
            "source" => {
                self.source = match value {
                    "containers" => SourceKind::Containers,
                    "events" => SourceKind::Events,
                    "hosts" => SourceKind::Hosts,
                    _ => return Err("must be containers, events or hosts"),
                }
            }
            "instance" => {
                self.instance = match value {
                    "all" => Instance::All,
                    "latest" => Instance::Latest,
                    "previous" => Instance::Previous,
                    _ => return Err("must be all, latest or previous"),
                }
            }
            "namespace" => self.namespace = text(),
            "namespaces" => self.namespaces = value.split_terminator(',').map(str::to_owned).collect(),
            "pod" => self.pod = text(),
            "container" => self.container = text(),
            "node" => self.node = text(),
            "workload" => self.workload = text(),
            "labelSelector" => self.label_selector = text(),
            "defaultContainer" => self.default_container = flag()?,
            "since" => self.since = Some(time()?),
            "sinceSeconds" => self.since_seconds = Some(number(value)?),
            "until" => self.until = Some(time()?),
            "text" => self.texts.extend(text()),
            "regex" => self.regexes.extend(text()),
            "exclude" => self.excluded_texts.extend(text()),
            "excludeRegex" => self.excluded_regexes.extend(text()),
            "level" => self.level = Some(value.parse().map_err(|_| UnknownLevel::EXPECTED)?),
            "countBy" => self.count_by = Some(value.to_owned()),
            // Clients and masters of 0.2.0 send it. It changes nothing.
            "syntax" if value == "2" => {}
            "ignoreCase" => self.ignore_case = flag()?,
            "field" => self.fields.extend(text()),
            "context" => self.context = number(value)?,
            "stream" => {
                let (host, key) = value.split_once('/').ok_or("must be HOST/KEY")?;
                self.stream = Some(StreamId { host: host.into(), key: key.into() });
            }
            "offset" => self.offset = Some(number(value)?),
            "tail" => self.tail = Some(number(value)?),
            "limit" => self.limit = Some(number(value)?),
            "follow" => self.follow = flag()?,
            "buckets" => self.buckets = Some(number(value)?),
            // client-go adds it to every request of a client that has a timeout, and enforces it itself.
            "timeout" => {}
            _ => return Err("unknown parameter"),
        }

        Ok(())
    }

    /// # Errors
    /// A parameter is invalid, or contradicts another.
    pub fn validate(&self) -> Result<(), QueryError> {
        let selects_pods =
            [&self.pod, &self.container, &self.workload, &self.label_selector].iter().any(|filter| filter.is_some())
                || self.default_container
                || self.instance != Instance::All;
        let shapes_results = self.follow || self.is_newest_first() || self.context > 0 || self.buckets.is_some();
        let is_not_a_path = |field: &String| field.is_empty() || field.contains([',', '=', '<', '>']);
        let conflicts = [
            (
                self.count_by.is_some() && shapes_results,
                "counts cannot be combined with follow, tail, limit, context or a histogram",
            ),
            (self.count_by.as_ref().is_some_and(is_not_a_path), "countBy must name one field"),
            (self.since.is_some() && self.since_seconds.is_some(), "since and sinceSeconds are mutually exclusive"),
            (self.since.zip(self.until).is_some_and(|(since, until)| since >= until), "since must be before until"),
            (self.context > MAX_CONTEXT, "context must be at most 100"),
            (self.buckets.is_some_and(|count| !(1..=MAX_BUCKETS).contains(&count)), "buckets must be from 1 to 1000"),
            (self.offset.is_some() && self.stream.is_none(), "offset requires stream"),
            (self.follow && self.until.is_some(), "follow cannot be combined with until"),
            (self.follow && self.instance == Instance::Previous, "a previous instance cannot be followed"),
            (
                selects_pods && self.source != SourceKind::Containers,
                "pods, containers, workloads and labels select only the logs of containers",
            ),
            (
                (self.namespace.is_some() || !self.namespaces.is_empty()) && self.source == SourceKind::Hosts,
                "the logs of hosts have no namespace",
            ),
        ];
        if let Some((_, reason)) = conflicts.into_iter().find(|(applies, _)| *applies) {
            return Err(QueryError(reason.to_owned()));
        }

        for (parameter, name) in
            [("namespace", &self.namespace), ("pod", &self.pod), ("container", &self.container), ("node", &self.node)]
        {
            check_name(parameter, name.as_deref().unwrap_or_default())?;
        }

        StreamFilter::new(self)?;
        Matcher::new(self).map(drop)
    }

    /// Makes the time range absolute, so that all hosts search the same one.
    pub fn resolve(mut self, now: UnixNanos) -> Self {
        if let Some(seconds) = self.since_seconds.take() {
            let nanos = i64::try_from(seconds).unwrap_or(i64::MAX).saturating_mul(1_000_000_000);
            self.since = Some(now.saturating_sub(nanos).max(0));
        }
        self
    }

    pub fn encode(&self) -> String {
        let flag = |set: bool| set.then(|| "true".to_owned());
        let number = |value: Option<u64>| value.map(|value| value.to_string());
        let source = match self.source {
            SourceKind::Containers => None,
            SourceKind::Events => Some("events"),
            SourceKind::Hosts => Some("hosts"),
        };
        let instance = match self.instance {
            Instance::All => None,
            Instance::Latest => Some("latest"),
            Instance::Previous => Some("previous"),
        };

        let pairs = [
            ("source", source.map(str::to_owned)),
            ("namespace", self.namespace.clone()),
            ("namespaces", self.namespaces.iter().cloned().reduce(|all, next| all + "," + &next)),
            ("pod", self.pod.clone()),
            ("container", self.container.clone()),
            ("node", self.node.clone()),
            ("workload", self.workload.clone()),
            ("labelSelector", self.label_selector.clone()),
            ("defaultContainer", flag(self.default_container)),
            ("instance", instance.map(str::to_owned)),
            ("since", self.since.map(format_time)),
            ("sinceSeconds", number(self.since_seconds)),
            ("until", self.until.map(format_time)),
            ("level", self.level.map(|level| level.name().to_owned())),
            ("countBy", self.count_by.clone()),
            ("ignoreCase", flag(self.ignore_case)),
            ("context", (self.context > 0).then(|| self.context.to_string())),
            ("stream", self.stream.as_ref().map(super::api::stream_name)),
            ("offset", number(self.offset)),
            ("tail", number(self.tail)),
            ("limit", number(self.limit)),
            ("follow", flag(self.follow)),
            ("buckets", number(self.buckets.map(u64::from))),
        ];

        let present = pairs.into_iter().filter_map(|(name, value)| Some((name, value?)));
        let mut encoded = form_urlencoded::Serializer::new(String::new());
        encoded.extend_pairs(present);

        let lists = [&self.texts, &self.regexes, &self.excluded_texts, &self.excluded_regexes, &self.fields];
        for (name, values) in REPEATABLE.into_iter().zip(lists) {
            encoded.extend_pairs(values.iter().map(|value| (name, value)));
        }
        encoded.finish()
    }

    /// `pod`, unless it is a pattern.
    pub fn exact_pod(&self) -> Option<&str> {
        self.pod.as_deref().filter(|pod| !is_pod_pattern(pod))
    }

    /// Whether lines are read backwards, because only the newest are wanted.
    pub(super) fn is_newest_first(&self) -> bool {
        self.tail.is_some() || self.limit.is_some()
    }

    pub(super) fn order(&self) -> Order {
        if self.is_newest_first() { Order::NewestFirst } else { Order::OldestFirst }
    }

    pub(super) fn overlaps(&self, block: &BlockInfo) -> bool {
        self.since.is_none_or(|since| block.max_time >= since) && self.until.is_none_or(|until| block.min_time < until)
    }

    /// Which of `buckets` equal intervals between `since` and `until` holds `time`.
    pub(super) fn bucket(&self, time: UnixNanos, buckets: usize) -> Option<usize> {
        let since = i128::from(self.since?);
        let until = i128::from(self.until?);
        let time = Some(i128::from(time)).filter(|time| (since..until).contains(time))?;
        usize::try_from((time - since) * i128::try_from(buckets).ok()? / (until - since)).ok()
    }
}

fn number<T: FromStr>(value: &str) -> Result<T, &'static str> {
    value.parse().map_err(|_| "must be a whole number, 0 or more")
}

/// The part of a query that selects streams.
#[derive(Clone)]
pub(super) struct StreamFilter {
    query: Query,
    labels: Selector,
    pub(super) workload: Option<WorkloadName>,
}

impl StreamFilter {
    pub(super) fn new(query: &Query) -> Result<Self, QueryError> {
        let labels = query.label_selector.as_deref().map(Selector::parse).transpose();
        let labels = labels.map_err(|error| QueryError(format!("labelSelector: {error}")))?.unwrap_or_default();
        let workload = query.workload.as_deref().map(WorkloadName::parse).transpose()?;

        Ok(Self { query: query.clone(), labels, workload })
    }

    pub(super) fn selects(&self, info: &StreamInfo) -> bool {
        let query = &self.query;
        let source = match (&info.source, query.source) {
            (Source::Container(source), SourceKind::Containers) => self.selects_container(source),
            (Source::Events(namespace), SourceKind::Events) => self.selects_namespace(&namespace.name),
            (Source::Host, SourceKind::Hosts) => true,
            _ => false,
        };
        source && accepts(query.node.as_deref(), &info.id.host) && query.stream.as_ref().is_none_or(|id| *id == info.id)
    }

    fn selects_namespace(&self, name: &str) -> bool {
        let Query { namespace, namespaces, .. } = &self.query;
        accepts(namespace.as_deref(), name) && (namespaces.is_empty() || namespaces.contains(name))
    }

    fn selects_container(&self, source: &ContainerSource) -> bool {
        let query = &self.query;
        self.selects_namespace(&source.namespace.name)
            && query.pod.as_deref().is_none_or(|pattern| matches_pattern(pattern, &source.pod))
            && accepts(query.container.as_deref(), &source.container)
            && (source.is_default || !query.default_container)
            && self.workload.as_ref().is_none_or(|workload| workload.selects(source))
            && self.labels.matches(|key| source.labels.get(key).map(String::as_str))
    }
}

fn accepts(wanted: Option<&str>, actual: &str) -> bool {
    wanted.is_none_or(|wanted| wanted == actual)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encoding_round_trips() {
        let text = "namespace=a&pod=p&container=c&node=n1&workload=Deployment/web&labelSelector=app+in+(a,b)\
                    &defaultContainer=true&instance=latest&since=2026-01-02T03:04:05.000000006Z&text=%26%3D&regex=a%2B\
                    &namespaces=a,b&ignoreCase=true&field=a.b=1&field=c!=d&context=2&stream=n1/k/1\
                    &offset=7&tail=0&limit=9&follow=true";
        let query = Query::parse(text).unwrap();
        assert_eq!((query.texts[0].as_str(), query.fields.len()), ("&=", 2));
        assert_eq!(Query::parse(&query.encode()).unwrap(), query);
    }

    #[test]
    fn the_timeout_of_kubectl_is_ignored() {
        assert_eq!(Query::parse("timeout=30s"), Ok(Query::default()));
    }

    #[test]
    fn errors_name_the_parameter() {
        for (text, expected) in [
            ("grep=x", "grep=\"x\": unknown parameter"),
            ("tail=-1", "tail="),
            ("since=noon", "RFC 3339"),
            ("regex=(", "regex"),
            ("regex=(a{1000}){1000}", "regex"),
            ("labelSelector=a+in", "labelSelector"),
            ("field=level", "PATH=VALUE"),
            ("context=101", "at most 100"),
            ("source=events&pod=p", "only the logs of containers"),
            ("follow=true&until=2026-01-01T00:00:00Z", "until"),
        ] {
            let error = Query::parse(text).and_then(|query| query.validate()).unwrap_err().to_string();
            assert!(error.contains(expected), "{text}: {error}");
        }

        assert!(Query::parse(&format!("text={}", "x".repeat(MAX_QUERY_BYTES))).is_err());
    }
}
