//! The statement that limits branches.

use super::{Parsed, Reader, expected, unexpected};
use crate::limits;
use crate::security::script::lexer::{Token, TokenKind};
use crate::security::script::{Problem, Statement, UNITS};
use crate::security::store::Quota;

impl Reader<'_> {
    /// After `limit`.
    pub(super) fn limit(&mut self) -> Parsed<Statement> {
        self.words(&["each", "branch", "below"])?;
        self.subject = self.column();
        let below = self.path()?;
        self.words(&["to"])?;
        let (column, count) = self.number()?;
        if !self.skip("topics") && !self.skip("topic") {
            let quota = Quota { topics: None, bytes: Some(self.size(column, count)?) };
            return Ok(Statement::LimitBranches { below, quota });
        }
        if count > limits::BRANCH_TOPICS_MAX as u64 {
            let (what, limit) = ("topics in a limited branch", limits::BRANCH_TOPICS_MAX);
            return Err((column, Problem::TooMany { what, limit }));
        }
        let mut quota = Quota { topics: Some(count), bytes: None };
        if !self.tokens.is_empty() {
            let (column, count) = self.number()?;
            quota.bytes = Some(self.size(column, count)?);
        }
        Ok(Statement::LimitBranches { below, quota })
    }

    /// The bytes of `count` times the unit that follows.
    fn size(&mut self, column: usize, count: u64) -> Parsed<u64> {
        let end = self.end;
        let Some((_, unit)) = UNITS.into_iter().find(|(name, _)| self.skip(name)) else {
            return Err(unexpected("topics or B or KiB or MiB or GiB", self.next(), end));
        };
        count.checked_mul(unit).ok_or_else(|| too_large(column))
    }

    fn number(&mut self) -> Parsed<(usize, u64)> {
        let end = self.end;
        match self.next() {
            Some(Token { column, kind: TokenKind::Number(digits) }) => {
                Ok((*column, digits.parse().map_err(|_| too_large(*column))?))
            }
            token => Err(unexpected("a number", token, end)),
        }
    }
}

fn too_large(column: usize) -> (usize, Problem) {
    (column, expected("a smaller number", "one of more than 64 bits".to_owned()))
}
