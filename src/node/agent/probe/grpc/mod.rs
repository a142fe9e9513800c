//! gRPC probe: a unary call to `grpc.health.v1.Health/Check`. Both messages have a single field, so they are encoded by
//! hand.
//!
//! Mirrors Kubernetes' `pkg/probe/grpc/grpc.go`.

use super::ProbeResult;
use super::error::HealthError;
use bytes::{Buf, BufMut};
use std::net::SocketAddr;
use tonic::client::Grpc;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::transport::Endpoint;
use tonic::{Code, Request, Status};

const METHOD: &str = "/grpc.health.v1.Health/Check";
/// `HealthCheckResponse.ServingStatus`, by number.
const STATUSES: [&str; 4] = ["UNKNOWN", "SERVING", "NOT_SERVING", "SERVICE_UNKNOWN"];
const SERVING: u64 = 1;
/// Protobuf tags: request field 1 (string) and response field 1 (varint).
const SERVICE_TAG: u8 = (1 << 3) | 2;
const STATUS_TAG: u64 = 1 << 3;
/// Protobuf's wire types.
const VARINT: u64 = 0;
const BYTES: u64 = 2;

/// Probes the server in plaintext, as the kubelet does.
pub(super) async fn check(address: SocketAddr, service: &str) -> ProbeResult {
    match call_health(address, service).await {
        Ok(SERVING) => ProbeResult::Success,
        Ok(other) => {
            let name = usize::try_from(other).ok().and_then(|number| STATUSES.get(number)).copied();
            let name = name.map_or_else(|| other.to_string(), str::to_owned);
            ProbeResult::Failure(format!("service unhealthy (responded with \"{name}\")"))
        }
        Err(error) => ProbeResult::Failure(error.to_string()),
    }
}

async fn call_health(address: SocketAddr, service: &str) -> Result<u64, HealthError> {
    let connect_error = |source| HealthError::Connect { address, source };

    let endpoint = Endpoint::from_shared(format!("http://{address}")).map_err(connect_error)?;
    let channel =
        endpoint.user_agent("kube-probe/1.36").map_err(connect_error)?.connect().await.map_err(connect_error)?;
    let mut client = Grpc::new(channel);
    client.ready().await.map_err(connect_error)?;

    let method = http::uri::PathAndQuery::from_static(METHOD);
    match client.unary(Request::new(service.to_owned()), method, HealthCodec).await {
        Ok(status) => Ok(status.into_inner()),
        Err(status) if status.code() == Code::Unimplemented => Err(HealthError::Unimplemented(Box::new(status))),
        Err(status) => Err(HealthError::Call(Box::new(status))),
    }
}

/// Encodes a service name and decodes the serving status.
struct HealthCodec;

impl Codec for HealthCodec {
    type Encode = String;
    type Decode = u64;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for HealthCodec {
    type Item = String;
    type Error = Status;

    fn encode(&mut self, service: String, to: &mut EncodeBuf<'_>) -> Result<(), Status> {
        // Protobuf omits default values.
        if !service.is_empty() {
            to.put_u8(SERVICE_TAG);
            put_varint(service.len() as u64, to);
            to.put_slice(service.as_bytes());
        }
        Ok(())
    }
}

impl Decoder for HealthCodec {
    type Item = u64;
    type Error = Status;

    fn decode(&mut self, from: &mut DecodeBuf<'_>) -> Result<Option<u64>, Status> {
        let message = from.copy_to_bytes(from.remaining());
        decode_status(message).map(Some).ok_or_else(|| Status::internal("invalid HealthCheckResponse"))
    }
}

fn put_varint(mut value: u64, to: &mut impl BufMut) {
    while value >= 0x80 {
        to.put_u8((value as u8 & 0x7f) | 0x80);
        value >>= 7;
    }
    to.put_u8(value as u8);
}

fn get_varint(from: &mut impl Buf) -> Option<u64> {
    let mut value = 0;
    for shift in (0..64).step_by(7) {
        if !from.has_remaining() {
            return None;
        }

        let byte = from.get_u8();
        value |= u64::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            return Some(value);
        }
    }

    None
}

/// Decodes the status of a response, skipping unknown fields.
fn decode_status(mut from: impl Buf) -> Option<u64> {
    let mut status = 0;
    while from.has_remaining() {
        let tag = get_varint(&mut from)?;
        let skip = match tag & 7 {
            VARINT => {
                let value = get_varint(&mut from)?;
                if tag == STATUS_TAG {
                    status = value;
                }
                0
            }
            1 => 8,
            BYTES => usize::try_from(get_varint(&mut from)?).ok()?,
            5 => 4,
            _ => return None,
        };

        if from.remaining() < skip {
            return None;
        }
        from.advance(skip);
    }

    Some(status)
}

#[cfg(test)]
mod tests;
