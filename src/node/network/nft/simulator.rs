//! An in-memory model of an nftables table, for evaluating rules against test packets.

use crate::interface::{IpFamily, octets};
use crate::nft::{Data, Expr, Header, Hook, MetaKey, Op, SetKind, Verdict, reg};
use std::collections::BTreeMap;
use std::net::IpAddr;

/// `NFT_JUMP_STACK_SIZE`.
const MAX_JUMP_DEPTH: usize = 16;
const REGISTER_BYTES: usize = 64;

/// The sets and chains of one table.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct TableSimulator {
    sets: BTreeMap<String, SetState>,
    chains: BTreeMap<String, Chain>,
}

#[derive(Debug, Clone, PartialEq)]
struct SetState {
    is_interval: bool,
    elements: BTreeMap<Vec<u8>, Option<Data>>,
}

#[derive(Debug, Clone, Default, PartialEq)]
struct Chain {
    hook: Option<Hook>,
    rules: Vec<Vec<Expr>>,
}

/// The first packet of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Packet {
    pub from: IpAddr,
    pub to: IpAddr,
    /// The transport protocol's number.
    pub protocol: u8,
    pub port: u16,
}

impl Packet {
    fn header(&self, header: Header) -> Vec<u8> {
        match header {
            Header::Network => {
                let before = if IpFamily::of(self.to) == IpFamily::V4 { 12 } else { 8 };
                [vec![0; before], octets(self.from), octets(self.to)].concat()
            }
            Header::Transport => [&[0xc0, 0][..], &self.port.to_be_bytes()].concat(),
        }
    }
}

impl TableSimulator {
    /// Applies an operation.
    ///
    /// # Errors
    /// The kernel would reject it, or the simulator does not support it.
    pub fn apply(&mut self, op: &Op) -> Result<(), String> {
        let rejected = || Err(format!("rejected: {op}"));
        match op {
            Op::AddTable | Op::AddUnmanagedTable | Op::AddOwnedTable => {}
            Op::DeleteTable => *self = Self::default(),
            Op::AddChain { name, base } => {
                let chain = Chain { hook: base.map(|base| base.hook), rules: Vec::new() };
                self.chains.entry(name.clone()).or_insert(chain);
            }
            Op::AddRule { chain, exprs } => match self.chains.get_mut(chain) {
                Some(chain) => chain.rules.push(exprs.clone()),
                None => return rejected(),
            },
            Op::DeleteChain { name } => {
                if self.is_chain_referenced(name) || self.chains.remove(name).is_none() {
                    return rejected();
                }
            }
            Op::AddSet(set) => {
                let set_state = SetState { is_interval: set.kind == SetKind::Intervals, elements: BTreeMap::new() };
                self.sets.entry(set.name.to_string()).or_insert(set_state);
            }
            Op::DeleteSet { name } => {
                if self.is_set_referenced(name) || self.sets.remove(name).is_none() {
                    return rejected();
                }
            }
            Op::AddElements { set, elements } => {
                for element in elements {
                    if let Some(Data::Verdict(Verdict::Jump(chain) | Verdict::Goto(chain))) = &element.data
                        && !self.chains.contains_key(chain)
                    {
                        return rejected();
                    }

                    let Some(set_state) = self.sets.get_mut(&**set) else { return rejected() };
                    let previous = set_state.elements.insert(element.key.clone(), element.data.clone());
                    if previous.is_some_and(|previous| previous != element.data) {
                        return rejected();
                    }
                }
            }
            Op::DeleteElements { set, keys } => {
                let Some(set_state) = self.sets.get_mut(&**set) else { return rejected() };
                if !keys.iter().all(|key| set_state.elements.remove(key).is_some()) {
                    return rejected();
                }
            }
            Op::AddFilterChain { .. } | Op::FlushChain { .. } | Op::InsertRule { .. } | Op::DeleteRule { .. } => {
                return Err(format!("not supported by the simulator: {op}"));
            }
        }

        Ok(())
    }

