//! The allocation limits that every target asserts. `chaos-tests/fuzz/README.md` lists them.

use crate::usage::{Usage, measure};

/// Half the stack of a server thread; all of it for the larger frames of an unoptimized build.
const STACK_BYTES: usize = if cfg!(debug_assertions) { 2 << 20 } else { 1 << 20 };
/// Base allowance of every step, however small its input.
const BASE: Usage = Usage { bytes: 1 << 20, allocations: 10_000 };
/// Allowance for compiling one regular expression, whatever its length.
const PER_REGEX: Usage = Usage { bytes: 128 << 20, allocations: 1_000_000 };

/// Per byte of a body or selector, and of what aliases and copies may add to it.
pub(crate) const PARSE: Usage = Usage { bytes: 512, allocations: 4 };
/// Per byte of YAML text.
pub(crate) const PARSE_YAML: Usage = Usage { bytes: 4096, allocations: 8 };
/// Per byte of an object and its patch.
pub(crate) const PATCH: Usage = Usage { bytes: 1024, allocations: 16 };
/// Per byte of an object's JSON, for decoding, defaulting, field ownership, validation and encoding.
pub(crate) const WRITE: Usage = Usage { bytes: 8192, allocations: 64 };
/// Per byte of a CEL expression.
pub(crate) const CEL_COMPILE: Usage = Usage { bytes: 16384, allocations: 192 };
/// Per unit of CEL's cost budget.
pub(crate) const CEL_EVALUATE: Usage = Usage { bytes: 1024, allocations: 16 };

/// The allocation limit of one step.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Limit(Usage);

impl Limit {
    /// The base allowance plus `rate` for each of `units`.
    pub(crate) fn new(rate: Usage, units: usize) -> Self {
        Self(BASE).plus(rate, units)
    }

    pub(crate) fn plus(self, rate: Usage, units: usize) -> Self {
        let Usage { bytes, allocations } = self.0;
        Self(Usage { bytes: bytes + rate.bytes * units, allocations: allocations + rate.allocations * units })
    }

    /// Adds the allowance for each regular expression that a CRD or CEL text may hold.
    pub(crate) fn with_regexes_of(self, text: &str) -> Self {
        self.plus(PER_REGEX, ["pattern", "matches", "find"].iter().map(|word| text.matches(word).count()).sum())
    }

    /// Runs a step, and panics if it allocates more than this.
    pub(crate) fn check<T>(self, step: &str, work: impl Fn() -> T) -> T {
        let fits = |used: Usage| used.bytes <= self.0.bytes && used.allocations <= self.0.allocations;
        let (result, used) = measure(&work);
        if !fits(used) {
            // The first run may have initialized static tables, so measure again.
            let (_, used) = measure(&work);
            assert!(fits(used), "{step} allocated {used:?}, more than {:?}", self.0);
        }
        result
    }
}

/// Runs a target on a small stack. Returns whether it accepted the input, and what it allocated.
///
/// # Panics
/// If the target does.
pub fn run(target: fn(&[u8]) -> bool, data: &[u8]) -> (bool, Usage) {
    std::thread::scope(|scope| {
        let thread =
            std::thread::Builder::new().stack_size(STACK_BYTES).spawn_scoped(scope, || measure(|| target(data)));
        thread.unwrap().join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}
