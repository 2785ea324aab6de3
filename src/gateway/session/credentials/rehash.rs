//! Replaces an imported password hash with the cluster's own, once a login has shown the password.
//!
//! The login does not wait for it. Applying a replacement takes time in proportion to the security rules, so a node proposes
//! its replacements together, and at most once a second. If one is lost, the next login of its principal repeats it.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};

use crate::context::GatewayContext;
use crate::session::credentials::imported_hash::ImportedHash;
use quorate_domain::command::{Command, HashReplacement, ReplaceHashes};
use quorate_domain::limits::PRINCIPALS_MAX;

/// Between two commands.
const PAUSE: Duration = Duration::from_secs(1);
/// How long a command may take.
const PATIENCE: Duration = Duration::from_secs(10);

/// The logins whose hashes wait to be replaced.
#[derive(Default)]
pub(super) struct Rehashes(Mutex<Queue>);

#[derive(Default)]
struct Queue {
    by_principal: BTreeMap<String, Login>,
    has_task: bool,
}

struct Login {
    imported: String,
    password: String,
}

/// Starts to replace the principal's hash if that is an imported one. The caller has found the password right.
pub(super) fn after_login(
    context: &Arc<GatewayContext>,
    principal: &str,
    hash: &str,
    password: &str,
) {
    // PBKDF2 ignores zero bytes at the end of a password. The new hash would refuse the clients that send none.
    if ImportedHash::parse(hash).is_none() || password.contains('\0') {
        return;
    }
    let login = Login { imported: hash.to_owned(), password: password.to_owned() };
    if context.credentials.passwords.rehashes.add(principal, login) {
        context.supervisor.spawn_until_stop("password rehash", run(Arc::clone(context)));
    }
}

async fn run(context: Arc<GatewayContext>) {
    let passwords = &context.credentials.passwords;
    while let Some(logins) = passwords.rehashes.take() {
        let mut replacements = Vec::new();
        for (principal, Login { imported, password }) in logins {
            if context.replication.view().configuration().password(&principal) != Some(&*imported) {
                continue;
            }
            if let Some(hash) = passwords.rehash(&context.supervisor, &password).await {
                replacements.push(HashReplacement { principal, former: imported, hash });
            }
        }
        if !replacements.is_empty() {
            let command = Command::ReplaceHashes(ReplaceHashes { replacements });
            if let Err(error) = context.replication.propose(&command, PATIENCE).await {
                tracing::debug!(%error, "imported password hashes were not replaced");
            }
        }
        tokio::time::sleep(PAUSE).await;
    }
}

impl Rehashes {
    /// Queues a login; true if the caller has to start the task.
    fn add(&self, principal: &str, login: Login) -> bool {
        let mut queue = self.lock();
        if queue.by_principal.len() < PRINCIPALS_MAX {
            queue.by_principal.insert(principal.to_owned(), login);
        }
        !std::mem::replace(&mut queue.has_task, true)
    }

    /// The logins for one command; `None` ends the task.
    fn take(&self) -> Option<Vec<(String, Login)>> {
        let mut queue = self.lock();
        queue.has_task = !queue.by_principal.is_empty();
        let waiting = std::iter::from_fn(|| queue.by_principal.pop_first());
        let logins: Vec<_> = waiting.take(ReplaceHashes::REPLACEMENTS_MAX).collect();
        (!logins.is_empty()).then_some(logins)
    }

    fn lock(&self) -> MutexGuard<'_, Queue> {
        self.0.lock()
    }
}

/// Without the passwords.
impl fmt::Debug for Rehashes {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Rehashes").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_task_takes_a_bounded_queue_in_batches() {
        let rehashes = Rehashes::default();
        let add = |number: usize| {
            let login = Login { imported: String::new(), password: String::new() };
            rehashes.add(&number.to_string(), login)
        };
        assert_eq!((0..PRINCIPALS_MAX + 10).filter(|number| add(*number)).count(), 1);
        let batches: Vec<_> = std::iter::from_fn(|| Some(rehashes.take()?.len())).collect();
        assert_eq!(batches.iter().sum::<usize>(), PRINCIPALS_MAX);
        assert_eq!(batches.iter().max(), Some(&ReplaceHashes::REPLACEMENTS_MAX));
        assert!(add(0), "the task has ended");
    }
}
