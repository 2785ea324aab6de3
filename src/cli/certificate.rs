//! `quorate cert`: the authority, nodes, clients.

use std::path::{Path, PathBuf};

use anyhow::Context as _;
use clap::Subcommand;
use serde_json::json;

use quorate_domain::node::name::NodeName;
use quorate_runtime::clock::{Clock, wall_time_text};
use quorate_runtime::supervisor::ExitCode;
use quorate_transport::certificate::{self, Pem, Summary};

use super::failure::Failure;
use super::output;

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  quorate cert ca --dir pki
  quorate cert node n1 --host n1.example.org --dir pki
  quorate cert web n1 --host n1.example.org --dir pki
  quorate cert client alice --dir pki
  quorate cert list pki

Private keys are readable only by their owner. Existing files are never overwritten.")]
pub struct Arguments {
    #[command(subcommand)]
    command: Subcommands,
}

#[derive(Debug, Subcommand)]
enum Subcommands {
    /// Create the cluster's certificate authority (CA): DIR/ca.pem and DIR/ca.key.
    Ca {
        /// The output directory.
        #[arg(long, default_value = ".")]
        dir: PathBuf,
        /// A human-readable name for the CA.
        #[arg(long, default_value = "Quorate CA")]
        name: String,
        /// Print one JSON object.
        #[arg(long)]
        json: bool,
    },
    /// Create a node certificate: DIR/NAME.pem and DIR/NAME.key.
    Node {
        /// The node's name.
        name: NodeName,
        /// The host names and addresses at which clients reach the node, in addition to localhost.
        #[arg(long = "host")]
        hosts: Vec<String>,
        #[command(flatten)]
        signer: Signer,
    },
    /// Create a node's certificate for browsers: DIR/NAME.web.pem and DIR/NAME.web.key.
    ///
    /// Use the files for the settings web.certificate and web.key. The certificate is valid for 823 days, because
    /// browsers reject certificates with longer lifetimes.
    Web {
        /// The node's name.
        name: NodeName,
        /// The host names and addresses at which browsers reach the node, in addition to localhost.
        #[arg(long = "host")]
        hosts: Vec<String>,
        #[command(flatten)]
        signer: Signer,
    },
    /// List certificates and their expiry dates, earliest first.
    List {
        /// Certificate files, or directories that contain .pem files. The default is the current directory.
        paths: Vec<PathBuf>,
        /// Print one JSON object.
        #[arg(long)]
        json: bool,
    },
    /// Create a client certificate for mTLS: DIR/PRINCIPAL.pem and DIR/PRINCIPAL.key.
    ///
    /// Nodes with client.certificates = true accept the certificate instead of a password.
    Client {
        /// The principal, which becomes the certificate's subject.
        principal: String,
        #[command(flatten)]
        signer: Signer,
    },
}

#[derive(Debug, clap::Args)]
struct Signer {
    /// The output directory.
    #[arg(long, default_value = ".")]
    dir: PathBuf,
    /// The directory that contains ca.pem and ca.key. The default is the value of --dir.
    #[arg(long)]
    ca: Option<PathBuf>,
    /// Print one JSON object.
    #[arg(long)]
    json: bool,
}

pub fn run(arguments: Arguments) -> anyhow::Result<ExitCode> {
    match arguments.command {
        Subcommands::Ca { dir, name, json } => {
            store(&certificate::make_ca(&name)?, &dir, "ca", json)
        }
        Subcommands::Node { name, hosts, signer } => {
            let made = certificate::make_node(&signer.authority()?, &name, &hosts)?;
            signer.store(&made, name.as_str())
        }
        Subcommands::Web { name, hosts, signer } => {
            let local = ["localhost", "127.0.0.1", "::1"].map(str::to_owned);
            let hosts: Vec<String> = hosts.into_iter().chain(local).collect();
            let now_ms = Clock::system().wall_ms();
            let made = certificate::make_web(&signer.authority()?, &hosts, now_ms)?;
            signer.store(&made, &format!("{name}.web"))
        }
        Subcommands::List { paths, json } => list(&paths, json),
        Subcommands::Client { principal, signer } => {
            let is_file_name = !principal.is_empty() && !principal.contains(['/', '\0']);
            if !is_file_name {
                return Err(Failure::usage(format!("{principal:?} cannot be used as a file name")));
            }
            let made = certificate::make_client(&signer.authority()?, &principal)?;
            signer.store(&made, &principal)
        }
    }
}

impl Signer {
    /// The files of the authority: its certificate and its key.
    fn files(&self) -> (PathBuf, PathBuf) {
        certificate::paths(self.ca.as_ref().unwrap_or(&self.dir), "ca")
    }

    fn authority(&self) -> anyhow::Result<Pem> {
        let (certificate, key) = self.files();
        Pem::load(&certificate, &key).map_err(|error| {
            Failure::usage(format!("{error}; create a CA with `quorate cert ca` first"))
        })
    }

