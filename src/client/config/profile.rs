//! Client profiles: `client.toml`, as `quorate dev` writes it. Needs the feature `profile`.

use std::path::Path;

use crate::config::ClientConfig;
use quorate_runtime::config::{ClientSettings, ConfigError};
use quorate_transport::TlsError;
use quorate_transport::tls::{Authority, Identity};

/// Why a profile cannot be used.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ProfileError {
    /// The profile or its password file cannot be read, or a setting is wrong.
    #[error(transparent)]
    Settings(#[from] ConfigError),
    /// The file that `ca` names cannot be used.
    #[error("ca")]
    Authority(#[source] TlsError),
    /// The files that `certificate` and `key` name cannot be used.
    #[error("certificate and key")]
    Identity(#[source] TlsError),
}

impl ClientConfig {
    /// Reads a profile: the nodes' addresses, their certificate authority, the principal and its
    /// password file. Relative paths in it start at the profile's directory.
    ///
    /// ```toml
    /// addresses = ["127.0.0.1:7400", "127.0.0.1:7410"]
    /// ca = "ca.pem"
    /// principal = "admin"
    /// password_file = "admin.password"
    /// ```
    ///
    /// # Errors
    /// [`ProfileError`]; its [`source`](std::error::Error::source) has the details.
    pub fn from_profile(path: impl AsRef<Path>) -> Result<Self, ProfileError> {
        let settings = ClientSettings::load(path.as_ref())?;
        let authority = Authority::load(&settings.ca).map_err(ProfileError::Authority)?;
        let mut config = Self::new(settings.addresses.iter().cloned(), authority);
        if let (Some(principal), Some(password)) = (&settings.principal, settings.password()?) {
            config = config.password(principal, password);
        }
        if let Some(token) = settings.token()? {
            config = config.token(token);
        }
        if let Some((certificate, key)) = &settings.certificate {
            let identity = Identity::load(certificate, key).map_err(ProfileError::Identity)?;
            config = config.identity(identity);
        }
        Ok(config)
    }
}
