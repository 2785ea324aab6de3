//! The file `webhooks/QUEUE.toml`. Its errors quote no value, because any value can hold a secret.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use reqwest::Url;
use reqwest::header::{HeaderMap, HeaderName, HeaderValue};
use ring::hmac;
use serde::Deserialize;

use super::endpoint::Endpoint;
use quorate_runtime::config::text_file::read_text;
use quorate_runtime::http_client;

/// The group may have access, because Kubernetes mounts a Secret that way.
const OTHERS: u32 = 0o007;
/// The shortest key that the Standard Webhooks specification allows.
const KEY_BYTES_MIN: usize = 24;
const FORM: &str = r#"expected url = "…" and secrets = ["whsec_…"], and optionally ca, allow_http and [headers]; if the line looks right, retype its spaces and quotes"#;

#[derive(Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct WebhookFile {
    url: String,
    secrets: Vec<String>,
    #[serde(default)]
    headers: BTreeMap<String, String>,
    ca: Option<PathBuf>,
    #[serde(default)]
    allow_http: bool,
    /// The content of the file `ca`.
    #[serde(skip)]
    authorities: Option<String>,
}

impl WebhookFile {
    /// Blocks on the disk.
    pub(super) fn read(path: &Path) -> Result<Self, String> {
        if path.metadata().map_err(|error| error.to_string())?.permissions().mode() & OTHERS != 0 {
            return Err(
                "other users have access to the file: restrict it with chmod 600".to_owned()
            );
        }
        let text = read_text(path).map_err(|error| error.to_string())?;
        let mut file: Self = toml::from_str(&text).map_err(|error| {
            let before = text.get(..error.span().unwrap_or_default().start).unwrap_or_default();
            format!("line {}: {FORM}", before.split('\n').count())
        })?;
        if let Some(ca) = &file.ca {
            let ca = path.parent().unwrap_or(path).join(ca);
            file.authorities =
                Some(read_text(&ca).map_err(|error| format!("the file that ca names: {error}"))?);
        }
        Ok(file)
    }

    /// Blocks on the disk.
    pub(super) fn into_endpoint(self) -> Result<Endpoint, String> {
        let url = Url::parse(self.url.trim()).ok().filter(Url::has_host);
        let url = url.ok_or("url must be a complete URL, such as https://crm.example/hook")?;
        let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
        let is_local =
            host == "localhost" || host.parse::<IpAddr>().is_ok_and(|it| it.is_loopback());
        let has_tls = url.scheme() == "https";
        if !(has_tls || url.scheme() == "http" && (is_local || self.allow_http)) {
            return Err("url must begin with https://; for http:// to another machine, set allow_http = true".to_owned());
        }
        let keys: Option<Vec<_>> = self.secrets.iter().map(|it| key_of(it)).collect();
        let keys = keys.filter(|it| !it.is_empty()).ok_or("each secret must be whsec_ and at least 24 bytes in base64, as from `openssl rand -base64 32`")?;
        let header = |(name, text): (&String, &String)| {
            Some((HeaderName::try_from(name).ok()?, HeaderValue::try_from(text).ok()?))
        };
        let headers: HeaderMap = self
            .headers
            .iter()
            .map(header)
            .collect::<Option<_>>()
            .ok_or("a header has a character that HTTP forbids")?;
        let tls = match &self.authorities {
            Some(pem) => http_client::private_tls_settings(pem.as_bytes())
                .map_err(|error| format!("the file that ca names: {error}"))?,
            None => http_client::tls_settings(has_tls)?,
        };
        let builder = http_client::builder(tls).default_headers(headers);
        Endpoint::new(if is_local { builder.no_proxy() } else { builder }, url, keys)
    }
}

fn key_of(secret: &str) -> Option<hmac::Key> {
    let bytes = STANDARD_NO_PAD
        .decode(secret.trim().trim_start_matches("whsec_").trim_end_matches('='))
        .ok()?;
    (bytes.len() >= KEY_BYTES_MIN).then(|| hmac::Key::new(hmac::HMAC_SHA256, &bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn load(text: &[u8], mode: u32) -> Result<(), String> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, text).unwrap();
        std::fs::set_permissions(&file, std::fs::Permissions::from_mode(mode)).unwrap();
        WebhookFile::read(file.path())?.into_endpoint().map(drop)
    }

    #[test]
    fn errors_name_their_cause_and_no_secret() {
        let valid = format!(
            "url = 'http://127.0.0.1/'\r\nsecrets = ['whsec_{}']\r\n",
            "HIDDEN00".repeat(4)
        );
        let wide: Vec<u8> =
            format!("\u{feff}{valid}").encode_utf16().flat_map(u16::to_le_bytes).collect();
        assert_eq!((load(valid.as_bytes(), 0o640), load(&wide, 0o600)), (Ok(()), Ok(())));
        assert!(load(valid.as_bytes(), 0o644).unwrap_err().contains("chmod"));
        for (text, cause) in [
            (valid.replace(['[', ']'], ""), "line 2"),
            (valid.replace("00", ""), "24 bytes"),
            (valid.replace("127.0.0.1", "crm.invalid"), "allow_http"),
            (valid.replace("http", "ftp"), "https://"),
            (valid.replace("http://127.0.0.1", "localhost:80"), "complete URL"),
            (format!("{valid}ca = 'missing.pem'"), "ca names"),
            (format!("{valid}[headers]\n'a b' = 'HIDDEN'"), "header"),
        ] {
            let error = load(text.as_bytes(), 0o600).unwrap_err();
            assert!(error.contains(cause) && !error.contains("HIDDEN"), "{error}");
        }
    }
}
