//! The statements that limit branches and identities.

use super::{Parsed, Reader, expected, unexpected};
use crate::limits;
use crate::security::entitlement::{RoleLimits, UNLIMITED};
use crate::security::script::lexer::{Token, TokenKind};
use crate::security::script::{Problem, Statement, UNITS};
use crate::security::store::Quota;

impl Reader<'_> {
    /// After `limit`.
    pub(super) fn limit(&mut self) -> Parsed<Statement> {
        self.words(&["each"])?;
        if self.one_of(&["branch", "identity"])? == "identity" {
            return self.identity_limits();
        }
        self.words(&["below"])?;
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

    /// After `remove limit`.
    pub(super) fn removed_limit(&mut self) -> Parsed<Statement> {
        if self.one_of(&["below", "for"])? == "below" {
            return self.path().map(Statement::RemoveLimit);
        }
        self.words(&["role"])?;
        Ok(Statement::LimitIdentities { role: self.role()?, limits: RoleLimits::default() })
    }

    /// After `limit each identity`.
    fn identity_limits(&mut self) -> Parsed<Statement> {
        self.words(&["with", "role"])?;
        let role = self.role()?;
        self.words(&["to"])?;
        let mut limits = RoleLimits::default();
        while limits == RoleLimits::default() || !self.tokens.is_empty() {
            let column = self.column();
            let mut count = if self.skip("unlimited") { UNLIMITED } else { self.number()?.1 };
            if count == 0 {
                return Err((column, expected("a number above 0", "0".to_owned())));
            }
            let limit = if self.skip("connections") || self.skip("connection") {
                &mut limits.connections
            } else if self.skip("sessions") || self.skip("session") {
                &mut limits.sessions
            } else if self.skip("writes") || self.skip("write") {
                self.words(&["per", "second"])?;
                &mut limits.writes
            } else if let Some((_, unit)) = UNITS.into_iter().find(|(name, _)| self.skip(name)) {
                count = count.checked_mul(unit).ok_or_else(|| too_large(column))?;
                &mut limits.bytes
            } else {
                let end = self.end;
                let kinds =
                    "connections or sessions or writes per second or B or KiB or MiB or GiB";
                return Err(unexpected(kinds, self.next(), end));
            };
            if limit.replace(count).is_some() {
                return Err((
                    column,
                    expected("another kind of limit", "a repeated one".to_owned()),
                ));
            }
        }
        Ok(Statement::LimitIdentities { role, limits })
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
