//! The IP and CIDR libraries: `cidr('10.0.0.0/8').containsIP('10.1.2.3')`.
//!
//! Mirrors these files of Kubernetes:
//! - `staging/src/k8s.io/apiserver/pkg/cel/library/ip.go`
//! - `staging/src/k8s.io/apiserver/pkg/cel/library/cidr.go`

use super::{Declaration, Opaque};
use crate::budget::EvalError;
use crate::evaluate::{EvalResult, Evaluator, no_such_overload};
use crate::value::Value;
use raftsman_apimachinery::quote::quote;
use std::net::IpAddr;

/// An address and a prefix length. Host bits are kept.
pub(crate) type Network = ipnet::IpNet;

pub(super) const DECLARATIONS: &[Declaration] = &[
    (&["ip(string) IP"], ip),
    (&["isIP(string) bool"], is_ip),
    (&["ip.isCanonical(string) bool"], is_canonical),
    (&["IP.family() int"], family),
    (&["IP.isUnspecified() bool"], is_unspecified),
    (&["IP.isLoopback() bool"], is_loopback),
    (&["IP.isLinkLocalMulticast() bool"], is_link_local_multicast),
    (&["IP.isLinkLocalUnicast() bool"], is_link_local_unicast),
    (&["IP.isGlobalUnicast() bool"], is_global_unicast),
    (&["cidr(string) CIDR"], cidr),
    (&["isCIDR(string) bool"], is_cidr),
    (&["CIDR.containsIP(IP) bool", "CIDR.containsIP(string) bool"], contains_ip),
    (&["CIDR.containsCIDR(CIDR) bool", "CIDR.containsCIDR(string) bool"], contains_cidr),
    (&["CIDR.ip() IP"], cidr_ip),
    (&["CIDR.masked() CIDR"], masked),
    (&["CIDR.prefixLength() int"], prefix_length),
    (&["string(IP) string", "string(CIDR) string"], to_string),
];

fn is_mapped(ip: IpAddr) -> bool {
    matches!(ip, IpAddr::V6(ip) if ip.to_ipv4_mapped().is_some())
}

fn parse_ip(text: &str) -> Result<IpAddr, EvalError> {
    let error = |text: String| EvalError::Failed(text.into());
    let ip: IpAddr = text.parse().map_err(|_| {
        error(format!(
            "IP Address {text:?} parse error during conversion from string: ParseAddr({text:?}): unable to parse IP"
        ))
    })?;
    if is_mapped(ip) {
        return Err(error(format!("IPv4-mapped IPv6 address {} is not allowed", quote(text))));
    }
    Ok(ip)
}

const CIDR_PARSE_ERROR: &str = "network address parse error during conversion from string";

fn parse_cidr(text: &str) -> Result<Network, EvalError> {
    let error = |text: String| EvalError::Failed(format!("{CIDR_PARSE_ERROR}: {text}").into());
    let parse_error =
        |reason: String| error(format!("{CIDR_PARSE_ERROR}: netip.ParsePrefix({}): {reason}", quote(text)));
    let (address, length) = text.rsplit_once('/').ok_or_else(|| parse_error("no '/'".to_owned()))?;
    if address.parse::<IpAddr>().is_err() {
        return Err(parse_error(format!("ParseAddr({}): unable to parse IP", quote(address))));
    }

    let no_leading_zero = length == "0" || (!length.is_empty() && !length.starts_with('0'));
    if !no_leading_zero || !length.bytes().all(|byte| byte.is_ascii_digit()) {
        return Err(parse_error(format!("bad bits after slash: {}", quote(length))));
    }
    let network: Network = text.parse().map_err(|_| parse_error("prefix length out of range".to_owned()))?;
    if is_mapped(network.addr()) {
        return Err(error(format!("IPv4-mapped IPv6 address {} is not allowed", quote(text))));
    }
    Ok(network)
}

fn string_argument<'v>(evaluator: &mut Evaluator<'_, '_>, arguments: &'v [Value<'_>]) -> Result<&'v str, EvalError> {
    let [Value::Text(text)] = arguments else {
        return Err(EvalError::Failed("no such overload".into()));
    };
    evaluator.budget.spend_bytes(text.len())?;
    Ok(text)
}

fn ip<'a>(evaluator: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    Ok(Value::Opaque(Opaque::Ip(parse_ip(string_argument(evaluator, arguments)?)?)))
}