    /// Stores a certificate that the authority has signed, and warns if the authority ends first.
    fn store(&self, made: &Pem, name: &str) -> anyhow::Result<ExitCode> {
        let code = store(made, &self.dir, name, self.json)?;
        let (signed, _) = certificate::paths(&self.dir, name);
        if let Some(warning) = earlier_end(&self.files().0, &signed) {
            output::note(warning);
        }
        Ok(code)
    }
}

/// A warning if the authority in one file ends before the certificate in the other.
fn earlier_end(authority: &Path, signed: &Path) -> Option<String> {
    let end_ms = |file: &Path| Some(certificate::summaries(file).ok()?.first()?.ends_at_ms);
    let authority_ms = end_ms(authority)?;
    (authority_ms < end_ms(signed)?).then(|| {
        format!(
            "the CA {} expires earlier, on {}: renew it before that day, or programs that check its dates \
             will reject this certificate",
            authority.display(),
            date(authority_ms)
        )
    })
}

fn store(made: &Pem, dir: &Path, name: &str, json: bool) -> anyhow::Result<ExitCode> {
    std::fs::create_dir_all(dir).with_context(|| format!("cannot create {}", dir.display()))?;
    let (certificate, key) = certificate::paths(dir, name);
    if let Some(there) = [&certificate, &key].into_iter().find(|path| path.exists()) {
        let there = there.display();
        let text = format!("{there} already exists; remove or rename it, or use a different --dir");
        return Err(Failure::with(ExitCode::FAILED, text));
    }
    made.store(&certificate, &key)?;
    let ends = certificate::summaries(&certificate)?.first().map(|one| date(one.ends_at_ms));
    let (certificate, key) = (certificate.display().to_string(), key.display().to_string());
    if json {
        output::json(&json!({ "certificate": certificate, "key": key, "valid_until": ends }));
    } else {
        output::line(format!("{certificate}\n{key}"));
        output::note(format!("valid until {}", ends.unwrap_or_default()));
    }
    Ok(ExitCode::DONE)
}

/// The day of a wall time, as 2026-12-31.
fn date(wall_time_ms: u64) -> String {
    let text = wall_time_text(wall_time_ms);
    text.split('T').next().unwrap_or(&text).to_owned()
}

fn list(paths: &[PathBuf], json: bool) -> anyhow::Result<ExitCode> {
    let here = [PathBuf::from(".")];
    let mut found = Vec::new();
    for path in if paths.is_empty() { &here[..] } else { paths } {
        if !path.is_dir() {
            let summaries = certificate::summaries(path)?;
            found.extend(summaries.into_iter().map(|summary| (path.clone(), summary)));
            continue;
        }
        let files = std::fs::read_dir(path);
        let files = files.with_context(|| format!("cannot read {}", path.display()))?;
        for file in files.flatten().map(|file| file.path()) {
            let is_pem = file.extension().is_some_and(|extension| extension == "pem");
            // Others may keep other things in such files.
            let summaries = if is_pem { certificate::summaries(&file).ok() } else { None };
            let summaries = summaries.into_iter().flatten();
            found.extend(summaries.map(|summary| (file.clone(), summary)));
        }
    }
    found.sort_by(|(one, a), (other, b)| (a.ends_at_ms, one).cmp(&(b.ends_at_ms, other)));
    if json {
        let object = |(file, summary): &(PathBuf, Summary)| {
            json!({
                "file": file.display().to_string(), "for": summary.purpose.as_str(),
                "subject": summary.subject, "valid_until": date(summary.ends_at_ms),
            })
        };
        let all: Vec<_> = found.iter().map(object).collect();
        output::json(&json!({ "certificates": all }));
    } else {
        let row = |(file, summary): &(PathBuf, Summary)| {
            let (file, purpose) = (file.display().to_string(), summary.purpose.as_str().to_owned());
            vec![date(summary.ends_at_ms), file, purpose, summary.subject.clone()]
        };
        let rows: Vec<_> = found.iter().map(row).collect();
        output::lines(&output::table(&["valid until", "file", "for", "subject"], &rows));
    }
    Ok(ExitCode::DONE)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_authority_that_ends_before_the_certificate_is_warned_of() {
        let dir = tempfile::tempdir().unwrap();
        let stored = |name: &str, made: &Pem| {
            let (file, key) = certificate::paths(dir.path(), name);
            made.store(&file, &key).unwrap();
            file
        };
        let ca = certificate::make_ca("test").unwrap();
        let node = certificate::make_node(&ca, &NodeName::parse("n1").unwrap(), &[]).unwrap();
        // In place of a short-lived authority: made in November 2023, for 823 days.
        let short = certificate::make_web(&ca, &["a".to_owned()], 1_700_000_000_000).unwrap();
        let (ca, node, short) = (stored("ca", &ca), stored("n1", &node), stored("short", &short));
        assert_eq!(earlier_end(&ca, &node), None);
        assert_eq!(earlier_end(&ca, &short), None);
        let warning = earlier_end(&short, &node).unwrap();
        assert!(warning.contains("expires earlier, on 2026-02-"), "{warning}");
    }
}
