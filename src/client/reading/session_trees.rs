//! Branch mappings: which topics sessions see at a branch.

use crate::Client;
use crate::completion::Detail;
use crate::error::RequestError;
use crate::reading::pick;
use quorate_protocol::command::ClientCommand;
use quorate_protocol::read::session_trees::{ListedMapping, MappingRow};
use quorate_protocol::read::{Answer, Query};

impl Client {
    /// Sets or replaces the mapping of `branch`: at and below it, sessions see the topics of another
    /// branch. Each row is a session filter and a target branch; the first row that matches a session
    /// applies. Returns `false` if the branch has this mapping already. Clients choose most properties
    /// of their sessions themselves, so do not rely on those to protect topics. `docs/session-trees.md`
    /// has the rules.
    ///
    /// ```no_run
    /// # mod quorate { pub use quorate_client as client; }
    /// # use quorate::client::{Client, RequestError};
    /// # async fn example(client: Client) -> Result<(), RequestError> {
    /// let rows = [("Team is 'blue'", "teams/blue"), ("all", "teams/guests")];
    /// client.put_branch_mapping("team", &rows).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`RequestError`]; refused with [`ErrorCode::InvalidBranchMapping`](quorate_protocol::ErrorCode)
    /// and a text that describes the mistake.
    pub async fn put_branch_mapping(
        &self,
        branch: &str,
        rows: &[(&str, &str)],
    ) -> Result<bool, RequestError> {
        let row = |(filter, target): &(&str, &str)| MappingRow {
            filter: (*filter).to_owned(),
            target: (*target).to_owned(),
        };
        let rows = rows.iter().map(row).collect();
        let put = ClientCommand::PutBranchMapping { branch: branch.to_owned(), rows };
        Ok(self.answer(&put).await?.detail != Detail::Unchanged)
    }

    /// Removes the mapping of a branch. Returns `false` if there is none.
    ///
    /// # Errors
    /// [`RequestError`].
    pub async fn remove_branch_mapping(&self, branch: &str) -> Result<bool, RequestError> {
        self.put_branch_mapping(branch, &[]).await
    }

    /// The mappings of all branches that the session may read, sorted by branch.
    ///
    /// # Errors
    /// [`RequestError`].
    pub async fn branch_mappings(&self) -> Result<Vec<ListedMapping>, RequestError> {
        let pick = pick!(Answer::BranchMappings { mappings, next } => (mappings, next));
        self.all_pages(Query::BranchMappings, pick).await
    }
}
