//! Why a backup store cannot be opened, read or written.

use std::io;
use std::path::PathBuf;

use super::entries::FormatError;
use super::name::ObjectName;

/// Each message includes its cause.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StoreError {
    #[error(transparent)]
    Url(#[from] quorate_runtime::config::settings::StoreUrlError),
    #[cfg(not(feature = "s3"))]
    #[error(
        "this program was built without S3 support; use a release, or build it with `--features s3`"
    )]
    NoS3,
    #[cfg(feature = "s3")]
    #[error(transparent)]
    S3(#[from] super::s3::SetupError),
    #[error("{}: {cause}", path.display())]
    File { path: PathBuf, cause: io::Error },
    #[error("the backup store {url} cannot be used: {}", with_root_cause(&**cause))]
    Request { url: String, cause: Box<dyn std::error::Error + Send + Sync> },
    #[error("the backup store {url} did not answer within {seconds} s")]
    Timeout { url: String, seconds: u64 },
    #[error("{usual}; a second attempt with a checksum has failed too: {strict}")]
    Refused { usual: Box<Self>, strict: Box<Self> },
    #[error("the object {name} is missing")]
    Missing { name: ObjectName },
    #[error("the object {name} is damaged: {cause}")]
    Damaged { name: ObjectName, cause: FormatError },
    #[error("the node is stopping")]
    Stopped,
}

impl StoreError {
    /// The status with which S3 has answered. The library reveals it only in its message.
    pub(super) fn http_status(&self) -> Option<u16> {
        self.to_string().split_once("status code: ")?.1.get(..3)?.parse().ok()
    }

    /// Whether the store may accept the same request in another form.
    pub(super) fn is_about_form(&self) -> bool {
        matches!(self.http_status(), Some(400..=405 | 501))
    }
}

/// The HTTP client's message omits the most useful part, such as "Connection refused".
pub(super) fn with_root_cause(error: &(dyn std::error::Error + 'static)) -> String {
    let text = error.to_string();
    let root = std::iter::successors(error.source(), |error| error.source()).last();
    match root.map(ToString::to_string) {
        Some(root) if !text.contains(&root) => format!("{text}: {root}"),
        _ => text,
    }
}

/// Why the leader's uploads end or fail.
#[derive(Debug, thiserror::Error)]
pub(super) enum UploadError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("the node's log cannot be read: {0}")]
    Log(#[from] quorate_storage::ReadError),
    #[error("the state cannot be encoded: {0}")]
    Encode(io::Error),
    #[error(
        "the object {name} is not part of this cluster's log; if the data directories were copied or rolled back, \
         set backup.url to a new location"
    )]
    OtherHistory { name: ObjectName },
    #[error("objects up to entry {entry} have disappeared from the store")]
    Lost { entry: u64 },
    #[error(
        "the snapshot {name} cannot be verified, so older objects are kept: {}",
        with_root_cause(cause)
    )]
    Unverified { name: ObjectName, cause: io::Error },
    #[error(
        "this node's backup.url does not lead to the store in which the cluster's backup has reached entry {entry}; \
         check the setting and the mount, or run `quorate cluster forget-backup` if you have replaced or given up that store"
    )]
    OtherStore { entry: u64 },
    #[error(
        "the final upload has failed, so the backup lacks the newest writes; keep the data directory until a leader has \
         uploaded them"
    )]
    Unfinished,
    /// The node has stopped leading or is quarantined, or the cluster has begun another lineage.
    #[error("the upload was interrupted")]
    Interrupted,
}

impl UploadError {
    /// Whether there is nothing to report.
    pub(super) fn is_interruption(&self) -> bool {
        matches!(self, Self::Interrupted | Self::Store(StoreError::Stopped))
    }
}
