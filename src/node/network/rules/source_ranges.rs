//! The chain that restricts a frontend to `loadBalancerSourceRanges`.

use crate::nft::{Expr, Op, Verdict};
use crate::rules::model::{Frontend, SourceRanges};
use crate::rules::parts::source_in;

/// The name depends on the source ranges, so that the old and the new chain can coexist in one transaction.
pub fn chain_name(frontend: Frontend, sources: &SourceRanges) -> String {
    let bytes = format!("{frontend:?} {sources:?}").into_bytes();
    let hash = bytes
        .iter()
        .fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3));
    format!("from-{hash:016x}")
}

/// Builds a chain that returns for the allowed sources and drops all others.
pub fn chain_ops(frontend: Frontend, sources: &SourceRanges) -> Vec<Op> {
    let name = chain_name(frontend, sources);
    let allow = |range| [source_in(range), vec![Expr::Verdict(Verdict::Return)]].concat();
    let mut rules: Vec<Vec<Expr>> = sources.iter().map(|range| allow(*range)).collect();
    rules.push(vec![Expr::Counter, Expr::Verdict(Verdict::Drop)]);
    let mut ops = vec![Op::AddChain { name: name.clone(), base: None }];
    ops.extend(rules.into_iter().map(|exprs| Op::AddRule { chain: name.clone(), exprs }));
    ops
}
