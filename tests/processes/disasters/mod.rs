//! What an operator does when data is lost that the other nodes cannot replace.

mod accepted_loss;
mod backups;
mod dev_backups;
mod network_backups;