fn is_ip<'a>(evaluator: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    Ok(Value::Bool(parse_ip(string_argument(evaluator, arguments)?).is_ok()))
}

fn is_canonical<'a>(evaluator: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    let text = string_argument(evaluator, arguments)?;
    Ok(Value::Bool(parse_ip(text)?.to_string() == text))
}

fn family<'a>(_: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    let [Value::Opaque(Opaque::Ip(ip))] = arguments else { return no_such_overload() };
    Ok(Value::Int(if ip.is_ipv4() { 4 } else { 6 }))
}

fn test_ip<'a>(arguments: &[Value<'a>], predicate: fn(&IpAddr) -> bool) -> EvalResult<'a> {
    let [Value::Opaque(Opaque::Ip(ip))] = arguments else { return no_such_overload() };
    Ok(Value::Bool(predicate(ip)))
}

fn is_unspecified<'a>(_: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    test_ip(arguments, IpAddr::is_unspecified)
}

fn is_loopback<'a>(_: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    test_ip(arguments, IpAddr::is_loopback)
}

fn is_link_local_multicast<'a>(_: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    test_ip(arguments, |ip| match ip {
        IpAddr::V4(ip) => matches!(ip.octets(), [224, 0, 0, _]),
        IpAddr::V6(ip) => ip.segments().first().is_some_and(|first| first & 0xff0f == 0xff02),
    })
}

fn link_local(ip: &IpAddr) -> bool {
    match ip {
        IpAddr::V4(ip) => ip.is_link_local(),
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    }
}

fn is_link_local_unicast<'a>(_: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    test_ip(arguments, link_local)
}

fn is_global_unicast<'a>(_: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    test_ip(arguments, |ip| {
        let broadcast = matches!(ip, IpAddr::V4(ip) if ip.is_broadcast());
        !(broadcast || ip.is_unspecified() || ip.is_loopback() || ip.is_multicast() || link_local(ip))
    })
}

fn cidr<'a>(evaluator: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    Ok(Value::Opaque(Opaque::Cidr(parse_cidr(string_argument(evaluator, arguments)?)?)))
}

fn is_cidr<'a>(evaluator: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    Ok(Value::Bool(parse_cidr(string_argument(evaluator, arguments)?).is_ok()))
}

fn contains_ip<'a>(evaluator: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    let [Value::Opaque(Opaque::Cidr(network)), rest @ ..] = arguments else { return no_such_overload() };
    let ip =
        if let [Value::Opaque(Opaque::Ip(ip))] = rest { Ok(*ip) } else { parse_ip(string_argument(evaluator, rest)?) };
    ip.map_or_else(|_| no_such_overload(), |ip| Ok(Value::Bool(network.contains(&ip))))
}

fn contains_cidr<'a>(evaluator: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    let [Value::Opaque(Opaque::Cidr(network)), rest @ ..] = arguments else { return no_such_overload() };
    let inner = if let [Value::Opaque(Opaque::Cidr(inner))] = rest {
        Ok(*inner)
    } else {
        parse_cidr(string_argument(evaluator, rest)?)
    };
    inner.map_or_else(|_| no_such_overload(), |inner| Ok(Value::Bool(network.contains(&inner))))
}

fn cidr_ip<'a>(_: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    let [Value::Opaque(Opaque::Cidr(network))] = arguments else { return no_such_overload() };
    Ok(Value::Opaque(Opaque::Ip(network.addr())))
}

fn masked<'a>(_: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    let [Value::Opaque(Opaque::Cidr(network))] = arguments else { return no_such_overload() };
    Ok(Value::Opaque(Opaque::Cidr(network.trunc())))
}

fn prefix_length<'a>(_: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    let [Value::Opaque(Opaque::Cidr(network))] = arguments else { return no_such_overload() };
    Ok(Value::Int(network.prefix_len().into()))
}

fn to_string<'a>(_: &mut Evaluator<'_, 'a>, arguments: &[Value<'a>]) -> EvalResult<'a> {
    let [Value::Opaque(opaque)] = arguments else { return no_such_overload() };
    Ok(Value::text(opaque.to_text()))
}
