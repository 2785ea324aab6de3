//! Keeps credentials invalid in a restored store if they were withdrawn after the restored point.

use super::{Issuer, SecurityStore};
use crate::security::script::{AnonymousPolicy, quoted};

impl SecurityStore {
    /// This store with the removals and replacements of credentials between `before` and `after`, and a text for each one.
    pub(crate) fn with_withdrawals(&self, before: &Self, after: &Self) -> (Self, Vec<String>) {
        let (mut store, mut kept) = (self.clone(), Vec::new());
        for (name, former) in before.principals().filter(|(name, _)| self.principal(name).is_some())
        {
            let password = after.principal(name).map(|it| &it.password);
            if password != Some(&former.password) {
                let change =
                    if password.is_some() { "keeps its newer password" } else { "stays removed" };
                kept.push(format!("the principal {} {change}", quoted(name)));
                store.set_password(name.to_owned(), password.cloned());
            }
        }
        for (hash, token) in self.all_tokens() {
            if before.token(hash).is_some() && after.token(hash).is_none()
                || store.principal(&token.principal).is_none()
            {
                store.console_tokens.remove(hash);
                kept.extend(
                    store
                        .tokens
                        .remove(hash)
                        .map(|_| format!("a token of {} stays removed", quoted(&token.principal))),
                );
            }
        }
        store.follow_providers(before, after, &mut kept);
        store.find_shared_subjects();
        if [self, before, after].map(|it| it.anonymous == AnonymousPolicy::Allow)
            == [true, true, false]
        {
            (store.anonymous, store.allowed_roles) = (after.anonymous, after.allowed_roles.clone());
            kept.push("anonymous connections stay disallowed".to_owned());
        }
        if !kept.is_empty() && self.has_administrator() && !store.has_administrator() {
            kept.push("the newest rules are used as a whole, because the earlier administrators were removed".to_owned());
            store = after.clone();
        }
        (store, kept)
    }

    fn follow_providers(&mut self, before: &Self, after: &Self, kept: &mut Vec<String>) {
        let change = |exists| if exists { "keeps its newer keys" } else { "stays removed" };
        for (name, former) in before.authorities() {
            let certificate = after.authority(name).map(|it| &it.certificate);
            if certificate != Some(&former.certificate)
                && let Some(mut own) = self.authorities.remove(name)
            {
                kept.push(format!(
                    "the authority {} {}",
                    quoted(name),
                    change(certificate.is_some())
                ));
                if let Some(certificate) = certificate {
                    own.certificate.clone_from(certificate);
                    self.authorities.insert(name.to_owned(), own);
                }
            }
        }
        for (name, former) in before.issuers() {
            let issuer =
                after.issuer(name).map(|it| Issuer { roles: former.roles.clone(), ..it.clone() });
            if issuer.as_ref() != Some(former)
                && let Some(mut own) = self.issuers.remove(name)
            {
                kept.push(format!("the issuer {} {}", quoted(name), change(issuer.is_some())));
                if let Some(issuer) = issuer {
                    own.issuer = Issuer { roles: own.issuer.roles, ..issuer };
                    self.issuers.insert(name.to_owned(), own);
                }
            }
        }
    }
}
