//! The node's certificate and the authorities that it trusts: loaded at the start, then their files are
//! checked every [`POLL_INTERVAL`], and at once on SIGHUP. What was renewed is used from the next handshake
//! on, and the [expiry] of the current certificate is logged in time.

pub(super) mod expiry;

use std::time::Duration;

use tokio::signal::unix::{SignalKind, signal};

use self::expiry::Expiry;
use super::NodeError;
use super::files::{warnings, with_causes};
use super::web_certificate::WebCertificate;
use quorate_domain::node::name::NodeName;
use quorate_runtime::clock::Clock;
use quorate_runtime::config::settings::{NodeSettings, TlsFiles};
use quorate_runtime::supervisor::Supervisor;
use quorate_runtime::telemetry::{event, metrics};
use quorate_transport::tls::{self, Authority, Identity};
use quorate_transport::{TlsError, certificate};

/// Interval at which the certificate files are checked.
const POLL_INTERVAL: Duration = Duration::from_secs(10);

/// The node's certificate, its files, and what was logged about them.
pub(super) struct Certificate {
    files: TlsFiles,
    name: NodeName,
    identity: Identity,
    authority: Authority,
    clock: Clock,
    /// Content of the files when the certificate was loaded from them.
    taken: Option<Content>,
    /// Content that was invalid, and the number of attempts.
    refused: Option<(Option<Content>, u32)>,
    expiry: Expiry,
    /// The one for browsers, if it is another one.
    web: Option<WebCertificate>,
}

/// The bytes of the certificate, its key and the authorities.
type Content = [Vec<u8>; 3];

impl Certificate {
    /// Loads the files that the settings name, or those generated for a node without any.
    pub(super) fn load(
        settings: &NodeSettings,
        clock: Clock,
    ) -> Result<(Self, Authority), NodeError> {
        let files = match &settings.tls {
            Some(files) => files.clone(),
            None => certificate::generated(&settings.dir, &settings.name)?,
        };
        let taken = content(&files);
        let (authority, identity) = tls::load(&files)?;
        let authority = authority.with_clock(clock);
        let web = WebCertificate::load(settings, &identity, clock)?;
        for warning in warnings(settings, &files, &identity) {
            tracing::warn!(event = event::SETTING_DOUBTFUL, warning, "setting");
        }
        let name = settings.name.clone();
        let own = Self {
            files,
            name,
            identity,
            authority: authority.clone(),
            clock,
            taken,
            refused: None,
            expiry: Expiry::default(),
            web,
        };
        Ok((own, authority))
    }

    pub(super) fn identity(&self) -> &Identity {
        &self.identity
    }

    /// What browsers see.
    pub(super) fn web_identity(&self) -> &Identity {
        self.web.as_ref().map_or(&self.identity, WebCertificate::identity)
    }

    /// Follows changes of the files as long as the node runs.
    pub(super) fn follow(mut self, supervisor: &Supervisor) {
        let polling = supervisor.clone();
        // Only a node that could not take the signal would end by it.
        let mut hangups = signal(SignalKind::hangup()).ok();
        supervisor.spawn_until_stop("certificate", async move {
            let mut is_asked = false;
            loop {
                // On a blocking thread: a disk that hangs must not block other tasks.
                let check_files = move || {
                    if is_asked {
                        self.reload();
                    } else {
                        self.check_files();
                    }
                    self
                };
                match polling.blocking("certificate", check_files).await {
                    Ok(own) => self = own,
                    Err(_) => return,
                }
                let hangup = async {
                    match &mut hangups {
                        Some(hangups) => drop(hangups.recv().await),
                        None => std::future::pending().await,
                    }
                };
                is_asked = tokio::select! {
                    () = tokio::time::sleep(POLL_INTERVAL) => false,
                    () = hangup => true,
                };
            }
        });
    }

    /// Checks the files because an operator wants so, so the result is logged in any case.
    fn reload(&mut self) {
        let file = self.files.certificate.display().to_string();
        if content(&self.files) == self.taken {
            tracing::info!(event = event::HANGUP, file, "the certificate has not changed");
        }
        // An invalid certificate is logged at the second attempt.
        self.check_files();
        if self.refused.is_some() {
            self.check_files();
        }
    }

