//! Client profiles, such as the `client.toml` that `quorate dev` writes. Requires the feature `profile`.

use std::path::Path;

use crate::config::ClientConfig;
use quorate_runtime::config::{ClientSettings, ConfigError};
use quorate_transport::TlsError;
use quorate_transport::tls::{Authority, Identity};

/// The reason why a client profile cannot be used.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ProfileError {
    /// The profile or its password file cannot be read, or a setting is invalid.
    #[error(transparent)]
    Settings(#[from] ConfigError),
    /// The CA file specified by `ca` cannot be used.
    #[error("ca")]
    Authority(#[source] TlsError),
    /// The files specified by `certificate` and `key` cannot be used.
    #[error("certificate and key")]
    Identity(#[source] TlsError),
}

impl ClientConfig {
    /// Reads a client profile, which specifies the nodes' addresses, their CA, the principal and its password file.
    /// Relative paths are resolved against the directory that contains the profile.
    ///
    /// ```toml
    /// addresses = ["127.0.0.1:7400", "127.0.0.1:7410"]
    /// ca = "ca.pem"
    /// principal = "admin"
    /// password_file = "admin.password"
    /// ```
    ///
    /// # Errors
    /// Returns a [`ProfileError`] if the profile cannot be used. Its [`source`](std::error::Error::source) has the
    /// details.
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
