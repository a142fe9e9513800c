//! Dual-stack settings: one value, or one per IP family.

use ipnet::IpNet;
use serde::de::{Error, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::fmt::{self, Display, Formatter};
use std::marker::PhantomData;
use std::net::IpAddr;
use std::str::FromStr;

/// One value, or one per IP family. The first belongs to the cluster's primary family.
///
/// Deserializes from a single value, a list, or a comma-separated string (`10.244.0.0/16,fd00:10:244::/56`). Serializes
/// as a single value or a list.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct PerFamily<T> {
    /// The primary family's value.
    pub first: T,
    /// The secondary family's value.
    pub second: Option<T>,
}

impl<T> From<T> for PerFamily<T> {
    fn from(first: T) -> Self {
        Self { first, second: None }
    }
}

impl<T> PerFamily<T> {
    pub fn iter(&self) -> impl Iterator<Item = &T> {
        std::iter::once(&self.first).chain(&self.second)
    }

    pub fn is_dual(&self) -> bool {
        self.second.is_some()
    }
}

impl PerFamily<IpNet> {
    pub fn contains(&self, ip: &IpAddr) -> bool {
        self.iter().any(|range| range.contains(ip))
    }

    /// The CIDR of the same family as `ip`.
    pub fn for_family_of(&self, ip: IpAddr) -> Option<IpNet> {
        self.iter().copied().find(|range| range.addr().is_ipv4() == ip.is_ipv4())
    }
}

impl<T: Display> Display for PerFamily<T> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match &self.second {
            None => self.first.fmt(f),
            Some(second) => write!(f, "{},{second}", self.first),
        }
    }
}

impl<T: Serialize> Serialize for PerFamily<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match &self.second {
            None => self.first.serialize(serializer),
            Some(second) => [&self.first, second].serialize(serializer),
        }
    }
}

impl<'de, T: FromStr<Err: Display>> Deserialize<'de> for PerFamily<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(PerFamilyVisitor(PhantomData))
    }
}

struct PerFamilyVisitor<T>(PhantomData<T>);

impl<T: FromStr<Err: Display>> PerFamilyVisitor<T> {
    fn parse<'a, E: Error>(items: impl IntoIterator<Item = &'a str>) -> Result<PerFamily<T>, E> {
        let mut all = items.into_iter().map(|item| {
            let item = item.trim();
            item.parse::<T>().map_err(|error| E::custom(format!("{item:?}: {error}")))
        });
        let first = all.next().ok_or_else(|| E::custom("expected one value, or one per IP family"))??;
        let second = all.next().transpose()?;
        if all.next().is_some() {
            return Err(E::custom("expected at most two values: one for IPv4 and one for IPv6"));
        }
        Ok(PerFamily { first, second })
    }
}

impl<'de, T: FromStr<Err: Display>> Visitor<'de> for PerFamilyVisitor<T> {
    type Value = PerFamily<T>;

    fn expecting(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str("one value, or one per IP family")
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Self::Value, E> {
        Self::parse(text.split(','))
    }

    fn visit_u64<E: Error>(self, number: u64) -> Result<Self::Value, E> {
        Self::parse([number.to_string().as_str()])
    }

    fn visit_i64<E: Error>(self, number: i64) -> Result<Self::Value, E> {
        Self::parse([number.to_string().as_str()])
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Self::Value, A::Error> {
        let mut items = Vec::new();
        while let Some(item) = list.next_element::<ListItem>()? {
            items.push(item.0);
        }
        Self::parse(items.iter().map(String::as_str))
    }
}

/// A list item, given as a string or a number.
struct ListItem(String);

impl<'de> Deserialize<'de> for ListItem {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        #[derive(Deserialize)]
        #[serde(untagged)]
        enum Either {
            Text(String),
            Number(u64),
        }
        Ok(Self(match Either::deserialize(deserializer)? {
            Either::Text(text) => text,
            Either::Number(number) => number.to_string(),
        }))
    }
}
