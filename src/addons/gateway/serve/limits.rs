//! Limits of HTTP messages and connections that apply to both clients and backends. Each replaces a default of hyper.

use crate::plan::budget::TENANT_BUFFER_BYTES;
use http::{HeaderMap, header};

/// Limits each buffer of a connection, and the headers of a message.
const MAX_BUFFER_BYTES: usize = 128 << 10;

/// The header fields of a message. hyper allows 100.
const MAX_HEADERS: usize = 1000;
/// A parsed field takes far more memory than its text, and a tenant's request must fit its share.
const MAX_TENANT_HEADERS: usize = 200;

pub fn max_headers(may_serve_tenant: bool) -> usize {
    if may_serve_tenant { MAX_TENANT_HEADERS } else { MAX_HEADERS }
}

/// hyper counts the fields only in HTTP/1. An HTTP/2 client sends each cookie as a field, so those count as one.
pub fn has_too_many_fields(headers: &HeaderMap, may_serve_tenant: bool) -> bool {
    let limit = max_headers(may_serve_tenant);
    let split_cookies = || headers.get_all(header::COOKIE).iter().skip(1).count();

    headers.len() > limit && headers.len() - split_cookies() > limit
}

/// The buffer size of a connection, which is also its limit for headers in both HTTP versions.
pub fn buffer_bytes(may_serve_tenant: bool) -> usize {
    if may_serve_tenant { TENANT_BUFFER_BYTES } else { MAX_BUFFER_BYTES }
}

/// [`buffer_bytes`], as an HTTP/2 setting.
pub fn header_list_bytes(may_serve_tenant: bool) -> u32 {
    u32::try_from(buffer_bytes(may_serve_tenant)).unwrap_or(u32::MAX)
}