    fn check_files(&mut self) {
        let found = content(&self.files);
        if found == self.taken {
            self.refused = None;
        } else {
            self.take(found);
        }
        self.announce_end();
        if let Some(web) = &mut self.web {
            web.check(&self.identity);
        }
    }

    fn take(&mut self, found: Option<Content>) {
        let file = self.files.certificate.display();
        match self.renewed(found.as_ref()) {
            Ok((authority, identity)) => {
                self.authority.renew(&authority);
                self.identity.renew(&identity);
                tracing::info!(event = event::CERTIFICATE_RENEWED, %file, "certificate renewed");
                (self.taken, self.refused, self.expiry) = (found, None, Expiry::default());
            }
            Err(error) => {
                let before = self.refused.take().filter(|(refused, _)| *refused == found);
                let times = before.map_or(1, |(_, times)| times.saturating_add(1));
                // At the first attempt the file may be half written.
                if times == 2 {
                    let error = with_causes(&error);
                    tracing::warn!(event = event::CERTIFICATE_NOT_USABLE, %file, error, "not usable");
                }
                self.refused = Some((found, times));
            }
        }
    }

    /// What the files contain now, if the authorities accept the certificate. New authorities must accept
    /// the present one as well: the other nodes still show certificates like it.
    fn renewed(&self, found: Option<&Content>) -> Result<(Authority, Identity), TlsError> {
        let (authority, identity) = match found {
            Some(found) => {
                let [certificate, key, authorities] =
                    found.each_ref().map(|bytes| String::from_utf8_lossy(bytes));
                (Authority::from_pem(&authorities)?, Identity::from_pem(&certificate, &key)?)
            }
            // Names the file that could not be read; by now it may be readable.
            None => tls::load(&self.files)?,
        };
        let authorities = |content: &Content| content[2].clone();
        let are_new =
            found.is_none() || found.map(authorities) != self.taken.as_ref().map(authorities);
        let has_expired = self.identity.ends_at_ms().is_some_and(|end| end <= self.clock.wall_ms());
        if are_new && !has_expired {
            tls::check_identity(&self.identity, &authority, &self.name, &self.clock)?;
        }
        tls::check_identity(&identity, &authority, &self.name, &self.clock)?;
        Ok((authority, identity))
    }

    fn announce_end(&mut self) {
        if let Some(end) = self.identity.ends_at_ms() {
            let left = self.expiry.announce(self.clock, end, &self.files.certificate);
            metrics::certificate_remaining(left);
        }
    }
}

/// `None` if a file cannot be read.
fn content(files: &TlsFiles) -> Option<Content> {
    let read = |path: &std::path::Path| std::fs::read(path).ok();
    Some([read(&files.certificate)?, read(&files.key)?, read(&files.ca)?])
}

#[cfg(test)]
pub(super) mod tests {
    use std::path::Path;

    use super::*;
    use crate::check;
    use quorate_runtime::config::RunFlags;
    use quorate_transport::certificate::{Pem, make_ca, make_node, paths};

    /// Settings with certificates for a node `n1` below `dir`, and the authority.
    pub(crate) fn settings(dir: &Path) -> (NodeSettings, Pem) {
        let ca = make_ca("test").unwrap();
        let (certificate, key) = paths(dir, "ca");
        ca.store(&certificate, &key).unwrap();
        renew(dir, &ca, "n1");
        let text = "name = 'n1'\ndir = 'data'\n[client]\nlisten = '127.0.0.1:0'\n[tls]\n\
                    ca = 'ca.pem'\ncertificate = 'node.pem'\nkey = 'node.key'\n[security]\n\
                    admin_password_file = 'pw'\n";
        std::fs::write(dir.join("pw"), "secret\n").unwrap();
        let file = dir.join("node.toml");
        (NodeSettings::parse(text, &file, &RunFlags::default()).unwrap(), ca)
    }

    /// Replaces the old certificate by a new one.
    pub(crate) fn renew(dir: &Path, ca: &Pem, name: &str) {
        let made = make_node(ca, &NodeName::parse(name).unwrap(), &[]).unwrap();
        let (certificate, key) = paths(dir, "node");
        std::fs::write(certificate, made.certificate).unwrap();
        std::fs::write(key, made.key).unwrap();
    }

