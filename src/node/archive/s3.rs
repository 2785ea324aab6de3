//! Configures the S3 client from the AWS environment variables and files.
//!
//! Without a key, the library would ask the cloud's metadata service. That happens only if the operator allows it.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey, Checksum};
use object_store::{Certificate, ClientOptions, RetryConfig};

use super::store::Access;
use quorate_runtime::config::text_file::read_text;

const KEY_ID: &str = "AWS_ACCESS_KEY_ID";
const SECRET: &str = "AWS_SECRET_ACCESS_KEY";
const TOKEN: &str = "AWS_SESSION_TOKEN";
const REGION: &str = "AWS_REGION";
const ENDPOINT: &str = "AWS_ENDPOINT_URL_S3";
const CA_BUNDLE: &str = "AWS_CA_BUNDLE";
/// The keys of a profile, and the variables that mean the same.
const PROFILE_KEYS: [(&str, &str); 6] = [
    ("aws_access_key_id", KEY_ID),
    ("aws_secret_access_key", SECRET),
    ("aws_session_token", TOKEN),
    ("region", REGION),
    ("endpoint_url", ENDPOINT),
    ("ca_bundle", CA_BUNDLE),
];
/// Variables that apply if the more specific one is not set.
const FALLBACKS: [(&str, &str); 3] =
    [("AWS_DEFAULT_REGION", REGION), ("AWS_ENDPOINT_URL", ENDPOINT), ("AWS_ENDPOINT", ENDPOINT)];

/// Nothing watches a connection between requests, so one that has been idle for longer may have been closed.
const IDLE_MAX: Duration = Duration::from_secs(2);
const RETRIES_MAX: usize = 3;

type Variables = BTreeMap<String, String>;

/// No message contains a secret.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SetupError {
    #[error(
        "there are no credentials for S3; set {KEY_ID} and {SECRET}, name a credentials file \
         (backup.credentials_file or --credentials-file), or allow an IAM role (backup.iam_role or --iam-role); \
         role_arn and credential_process in a profile are not supported"
    )]
    NoCredentials,
    #[error("{} has no AWS settings under [{profile}]; add them, or set AWS_PROFILE", path.display())]
    NoProfile { path: PathBuf, profile: String },
    #[error("cannot read {}: {cause}", path.display())]
    File { path: PathBuf, cause: io::Error },
    #[error(
        "the S3 endpoint is not valid; write it as in https://s3.example:9000, without credentials"
    )]
    Endpoint,
    #[error("AWS_SERVER_SIDE_ENCRYPTION must be AES256, aws:kms, aws:kms:dsse or sse-c")]
    Encryption,
    #[error("the value for {0} contains a space or another character that is not allowed")]
    Characters(&'static str),
    #[error("the S3 client cannot be set up: {}", super::error::with_root_cause(.0))]
    Client(object_store::Error),
}

/// Returns the usual client, and a client for requests that the store has refused. The second one sends checksums, which Object
/// Lock requires and some stores reject, and deletes one object at a time.
pub(super) fn open(bucket: &str, access: &Access) -> Result<[AmazonS3; 2], SetupError> {
    let environment = std::env::vars_os().filter_map(|(name, value)| {
        // A Kubernetes Secret that was made from a file often ends with a line break.
        Some((name.into_string().ok()?, value.to_str()?.trim().to_owned()))
    });
    let variables = resolve(environment.filter(|(_, value)| !value.is_empty()).collect(), access)?;
    // The library's own message recommends values that it rejects.
    let is_known = |kind: &str| matches!(kind, "AES256" | "aws:kms" | "aws:kms:dsse" | "sse-c");
    if variables.get("AWS_SERVER_SIDE_ENCRYPTION").is_some_and(|it| !is_known(it)) {
        return Err(SetupError::Encryption);
    }
    // The HTTP client uses the process's provider. An error means that there is one already.
    let _installed = rustls::crypto::ring::default_provider().install_default();
    let retry = RetryConfig { max_retries: RETRIES_MAX, ..RetryConfig::default() };
    let mut builder = AmazonS3Builder::new().with_client_options(client_options(&variables)?);
    for (name, value) in variables.iter().filter(|(name, _)| name.starts_with("AWS_")) {
        if let Ok(key) = name.to_ascii_lowercase().parse::<AmazonS3ConfigKey>() {
            builder = builder.with_config(key, value);
        }
    }
    let usual = builder.with_bucket_name(bucket).with_retry(retry);
    let strict =
        usual.clone().with_checksum_algorithm(Checksum::SHA256).with_disable_bulk_delete(true);
    Ok([usual.build().map_err(SetupError::Client)?, strict.build().map_err(SetupError::Client)?])
}

fn client_options(variables: &Variables) -> Result<ClientOptions, SetupError> {
    let is_plain = variables.get(ENDPOINT).is_some_and(|url| url.starts_with("http://"));
    // The store has its own timeouts. The library's would cover the whole download of a snapshot.
    let mut options = ClientOptions::new()
        .with_timeout_disabled()
        .with_pool_idle_timeout(IDLE_MAX)
        .with_allow_http(is_plain)
        .with_no_system_certificates(is_plain && variables.contains_key(KEY_ID));
    if let Some(path) = variables.get(CA_BUNDLE) {
        let pem =
            std::fs::read(path).map_err(|cause| SetupError::File { path: path.into(), cause })?;
        for certificate in Certificate::from_pem_bundle(&pem).map_err(SetupError::Client)? {
            options = options.with_root_certificate(certificate);
        }
    }
    Ok(options)
}

