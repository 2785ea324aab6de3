//! Derives the consequences for sessions from two versions of the rules, from a revocation, or from withdrawn tokens.

use std::collections::BTreeSet;

use crate::id::SessionId;
use crate::limits::PAGE_ITEMS_MAX;
use crate::security::script::AnonymousPolicy;
use crate::security::store::{RoleChanges, SecurityStore, Token};
use crate::session::table::SessionTable;
use crate::session::table::backlog::consequences::{Consequences, Ending, Verdict};

impl Token {
    /// The value of [`TOKEN_DIGEST`](crate::session::profile::TOKEN_DIGEST) in the sessions that the token with this hash opens.
    #[must_use]
    pub fn digest(hash: &str) -> &str {
        hash.get(..16).unwrap_or(hash)
    }
}

impl Consequences {
    /// Those of a new version of the rules, apart from its tokens. `removed` names the principals that its script has removed, even
    /// if they exist again.
    pub(crate) fn of_rules(
        before: &SecurityStore,
        now: &SecurityStore,
        removed: &BTreeSet<String>,
        sessions: &SessionTable,
    ) -> Self {
        let changes = RoleChanges::between(before, now);
        let closes_to_anonymous = before.anonymous() == AnonymousPolicy::Allow
            && now.anonymous() != AnonymousPolicy::Allow;
        Self::of_principals(names_in(before).chain(names_in(now)).collect(), sessions, |name| {
            let is_stored = before.principal(name).is_some();
            if is_stored && (now.principal(name).is_none() || removed.contains(name)) {
                return Verdict::End(Ending::Removal);
            }
            let prefix = name.split_once(':').map(|(prefix, _)| prefix);
            // With another provider, the roles of a session would follow rules under which its client has not logged in.
            if prefix.is_some_and(|it| removed.contains(it)) && before.is_ticket_user(name)
                || before.split_external(name) != now.split_external(name)
                || now.has_removed(before, name)
                || name.is_empty() && closes_to_anonymous
            {
                return Verdict::End(Ending::Withdrawal);
            }
            let Some(mut change) = changes.of(name) else { return Verdict::Stay };
            // The user of a backend, such as `shop:ann`, has only the roles of its ticket.
            if prefix.is_some() && !is_stored && before.split_external(name).is_none() {
                change.got.clear();
            }
            Verdict::Change(change)
        })
    }

    /// Ends the sessions of a principal and of the users of its tickets.
    pub(crate) fn of_revocation(
        store: &SecurityStore,
        revoked: &str,
        spared: Option<SessionId>,
        sessions: &SessionTable,
    ) -> Self {
        let names = names_in(store).chain([revoked]).collect();
        let consequences = Self::of_principals(names, sessions, |name| {
            let has_prefix = name.split_once(':').is_some_and(|(prefix, _)| prefix == revoked);
            match name == revoked || has_prefix && store.is_ticket_user(name) {
                true => Verdict::End(Ending::Withdrawal),
                false => Verdict::Stay,
            }
        });
        Self { spared: spared.map(|it| it.0), ..consequences }
    }

    /// For a principal outside `names`, the result of `verdict` must depend only on which of the names is its prefix.
    fn of_principals(
        names: BTreeSet<&str>,
        sessions: &SessionTable,
        verdict: impl Fn(&str) -> Verdict,
    ) -> Self {
        let unnamed = |mut name: String| {
            while names.contains(name.as_str()) {
                name.push('?');
            }
            name
        };
        let unknown_name = unnamed("?".to_owned());
        let (plain, prefixed) = (verdict(&unknown_name), verdict(&unnamed(unknown_name + ":")));
        let mut all = Self { prefixed, plain, ..Self::default() };
        for source in names.iter().filter(|it| !it.contains(':') && sessions.has_users_of(it)) {
            let own = verdict(&unnamed(format!("{source}:")));
            if own != all.prefixed {
                all.sources.insert((*source).to_owned(), own);
            }
        }
        for name in names.iter().filter(|it| sessions.usage_of(it).sessions > 0) {
            let own = verdict(name);
            if own != *all.verdict(name) {
                all.principals.insert((*name).to_owned(), own);
            }
        }
        let verdicts = all.principals.values().chain(all.sources.values());
        let needs_all_sessions =
            verdicts.chain([&all.prefixed, &all.plain]).any(|it| *it != Verdict::Stay);
        Self { needs_all_sessions, ..all }
    }

    /// Also ends the sessions that these tokens of the store have opened, directly or through tickets. Each token comes with its
    /// hash. Returns the sessions that may be concerned, which suffice unless [`Self::needs_all_sessions`] is set.
    pub(crate) fn withdraw_tokens<'a>(
        &mut self,
        store: &SecurityStore,
        tokens: impl IntoIterator<Item = (&'a str, &'a Token)>,
        sessions: &SessionTable,
    ) -> Vec<SessionId> {
        let mut candidates = Vec::new();
        for (hash, Token { principal, until_ms }) in tokens {
            let digest = Token::digest(hash).to_owned();
            if store.is_ticket_user(&format!("{principal}:")) && sessions.has_users_of(principal) {
                self.backends.entry(principal.clone()).or_default().insert(digest.clone());
                self.needs_all_sessions = true;
            }
            let mut same_end = sessions.valid_until(*until_ms).peekable();
            if same_end.peek().is_some() {
                self.tokens.entry(principal.clone()).or_default().insert((*until_ms, digest));
                candidates.extend(same_end.by_ref().take(PAGE_ITEMS_MAX - candidates.len()));
                self.needs_all_sessions |= same_end.next().is_some();
            }
        }
        candidates
    }
}

/// The anonymous principal, and the stored principals, issuers and authorities.
fn names_in(store: &SecurityStore) -> impl Iterator<Item = &str> {
    let providers = store.issuers().map(|it| it.0).chain(store.authorities().map(|it| it.0));
    store.principals().map(|it| it.0).chain(providers).chain([""])
}
