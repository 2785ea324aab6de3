//! The certificate that browsers see. They refuse those that are valid for long, and nodes and clients need such: so it
//! is another one, wherever that is possible.
//!
//! | the settings | the certificate | renewed |
//! |---|---|---|
//! | `web.certificate` | is in that file | by whoever replaces the file; it is loaded like the node's |
//! | the authority's key is beside `tls.ca` | is made by the node, in memory | by the node, [`RENEW_BEFORE`] its end |
//! | otherwise | is that of `tls.certificate` | like that one |

use std::path::{Path, PathBuf};
use std::time::Duration;

use super::certificate::expiry::Expiry;
use super::files::with_causes;
use quorate_runtime::clock::Clock;
use quorate_runtime::config::settings::{NodeSettings, TlsFiles};
use quorate_runtime::telemetry::{event, metrics};
use quorate_transport::TlsError;
use quorate_transport::certificate::{Pem, WEB_DAYS_MAX, key_beside, make_web};
use quorate_transport::tls::Identity;

/// How long before its end a node replaces a certificate that it has made.
const RENEW_BEFORE: Duration = Duration::from_secs(60 * 24 * 3600);
/// With more time left, such a certificate was made by a clock that was ahead, and its validity has not begun.
const NOT_VALID_YET: Duration = Duration::from_secs((WEB_DAYS_MAX - 1) * 24 * 3600);

/// A certificate for browsers beside the node's own.
#[derive(Debug)]
pub(super) struct WebCertificate {
    source: Source,
    identity: Identity,
    clock: Clock,
    expiry: Expiry,
}

#[derive(Debug)]
enum Source {
    Files {
        certificate: PathBuf,
        key: PathBuf,
        /// Their content when the certificate was loaded, or refused; with how often it was refused.
        seen: (Option<Content>, u32),
    },
    Authority {
        certificate: PathBuf,
        /// Of the node's certificate, which the one for browsers repeats.
        hosts: Vec<String>,
    },
}

/// The bytes of the certificate and of its key.
type Content = [Vec<u8>; 2];

impl WebCertificate {
    /// The certificate for browsers; `None` if they see that of the `node`, or the port is not encrypted.
    ///
    /// # Errors
    /// [`TlsError`] for files that the settings name and that cannot be used.
    pub(super) fn load(
        settings: &NodeSettings,
        node: &Identity,
        clock: Clock,
    ) -> Result<Option<Self>, TlsError> {
        let web = &settings.web;
        // The port for MQTT over TLS shows the same certificate.
        let is_for_mqtt = web.certificate.is_some() && settings.mqtt.tls_listen.is_some();
        if web.plain && !is_for_mqtt {
            return Ok(None);
        }
        let (source, identity) = match (&web.certificate, &web.key, &settings.tls) {
            (Some(certificate), Some(key), _) => {
                let seen = (content(certificate, key), 0);
                let identity = Identity::load(certificate, key)?;
                let (certificate, key) = (certificate.clone(), key.clone());
                (Source::Files { certificate, key, seen }, identity)
            }
            (_, _, Some(files)) if key_beside(&files.ca).exists() => {
                let (certificate, hosts) = (files.ca.clone(), node.hosts());
                match made(&certificate, &hosts, clock) {
                    Ok(identity) => (Source::Authority { certificate, hosts }, identity),
                    Err(error) => {
                        log_refusal(&certificate, &error);
                        return Ok(None);
                    }
                }
            }
            _ => return Ok(None),
        };
        Ok(Some(Self { source, identity, clock, expiry: Expiry::default() }))
    }

    pub(super) fn identity(&self) -> &Identity {
        &self.identity
    }

    /// Renews it if its files have changed, or the node can make another one and should.
    pub(super) fn check(&mut self, node: &Identity) {
        match &mut self.source {
            Source::Files { certificate, key, seen } => {
                let found = content(certificate, key);
                if found != seen.0 {
                    *seen = (found, 0);
                } else if seen.1 == 0 {
                    return self.announce_end();
                }
                match Identity::load(certificate, key) {
                    Ok(identity) => {
                        seen.1 = 0;
                        self.identity.renew(&identity);
                        log_renewal(certificate);
                        self.expiry = Expiry::default();
                    }
                    Err(error) => {
                        seen.1 = seen.1.saturating_add(1);
                        // At the first attempt the file may be half written.
                        if seen.1 == 2 {
                            log_refusal(certificate, &error);
                        }
                    }
                }
            }
            Source::Authority { certificate, hosts } => {
                let now_ms = self.clock.wall_ms();
                let left = |end: u64| Duration::from_millis(end.saturating_sub(now_ms));
                let is_due = self
                    .identity
                    .ends_at_ms()
                    .map(left)
                    .is_some_and(|left| left <= RENEW_BEFORE || left > NOT_VALID_YET);
                let found = node.hosts();
                // Without the key the present one is kept, and its end is announced.
                if (is_due || found != *hosts)
                    && let Ok(identity) = made(certificate, &found, self.clock)
                {
                    *hosts = found;
                    self.identity.renew(&identity);
                    log_renewal(certificate);
                    self.expiry = Expiry::default();
                }
            }
        }
        self.announce_end();
    }

    fn announce_end(&mut self) {
        let (Source::Files { certificate, .. } | Source::Authority { certificate, .. }) =
            &self.source;
        if let Some(end) = self.identity.ends_at_ms() {
            metrics::web_certificate_remaining(self.expiry.announce(self.clock, end, certificate));
        }
    }
}