/// Combines the named file, the environment and the files in `~/.aws`. The earlier source has precedence.
fn resolve(mut environment: Variables, access: &Access) -> Result<Variables, SetupError> {
    for (general, specific) in FALLBACKS {
        if let Some(value) = environment.remove(general) {
            environment.entry(specific.to_owned()).or_insert(value);
        }
    }
    let profile = environment.get("AWS_PROFILE").map_or("default", String::as_str);
    let mut variables = Variables::new();
    if let Some(path) = &access.credentials_file {
        variables = read_profile(path, profile)?;
        if variables.is_empty() {
            return Err(SetupError::NoProfile { path: path.clone(), profile: profile.to_owned() });
        }
    }
    fill(&mut variables, environment.clone());
    for (name, file) in
        [("AWS_SHARED_CREDENTIALS_FILE", "credentials"), ("AWS_CONFIG_FILE", "config")]
    {
        if let Some(path) = environment.get(name) {
            fill(&mut variables, read_profile(Path::new(path), profile)?);
        } else if let Some(home) = environment.get("HOME") {
            let path = Path::new(home).join(".aws").join(file);
            fill(&mut variables, read_profile(&path, profile).unwrap_or_default());
        }
    }
    let has_key = variables.contains_key(KEY_ID) && variables.contains_key(SECRET);
    if !has_key && !access.iam_role {
        return Err(SetupError::NoCredentials);
    }
    check(&variables).map(|()| variables)
}

/// Adds what is not set yet. The parts of a key never come from different sources.
fn fill(variables: &mut Variables, mut source: Variables) {
    if variables.contains_key(KEY_ID) || !source.contains_key(KEY_ID) {
        source.retain(|name, _| ![SECRET, TOKEN].contains(&name.as_str()));
    }
    source.append(variables);
    *variables = source;
}

/// The library panics on a value that does not fit into a URL or a header.
fn check(variables: &Variables) -> Result<(), SetupError> {
    let any = "!\"#$%&'()*+,-./:;<=>?@[\\]^_`{|}~";
    for (name, signs) in [(KEY_ID, any), (TOKEN, any), (REGION, "-_."), (ENDPOINT, "-_.:/[]~")] {
        let is_allowed = |letter: char| letter.is_ascii_alphanumeric() || signs.contains(letter);
        if variables.get(name).is_some_and(|value| !value.chars().all(is_allowed)) {
            return Err(if name == ENDPOINT {
                SetupError::Endpoint
            } else {
                SetupError::Characters(name)
            });
        }
    }
    let Some(url) = variables.get(ENDPOINT) else { return Ok(()) };
    match url.split_once("://") {
        Some(("http" | "https", host))
            if !host.starts_with('/') && reqwest::Url::parse(url).is_ok() =>
        {
            Ok(())
        }
        _ => Err(SetupError::Endpoint),
    }
}

/// Reads one section of an AWS credentials or configuration file.
fn read_profile(path: &Path, profile: &str) -> Result<Variables, SetupError> {
    let text =
        read_text(path).map_err(|cause| SetupError::File { path: path.to_owned(), cause })?;
    let (mut variables, mut section) = (Variables::new(), "default");
    for line in text.lines().map(str::trim) {
        if let Some((name, _)) = line.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            section = name.trim_start_matches("profile ").trim();
        } else if let Some((key, value)) = line.split_once('=')
            && section == profile
            && !value.is_empty()
            && let Some((_, name)) =
                PROFILE_KEYS.iter().find(|(known, _)| known.eq_ignore_ascii_case(key.trim()))
        {
            variables.insert((*name).to_owned(), value.trim().to_owned());
        }
    }
    Ok(variables)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn resolved(environment: &[(&str, &str)], file: Option<&str>) -> Result<Variables, SetupError> {
        let named = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&named, file.unwrap_or_default()).unwrap();
        let access =
            Access { credentials_file: file.map(|_| named.path().into()), iam_role: false };
        resolve(
            environment.iter().map(|&(name, value)| (name.into(), value.into())).collect(),
            &access,
        )
    }

    #[test]
    fn no_client_is_made_without_a_complete_key() {
        for environment in [&[][..], &[(KEY_ID, "id")], &[(SECRET, "secret")]] {
            assert!(matches!(resolved(environment, None), Err(SetupError::NoCredentials)));
        }
        let other = resolved(&[], Some("[other]\naws_access_key_id = id"));
        assert!(matches!(other, Err(SetupError::NoProfile { .. })));
    }

    #[test]
    fn a_named_file_has_precedence_and_keys_are_not_mixed() {
        let file = "[default]\nregion = wrong\n[backup]\r\naws_access_key_id = id\r\naws_secret_access_key=a=b\r\n";
        let environment = [
            ("AWS_PROFILE", "backup"),
            (KEY_ID, "x"),
            (SECRET, "y"),
            (TOKEN, "z"),
            ("AWS_DEFAULT_REGION", "r"),
        ];
        let found = resolved(&environment, Some(file)).unwrap();
        assert_eq!([&found[KEY_ID], &found[SECRET], &found[REGION]], ["id", "a=b", "r"]);
        assert!(!found.contains_key(TOKEN));
    }

    #[test]
    fn values_that_do_not_fit_into_a_request_are_refused() {
        let with = |variable| resolved(&[(KEY_ID, "id"), (SECRET, "secret"), variable], None);
        assert!(with((ENDPOINT, "http://[::1]:9000/")).is_ok());
        for url in ["localhost:9000", "http://", "http://a:b@localhost", "http://localhost:x"] {
            assert!(matches!(with((ENDPOINT, url)), Err(SetupError::Endpoint)), "{url}");
        }
        for variable in [(REGION, "eu west"), (KEY_ID, "a\nb")] {
            assert!(matches!(with(variable), Err(SetupError::Characters(_))));
        }
    }
}
