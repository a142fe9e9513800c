//! DNS message parsing and encoding. Never panics on input from a client or an upstream.

use crate::dns::cache::QueryKey;
use crate::dns::lookup::{Resolution, resolve};
use crate::dns::table::Table;
use hickory_proto::op::{Edns, Message, MessageType, OpCode, Query, ResponseCode};
use hickory_proto::rr::{DNSClass, Record, RecordType};
use hickory_proto::serialize::binary::{BinEncodable, BinEncoder};

/// Largest UDP payload sent or accepted (the DNS Flag Day value).
pub const MAX_UDP_PAYLOAD: u16 = 1232;
/// RFC 1035.
const MAX_UDP_PAYLOAD_WITHOUT_EDNS: u16 = 512;
const HEADER_LEN: usize = 12;
/// An OPT record without options (RFC 6891).
const OPT_RECORD_LEN: u16 = 11;

/// The transport of a client's query.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Transport {
    /// Responses are size-limited and truncated if necessary.
    Udp,
    /// Responses are never truncated.
    Tcp,
}

/// The result of handling a client's packet.
#[derive(Debug, PartialEq)]
pub enum Reply {
    /// Drop the packet without a response.
    Ignore,
    /// An encoded response.
    Send(Vec<u8>),
    /// The response, or the rest of it, must come from upstream.
    Forward(Box<PendingResponse>),
}

/// A response that is waiting for upstream.
#[derive(Debug, PartialEq)]
pub struct PendingResponse {
    request: Message,
    response: Message,
    transport: Transport,
    /// The query to send upstream.
    pub key: QueryKey,
}

/// Handles a client's packet as far as possible without upstream.
pub fn handle(packet: &[u8], table: &Table, transport: Transport) -> Reply {
    if packet.len() < HEADER_LEN || packet[2] & 0x80 != 0 {
        return Reply::Ignore;
    }
    let Ok(request) = Message::from_vec(packet) else {
        return Reply::Send(header_only(packet, ResponseCode::FormErr));
    };

    if request.metadata.op_code != OpCode::Query {
        return Reply::Send(header_only(packet, ResponseCode::NotImp));
    }
    let [question] = request.queries.as_slice() else {
        return Reply::Send(header_only(packet, ResponseCode::FormErr));
    };
    if request.edns.as_ref().is_some_and(|edns| edns.version() > 0) {
        let mut response = respond(&request, ResponseCode::BADVERS);
        response.metadata.authoritative = false;
        return Reply::Send(encode(&request, response, transport));
    }
    if question.query_class() != DNSClass::IN {
        return Reply::Send(encode(&request, respond(&request, ResponseCode::Refused), transport));
    }

    match resolve(table, question.name(), question.query_type()) {
        Resolution::Forward { records, target } => {
            let key = QueryKey {
                query: Query::query(target, question.query_type()),
                dnssec_ok: request.edns.as_ref().is_some_and(|edns| edns.flags().dnssec_ok),
                checking_disabled: request.metadata.checking_disabled,
            };
            let mut response = respond(&request, ResponseCode::NoError);
            response.add_answers(records);
            Reply::Forward(Box::new(PendingResponse { request, response, transport, key }))
        }
        Resolution::Local { code, mut records, additionals, soa } => {
            let mut response = respond(&request, code);
            response.metadata.authoritative = true;

            rotate(&mut records, request.metadata.id);
            response.add_answers(records).add_additionals(additionals);
            if let Some(soa) = soa {
                response.add_authority(*soa);
            }
            Reply::Send(encode(&request, response, transport))
        }
    }
}

/// Round-robins the records that answer the question, because clients use the first. Aliases stay in front of them.
fn rotate(answers: &mut [Record], query_id: u16) {
    let last_type = answers.last().map(Record::record_type).filter(|kind| *kind != RecordType::CNAME);
    let count = answers.iter().rev().take_while(|record| Some(record.record_type()) == last_type).count();

    let (_, records) = answers.split_at_mut(answers.len() - count);
    records.rotate_left(usize::from(query_id).checked_rem(count).unwrap_or(0));
}

impl PendingResponse {
    /// Completes the response with upstream's. `None` yields SERVFAIL.
    pub fn finish(mut self, upstream: Option<Message>) -> Vec<u8> {
        match upstream {
            Some(mut message) => {
                // The response may be for another client's query, with different letter case. Some clients compare the
                // case.
                let name = self.key.query.name();
                for record in message.answers.iter_mut().filter(|record| record.name == *name) {
                    record.name.clone_from(name);
                }

                self.response.metadata.response_code = message.metadata.response_code;
                self.response.metadata.authentic_data =
                    message.metadata.authentic_data && self.response.answers.is_empty();
                self.response.metadata.checking_disabled = self.key.checking_disabled;

                rotate(&mut message.answers, self.request.metadata.id);
                self.response.add_answers(message.answers);
                self.response.add_authorities(message.authorities);
                self.response.add_additionals(message.additionals);
            }
            None => self.response.metadata.response_code = ResponseCode::ServFail,
        }

        encode(&self.request, self.response, self.transport)
    }
}

/// Encodes the upstream query with the given ID.
pub fn encode_query(key: &QueryKey, id: u16) -> Option<Vec<u8>> {
    let mut message = Message::new(id, MessageType::Query, OpCode::Query);
    message.metadata.recursion_desired = true;
    message.metadata.checking_disabled = key.checking_disabled;
    message.add_query(key.query.clone());
    let mut edns = edns();
    edns.set_dnssec_ok(key.dnssec_ok);
    message.set_edns(edns);
    message.to_vec().ok()
}