    #[test]
    fn a_renewed_certificate_is_taken_and_a_wrong_one_is_not() {
        let dir = tempfile::tempdir().unwrap();
        let (settings, ca) = settings(dir.path());
        let (mut own, _) = Certificate::load(&settings, Clock::system()).unwrap();
        let shown = own.identity().clone();
        let before = shown.names();
        renew(dir.path(), &ca, "n2");
        for times in 1..=3 {
            own.check_files();
            assert_eq!(own.refused.as_ref().unwrap().1, times);
        }
        assert_eq!(shown.names(), before);
        let made = make_node(&ca, &settings.name, &["n1.example".to_owned()]).unwrap();
        std::fs::write(dir.path().join("node.pem"), &made.certificate).unwrap();
        own.check_files();
        assert_eq!(shown.names(), before, "its key is missing yet");
        std::fs::write(dir.path().join("node.key"), &made.key).unwrap();
        own.check_files();
        assert!(own.refused.is_none() && shown.covers("n1.example"));
    }

    #[test]
    fn a_certificate_of_an_authority_that_is_not_in_force_is_not_shown() {
        let dir = tempfile::tempdir().unwrap();
        let (settings, _) = settings(dir.path());
        let (mut own, _) = Certificate::load(&settings, Clock::system()).unwrap();
        let other = make_ca("other").unwrap();
        std::fs::write(dir.path().join("ca.pem"), &other.certificate).unwrap();
        let made = make_node(&other, &settings.name, &["n1.example".to_owned()]).unwrap();
        std::fs::write(dir.path().join("node.pem"), &made.certificate).unwrap();
        std::fs::write(dir.path().join("node.key"), &made.key).unwrap();
        own.check_files();
        assert!(own.refused.is_some() && !own.identity().covers("n1.example"));
        // A start reads the authority again.
        check(&settings).unwrap();
        let (started, _) = Certificate::load(&settings, Clock::system()).unwrap();
        assert!(started.identity().covers("n1.example"));
    }

    /// The order in which `docs/secure/certificates.md` changes the authority.
    #[test]
    fn the_authority_is_changed_while_the_node_runs() {
        let dir = tempfile::tempdir().unwrap();
        let (settings, old) = settings(dir.path());
        let (mut own, trusted) = Certificate::load(&settings, Clock::system()).unwrap();
        let (new, file) = (make_ca("new").unwrap(), dir.path().join("ca.pem"));
        std::fs::write(&file, &new.certificate).unwrap();
        own.check_files();
        assert!(own.refused.is_some(), "other nodes show certificates of the old one");
        for (authorities, signer) in [
            (format!("{}{}", old.certificate, new.certificate), &new),
            (new.certificate.clone(), &new),
        ] {
            std::fs::write(&file, &authorities).unwrap();
            own.check_files();
            assert!(own.refused.is_none());
            renew(dir.path(), signer, "n1");
            own.check_files();
            assert!(own.refused.is_none());
            let trusts = |ca: &Pem| {
                let made = make_node(ca, &settings.name, &[]).unwrap();
                let identity = Identity::from_pem(&made.certificate, &made.key).unwrap();
                tls::check_identity(&identity, &trusted, &settings.name, &Clock::system()).is_ok()
            };
            assert_eq!(
                (trusts(&old), trusts(&new)),
                (authorities.contains(&old.certificate), true)
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_expiry_is_logged_daily_and_when_it_is_reached() {
        let dir = tempfile::tempdir().unwrap();
        let (settings, _) = settings(dir.path());
        let day = Duration::from_secs(24 * 3600);
        let end = 4_859_740_800_000;
        let clock = Clock::starting_at(end - 31 * 24 * 3600 * 1000);
        let (mut own, _) = Certificate::load(&settings, clock).unwrap();
        let mut announced = Vec::new();
        for hour in 0..24 * 33 {
            let before = own.expiry.warned;
            own.announce_end();
            if own.expiry.warned != before {
                announced.push(hour);
            }
            tokio::time::advance(day / 24).await;
        }
        let daily: Vec<i32> = (1..33).map(|day| day * 24).collect();
        assert_eq!(announced, daily);
        assert_eq!(own.expiry.warned.map(|(_, had_ended)| had_ended), Some(true));
    }
}