/// A warning if browsers on other machines see a certificate that some of them refuse.
pub(super) fn doubt(settings: &NodeSettings, files: &TlsFiles, node: &Identity) -> Option<String> {
    let web = &settings.web;
    let shows_nodes = !web.plain && web.certificate.is_none() && !key_beside(&files.ca).exists();
    (shows_nodes && !web.listen.ip().is_loopback() && !node.suits_browsers()).then(|| {
        format!(
            "web.certificate is not set: browsers see {}, and Safari refuses certificates that are valid for \
             more than 825 days; create one with `quorate cert web {}`",
            files.certificate.display(),
            settings.name
        )
    })
}

fn made(authority: &Path, hosts: &[String], clock: Clock) -> Result<Identity, TlsError> {
    let authority = Pem::load(authority, &key_beside(authority))?;
    let made = make_web(&authority, hosts, clock.wall_ms())?;
    Identity::from_pem(&made.certificate, &made.key)
}

fn content(certificate: &Path, key: &Path) -> Option<Content> {
    Some([std::fs::read(certificate).ok()?, std::fs::read(key).ok()?])
}

fn log_renewal(file: &Path) {
    let file = file.display();
    tracing::info!(event = event::CERTIFICATE_RENEWED, %file, "certificate for browsers renewed");
}

fn log_refusal(file: &Path, error: &TlsError) {
    let (file, error) = (file.display(), with_causes(error));
    tracing::warn!(event = event::CERTIFICATE_NOT_USABLE, %file, error, "no certificate for browsers");
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::certificate::tests::settings;
    use quorate_transport::certificate::paths;

    const DAY_MS: u64 = 24 * 3_600 * 1_000;
    const NOW_MS: u64 = 1_790_000_000_000;

    fn node(settings: &NodeSettings) -> Identity {
        let files = settings.tls.as_ref().unwrap();
        Identity::load(&files.certificate, &files.key).unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn a_certificate_from_a_wrong_clock_is_replaced() {
        let dir = tempfile::tempdir().unwrap();
        let (settings, _) = settings(dir.path());
        let (node, clock) = (node(&settings), Clock::starting_at(NOW_MS).for_node());
        let right = WebCertificate::load(&settings, &node, clock).unwrap().unwrap();
        clock.set_machine_error(2 * 86_400_000);
        let mut own = WebCertificate::load(&settings, &node, clock).unwrap().unwrap();
        assert!(own.identity().ends_at_ms() > right.identity().ends_at_ms());
        clock.set_machine_error(0);
        own.check(&node);
        assert_eq!(own.identity().ends_at_ms(), right.identity().ends_at_ms());
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_with_the_key_of_the_authority_renews_it_in_time() {
        let dir = tempfile::tempdir().unwrap();
        let (settings, _) = settings(dir.path());
        let (node, clock) = (node(&settings), Clock::starting_at(NOW_MS));
        assert!(!node.suits_browsers());
        let mut own = WebCertificate::load(&settings, &node, clock).unwrap().unwrap();
        let shown = own.identity().clone();
        let mut ends = std::collections::BTreeSet::new();
        for _ in 0..3_000 / 30 {
            own.check(&node);
            assert!(
                shown.suits_browsers() && shown.covers("localhost") && shown.covers("127.0.0.1")
            );
            let end = shown.ends_at_ms().unwrap();
            assert!(end > clock.wall_ms() + 29 * DAY_MS);
            ends.insert(end);
            tokio::time::advance(Duration::from_millis(30 * DAY_MS)).await;
        }
        assert_eq!(ends.len(), 4, "{ends:?}");
        // Without the key the last one stays, and its end is announced.
        std::fs::remove_file(dir.path().join("ca.key")).unwrap();
        tokio::time::advance(Duration::from_millis(800 * DAY_MS)).await;
        own.check(&node);
        assert_eq!(shown.ends_at_ms(), ends.last().copied());
        assert!(own.expiry.warned.is_some());
    }

    #[test]
    fn files_of_the_settings_are_loaded_again_and_without_any_the_node_s_is_shown() {
        let dir = tempfile::tempdir().unwrap();
        let (mut settings, ca) = settings(dir.path());
        let (node, clock) = (node(&settings), Clock::starting_at(NOW_MS));
        let (certificate, key) = paths(dir.path(), "web");
        let write = |host: &str| {
            let made = make_web(&ca, &[host.to_owned()], NOW_MS).unwrap();
            let _none_before = (std::fs::remove_file(&certificate), std::fs::remove_file(&key));
            made.store(&certificate, &key).unwrap();
        };
        write("one.example");
        settings.web.certificate = Some(certificate.clone());
        settings.web.key = Some(key.clone());
        let mut own = WebCertificate::load(&settings, &node, clock).unwrap().unwrap();
        assert!(own.identity().covers("one.example"));
        std::fs::write(&certificate, "half").unwrap();
        own.check(&node);
        own.check(&node);
        assert!(own.identity().covers("one.example"));
        write("two.example");
        own.check(&node);
        assert!(own.identity().covers("two.example"));

        std::fs::remove_file(&certificate).unwrap();
        assert!(WebCertificate::load(&settings, &node, clock).is_err());
        (settings.web.certificate, settings.web.key) = (None, None);
        settings.web.listen = "10.0.0.7:7403".parse().unwrap();
        let files = settings.tls.clone().unwrap();
        assert_eq!(doubt(&settings, &files, &node), None);
        std::fs::remove_file(dir.path().join("ca.key")).unwrap();
        assert!(WebCertificate::load(&settings, &node, clock).unwrap().is_none());
        assert!(doubt(&settings, &files, &node).unwrap().contains("`quorate cert web n1`"));
    }
}
