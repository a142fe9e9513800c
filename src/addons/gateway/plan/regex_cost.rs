//! Estimates the work of expanding an expression's character classes, which precedes the `regex` crate's size limit.
//!
//! The unit is that of the budget: bytes of compiled expression.

use regex_syntax::ast::parse::Parser;
use regex_syntax::ast::{self, Ast, ClassSetBinaryOp, ClassSetItem, Visitor};
use std::convert::Infallible;

/// Copying the table of `\w`, `\d` or `\s`.
const TABLE_COST: usize = 8 << 10;
/// Folding the case of a class that may span all of Unicode, one code point at a time.
const FOLD_COST: usize = 256 << 10;

/// Takes linear time. An invalid expression is never expanded, and so costs nothing.
pub fn class_cost(text: &str) -> usize {
    let Ok(tree) = Parser::new().parse(text) else { return 0 };

    ast::visit(&tree, Cost(0)).unwrap_or_default()
}

struct Cost(usize);

impl Visitor for Cost {
    type Output = usize;
    type Err = Infallible;

    fn finish(self) -> Result<usize, Infallible> {
        Ok(self.0)
    }

    fn visit_pre(&mut self, node: &Ast) -> Result<(), Infallible> {
        self.0 += match node {
            Ast::ClassUnicode(_) => FOLD_COST,
            Ast::ClassPerl(_) => TABLE_COST,
            _ => 0,
        };

        Ok(())
    }

    fn visit_class_set_item_pre(&mut self, item: &ClassSetItem) -> Result<(), Infallible> {
        self.0 += match item {
            ClassSetItem::Perl(class) if !class.negated => TABLE_COST,
            ClassSetItem::Ascii(class) if !class.negated => 0,
            ClassSetItem::Range(range) if range.end.c.is_ascii() => 0,
            ClassSetItem::Empty(_) | ClassSetItem::Literal(_) | ClassSetItem::Union(_) => 0,
            _ => FOLD_COST,
        };

        Ok(())
    }

    fn visit_class_set_binary_op_pre(&mut self, _: &ClassSetBinaryOp) -> Result<(), Infallible> {
        self.0 += FOLD_COST;

        Ok(())
    }
}
