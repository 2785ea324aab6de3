//! What an operator does when data is lost that the other nodes cannot replace.

mod accepted_loss;
mod backups;
mod damaged_end;
mod dev_backups;
mod late_rollback;
mod network_backups;