    /// Whether a forwarded packet passes.
    ///
    /// # Errors
    /// A rule uses an expression that the simulator does not support.
    pub fn forwards(&self, packet: &Packet) -> Result<bool, String> {
        for chain in self.chains.values().filter(|chain| chain.hook == Some(Hook::Forward)) {
            if self.eval_chain(chain, packet, 0)? == Some(false) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Whether a verdict map element refers to the chain.
    fn is_chain_referenced(&self, chain: &str) -> bool {
        let mut data = self.sets.values().flat_map(|set| set.elements.values()).flatten();
        data.any(|data| matches!(data, Data::Verdict(Verdict::Jump(to) | Verdict::Goto(to)) if to == chain))
    }

    /// Whether a rule refers to the set.
    fn is_set_referenced(&self, set: &str) -> bool {
        let mut exprs = self.chains.values().flat_map(|chain| &chain.rules).flatten();
        exprs.any(|expr| match expr {
            Expr::InSet { set: name, .. } => name == set,
            Expr::MapVerdict { map, .. } | Expr::MapValue { map, .. } => map == set,
            _ => false,
        })
    }

    /// Returns whether the packet passes the base chain, or `None` if this chain reaches no verdict.
    fn eval_chain(&self, chain: &Chain, packet: &Packet, depth: usize) -> Result<Option<bool>, String> {
        if depth > MAX_JUMP_DEPTH {
            return Err("jump stack overflow".to_owned());
        }

        for rule in &chain.rules {
            let (passes, continues) = match self.eval_rule(rule, packet)? {
                None => (None, true),
                Some(Verdict::Accept) => (Some(true), false),
                Some(Verdict::Drop) => (Some(false), false),
                Some(Verdict::Return) => (None, false),
                Some(Verdict::Jump(to)) => (self.enter(&to, packet, depth)?, true),
                Some(Verdict::Goto(to)) => (self.enter(&to, packet, depth)?, false),
            };
            if passes.is_some() || !continues {
                return Ok(passes);
            }
        }

        Ok(None)
    }

    fn enter(&self, chain: &str, packet: &Packet, depth: usize) -> Result<Option<bool>, String> {
        let chain = self.chains.get(chain).ok_or_else(|| format!("there is no chain {chain}"))?;
        self.eval_chain(chain, packet, depth + 1)
    }

    fn eval_rule(&self, rule: &[Expr], packet: &Packet) -> Result<Option<Verdict>, String> {
        let mut registers = Registers([0; REGISTER_BYTES]);
        for expr in rule {
            match expr {
                Expr::Payload { dreg, header, offset, len } => {
                    let header = packet.header(*header);
                    let offset = *offset as usize;
                    let len = *len as usize;
                    let bytes = header.get(offset..offset + len).ok_or("a load from beyond the header")?;
                    registers.store(*dreg, bytes)?;
                }
                Expr::Meta { dreg, key: MetaKey::L4Proto } => registers.store(*dreg, &[packet.protocol])?,
                // The state is that of a new connection.
                Expr::CtState { dreg } => registers.store(*dreg, &8_u32.to_ne_bytes())?,
                Expr::Bitwise { sreg, dreg, mask, xor } => {
                    let bytes = registers.load(*sreg, mask.len())?.iter().zip(mask).zip(xor);
                    let bytes: Vec<u8> = bytes.map(|((byte, mask), xor)| (byte & mask) ^ xor).collect();
                    registers.store(*dreg, &bytes)?;
                }
                Expr::Cmp { sreg, equal, data } => {
                    if (registers.load(*sreg, data.len())? == data) != *equal {
                        return Ok(None);
                    }
                }
                Expr::InSet { set, sreg } => {
                    if self.find(set, *sreg, &registers)?.is_none() {
                        return Ok(None);
                    }
                }
                Expr::MapVerdict { map, sreg } => match self.find(map, *sreg, &registers)? {
                    Some(Some(Data::Verdict(verdict))) => return Ok(Some(verdict.clone())),
                    _ => return Ok(None),
                },
                Expr::Counter => {}
                Expr::Verdict(verdict) => return Ok(Some(verdict.clone())),
                other => return Err(format!("not supported by the simulator: {}", other.name())),
            }
        }

        Ok(None)
    }

    /// Finds the element, or the interval, that matches the key in the registers.
    fn find(&self, set: &str, sreg: u32, registers: &Registers) -> Result<Option<&Option<Data>>, String> {
        let set_state = self.sets.get(set).ok_or_else(|| format!("there is no set {set}"))?;
        let Some(length) = set_state.elements.keys().next().map(Vec::len) else { return Ok(None) };
        let key = registers.load(sreg, length)?;
        if set_state.is_interval {
            let before = set_state.elements.range(..=key.to_vec()).next_back();
            return Ok(before.map(|(_, data)| data).filter(|data| **data != Some(Data::IntervalEnd)));
        }
        Ok(set_state.elements.get(key))
    }
}

struct Registers([u8; REGISTER_BYTES]);

impl Registers {
    fn load(&self, register: u32, length: usize) -> Result<&[u8], String> {
        let offset = register.saturating_sub(reg(0)) as usize * 4;
        self.0.get(offset..offset + length).ok_or_else(|| format!("{length} bytes from register {register}"))
    }

    /// Zero-pads the last register.
    fn store(&mut self, register: u32, bytes: &[u8]) -> Result<(), String> {
        let offset = register.saturating_sub(reg(0)) as usize * 4;
        let slot = self.0.get_mut(offset..offset + bytes.len().next_multiple_of(4));
        let slot = slot.ok_or_else(|| format!("{} bytes to register {register}", bytes.len()))?;
        slot.fill(0);
        slot.iter_mut().zip(bytes).for_each(|(slot, byte)| *slot = *byte);
        Ok(())
    }
}
