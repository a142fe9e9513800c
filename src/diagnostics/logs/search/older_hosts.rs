//! Reports the hosts whose release cannot evaluate a query, so that their lines are not left out silently.

use super::api::Warning;
use super::host::Messages;
use super::query::Query;
use futures::{StreamExt as _, TryStreamExt as _};
use raftsman_proto::v1::LogLineBatch;
use tonic::{Code, Status};

const NO_SEARCH: &str = "it runs an older version, or keeps no logs";
const UNKNOWN_FILTER: &str = "it runs an older version that cannot evaluate these filters; upgrade it";
const NO_LOGFMT: &str = "it runs an older version that finds fields only in JSON lines; upgrade it";

/// The warning for a host whose request failed.
pub(super) fn warning(host: &str, status: &Status) -> Warning {
    let message = match status.code() {
        Code::Unimplemented => NO_SEARCH,
        // The master has validated the query.
        Code::InvalidArgument => UNKNOWN_FILTER,
        _ => status.message(),
    };

    Warning { host: host.to_owned(), message: message.to_owned(), unsupported: status.code() == Code::Unimplemented }
}

/// Adds a warning to the response of a host that applies the query's fields only to JSON lines.
pub(super) fn check_fields(query: &Query, batches: Messages<LogLineBatch>) -> Messages<LogLineBatch> {
    let mut needs_check = !query.fields.is_empty();

    let checked = batches.map_ok(move |mut batch| {
        if std::mem::take(&mut needs_check) && !batch.reads_logfmt {
            batch.warnings.push(NO_LOGFMT.to_owned());
        }
        batch
    });
    checked.boxed()
}
