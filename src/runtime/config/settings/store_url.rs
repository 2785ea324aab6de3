//! The location of a backup store.

use std::fmt;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use percent_encoding::percent_decode_str;

/// A directory, or a prefix in an S3 bucket.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StoreUrl {
    /// Written as a path, or as `file:///PATH`.
    Directory(PathBuf),
    /// Written as `s3://BUCKET/PREFIX`.
    S3 {
        /// The name of the bucket.
        bucket: String,
        /// May be empty, and has no slash at either end.
        prefix: String,
    },
}

/// A text that is not a [`StoreUrl`]. The message omits the text, which may contain credentials.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "a backup store is a directory, file:///PATH or s3://BUCKET/PREFIX, without credentials, port or query"
)]
pub struct StoreUrlError;

impl StoreUrl {
    /// The path, if the store is a directory.
    #[must_use]
    pub fn directory(&self) -> Option<&Path> {
        match self {
            Self::Directory(path) => Some(path),
            Self::S3 { .. } => None,
        }
    }
}

impl FromStr for StoreUrl {
    type Err = StoreUrlError;

    fn from_str(text: &str) -> Result<Self, StoreUrlError> {
        let url = match text.split_once("://") {
            // A mistyped URL must not become a local directory.
            None if text.is_empty() || text.starts_with("s3:") || text.starts_with("file:") => None,
            None => Some(Self::Directory(text.into())),
            Some(("file", path)) if path.starts_with('/') => {
                let path = percent_decode_str(path).decode_utf8().ok();
                path.map(|path| Self::Directory(path.into_owned().into()))
            }
            Some(("s3", rest)) => bucket_and_prefix(rest.trim_end_matches('/')),
            Some(_) => None,
        };
        url.ok_or(StoreUrlError)
    }
}

impl fmt::Display for StoreUrl {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Directory(path) => path.display().fmt(formatter),
            Self::S3 { bucket, prefix } => write!(formatter, "s3://{bucket}/{prefix}"),
        }
    }
}

fn bucket_and_prefix(text: &str) -> Option<StoreUrl> {
    let (bucket, prefix) = text.split_once('/').unwrap_or((text, ""));
    let is_valid =
        bucket.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte))
            && !prefix.contains(|letter: char| letter == '?' || letter.is_control())
            && !text.split('/').any(|part| matches!(part, "" | "." | ".."));
    is_valid.then(|| StoreUrl::S3 { bucket: bucket.to_owned(), prefix: prefix.to_owned() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directories_and_buckets_are_accepted_and_mistyped_urls_are_not() {
        for (text, shown) in [
            ("backups", "backups"),
            ("file:///my%20backups", "/my backups"),
            ("file:///100%", "/100%"),
            ("s3://bucket", "s3://bucket/"),
            ("s3://bucket/a/b/", "s3://bucket/a/b"),
        ] {
            assert_eq!(text.parse::<StoreUrl>().unwrap().to_string(), shown);
        }
        let wrong = " s3:/b s3:// s3://id:secret@b s3://b/a?region=x s3://b/a//c file://relative file:///%ff gs://b";
        for text in wrong.split(' ') {
            assert_eq!(text.parse::<StoreUrl>(), Err(StoreUrlError), "{text}");
        }
    }
}