/// Parses an upstream packet, if it is the response to this query and ID.
pub fn parse_response(key: &QueryKey, id: u16, packet: &[u8]) -> Option<Message> {
    let message = Message::from_vec(packet).ok()?;
    let matches = message.metadata.id == id
        && message.metadata.message_type == MessageType::Response
        && match message.queries.first() {
            Some(query) => *query == key.query,
            // A server that could not parse the query omits the question, and can only return an error.
            None => !matches!(message.metadata.response_code, ResponseCode::NoError | ResponseCode::NXDomain),
        };
    matches.then_some(message)
}

/// Reads the response code of an encoded response.
pub fn response_code(response: &[u8]) -> ResponseCode {
    ResponseCode::from_low(response.get(3).copied().unwrap_or_default() & 0x0f)
}

/// Reads the queried record type from an encoded response, if it includes the question.
pub fn query_type(response: &[u8]) -> Option<RecordType> {
    let mut rest = response.get(HEADER_LEN..)?;
    loop {
        let length = usize::from(*rest.first()?);
        rest = rest.get(1 + length..)?;
        if length == 0 {
            return Some(RecordType::from(u16::from_be_bytes([*rest.first()?, *rest.get(1)?])));
        }
    }
}

/// Reads the DNSSEC OK bit from an encoded response, which repeats the query's in its final OPT record.
pub fn is_dnssec_ok(response: &[u8]) -> bool {
    let has_additionals = response.get(10..HEADER_LEN).is_some_and(|count| count != [0, 0]);
    // The root name, type 41, payload size, extended code, version, flags and an empty option list.
    has_additionals && matches!(response, [.., 0, 0, 41, _, _, _, _, flags, _, 0, 0] if flags & 0x80 != 0)
}

fn respond(request: &Message, code: ResponseCode) -> Message {
    let mut response = Message::new(request.metadata.id, MessageType::Response, OpCode::Query);
    response.metadata.recursion_desired = request.metadata.recursion_desired;
    response.metadata.recursion_available = true;
    response.metadata.response_code = code;
    response.add_queries(request.queries.clone());
    if let Some(request_edns) = &request.edns {
        let mut edns = edns();
        edns.set_dnssec_ok(request_edns.flags().dnssec_ok);
        response.set_edns(edns);
    }
    response
}

fn edns() -> Edns {
    let mut edns = Edns::new();
    edns.set_max_payload(MAX_UDP_PAYLOAD);
    edns
}

fn udp_limit(request: &Message) -> u16 {
    request.edns.as_ref().map_or(MAX_UDP_PAYLOAD_WITHOUT_EDNS, |edns| {
        edns.max_payload().clamp(MAX_UDP_PAYLOAD_WITHOUT_EDNS, MAX_UDP_PAYLOAD)
    })
}

/// Encodes the response. Over UDP it must fit the client's limit: additional records are dropped first, then as many
/// answers as fit are kept and the TC bit is set. Clients that do not retry over TCP (musl before 1.2.4) use those
/// answers.
fn encode(request: &Message, mut response: Message, transport: Transport) -> Vec<u8> {
    let limit = udp_limit(request);
    let encode = |response: &Message| {
        response.to_vec().map_err(|error| tracing::debug!(%error, "failed to encode a DNS response")).ok()
    };
    let fits = |bytes: &Vec<u8>| transport == Transport::Tcp || bytes.len() <= usize::from(limit);

    let full = encode(&response);
    match full {
        Some(bytes) if fits(&bytes) => return bytes,
        None => return respond(request, ResponseCode::ServFail).to_vec().unwrap_or_default(),
        Some(_) => {}
    }

    response.additionals.clear();
    if !response.answers.is_empty() {
        response.authorities.clear();
    }
    if let Some(bytes) = encode(&response).filter(fits) {
        return bytes;
    }

    response.authorities.clear();
    response.answers.truncate(count_fitting_answers(&response, limit));
    response.metadata.truncation = true;
    encode(&response).filter(fits).unwrap_or_else(|| {
        response.answers.clear();
        encode(&response).unwrap_or_default()
    })
}

/// Returns how many answer records fit in `limit` bytes.
fn count_fitting_answers(response: &Message, limit: u16) -> usize {
    let mut without_edns = response.clone();
    without_edns.edns = None;
    let mut bytes = Vec::new();
    let mut encoder = BinEncoder::new(&mut bytes);
    encoder.set_max_size(limit - if response.edns.is_some() { OPT_RECORD_LEN } else { 0 });
    match without_edns.emit(&mut encoder) {
        // ANCOUNT in the header.
        Ok(()) => bytes.get(6..8).map_or(0, |count| usize::from(u16::from_be_bytes([count[0], count[1]]))),
        Err(_) => 0,
    }
}

/// Builds a header-only response to an unusable query: the client's ID and a code.
fn header_only(packet: &[u8], code: ResponseCode) -> Vec<u8> {
    let mut bytes = vec![0; HEADER_LEN];
    if let Some(head) = packet.get(..4) {
        bytes[..2].copy_from_slice(&head[..2]);
        bytes[2] = 0x80 | (head[2] & 0x79);
    }
    bytes[3] = 0x80 | code.low();
    bytes
}
