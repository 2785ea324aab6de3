//! `quorate topics transact`: applies a transaction from a JSON file.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use serde_json::json;

use crate::failure::Failure;
use crate::feed::encoding::{EncodingArgument, with_advice};
use crate::output;
use crate::profile::{ProfileArguments, watched};
use quorate_client::{
    Client, Detail, ErrorCode, Fetch, ReadLevel, RequestError, TopicPath, TopicType, Transaction,
    TransactionDocument,
};
use quorate_runtime::config::text_file::{self, Encoding, NotText};
use quorate_runtime::supervisor::ExitCode;

/// A document in UTF-16 has up to twice as many bytes as in UTF-8.
const FILE_BYTES_MAX: usize = 2 * TransactionDocument::BYTES_MAX;

#[derive(Debug, clap::Args)]
#[command(after_help = r#"FILE has up to 256 steps, in the same JSON as POST /v1/transactions:

  {"steps": [{"check": "shop/open", "ifValue": true},
             {"set": "stock/lamps", "value": 11, "ifVersion": "78.3"},
             {"set": "orders/91", "value": {"lamps": 1}, "ifMissing": true},
             {"remove": "carts/ann"}]}

`quorate topics get PATH --json` prints a topic's version. See docs/guides/transactions.md for all fields.

The exit code is 1 if the cluster refuses the transaction, and 2 if the file is invalid. Nothing is changed in either case."#)]
pub(super) struct Transact {
    /// A JSON file with the steps. Use - for standard input.
    file: PathBuf,
    #[command(flatten)]
    encoding: EncodingArgument,
    /// Print one JSON object. For a refused transaction, it has the error code and the failing step.
    #[arg(long)]
    json: bool,
}

pub(super) async fn run(
    profile: &ProfileArguments,
    transact: Transact,
) -> anyhow::Result<ExitCode> {
    let file = Some(transact.file.as_path()).filter(|file| *file != Path::new("-"));
    let name = file.map_or_else(|| "standard input".to_owned(), |file| file.display().to_string());
    let text = read(file, transact.encoding.encoding)
        .map_err(|error| Failure::usage(format!("cannot read {name}: {error}")))?;
    let invalid = |error| Failure::usage(format!("{name}: {error}"));
    let document = TransactionDocument::parse(&text).map_err(invalid)?;
    let applying = async |client: &Client| {
        let types = watched(client, types_of(client, &document)).await?;
        let steps = document.into_steps(|path| types.get(path).copied()).map_err(invalid)?;
        anyhow::Ok(watched(client, client.transact(&Transaction::from_wire(steps))).await)
    };
    let outcome = profile.in_session(applying).await?;
    let answered = outcome.map_err(|error| failure(error, transact.json))?;
    let (position, changed) = (answered.index.to_string(), answered.detail != Detail::Unchanged);
    output::json_or_line(
        transact.json,
        &json!({ "applied": true, "position": position, "changed": changed }),
        format!("{position} {}", if changed { "applied" } else { "unchanged" }),
    );
    Ok(ExitCode::DONE)
}

/// Reads the text of a file, or of standard input.
fn read(file: Option<&Path>, encoding: Option<&'static Encoding>) -> anyhow::Result<String> {
    let input: Box<dyn Read> = match file {
        Some(file) => Box::new(File::open(file)?),
        None => Box::new(io::stdin()),
    };
    let mut bytes = Vec::new();
    input.take(FILE_BYTES_MAX as u64 + 1).read_to_end(&mut bytes)?;
    anyhow::ensure!(
        bytes.len() <= FILE_BYTES_MAX,
        "it is too large for a transaction; split it, or use `quorate topics load`"
    );
    text_file::decode(bytes.as_slice(), encoding).map_err(|error| match NotText::of(&error) {
        Some(text) => anyhow::Error::msg(with_advice(&text)),
        None => error.into(),
    })
}

/// Looks up the types that the document omits. A topic that the principal may not read has no known type.
async fn types_of(
    client: &Client,
    document: &TransactionDocument<'_>,
) -> Result<BTreeMap<TopicPath, TopicType>, RequestError> {
    let mut types = BTreeMap::new();
    // The node then knows the topics that were just added through other nodes.
    client.ping(ReadLevel::Linearizable).await?;
    for path in document.untyped_paths() {
        let fetch = Fetch { selector: format!(">{path}"), ..Fetch::default() };
        let topic = match client.fetch(fetch, ReadLevel::Local).await {
            Err(error) if error.code() == Some(ErrorCode::PermissionDenied) => None,
            fetched => fetched?.topics.pop(),
        };
        types.extend(topic.and_then(|topic| Some((topic.path, topic.topic_type?))));
    }
    Ok(types)
}

/// Reports why there is no acknowledgement. Only a refusal proves that nothing was changed.
fn failure(error: RequestError, as_json: bool) -> anyhow::Error {
    if matches!(error, RequestError::CommandTooLarge { .. }) {
        return Failure::usage(format!("{error}; split the transaction, or use smaller values"));
    }
    let Some(code) = error.code() else { return error.into() };
    if matches!(code, ErrorCode::Forgotten | ErrorCode::Deadline | ErrorCode::Internal) {
        return Failure::with(ExitCode::TIMED_OUT, format!("the outcome is unknown: {error}"));
    }
    if as_json {
        let path = match &error {
            RequestError::StepRefused { path, .. } => Some(path),
            _ => None,
        };
        output::json(&json!({
            "applied": false, "code": code.number(), "step": error.step(), "topic": path,
            "error": error.to_string(),
        }));
    }
    anyhow::Error::new(error).context("nothing was changed")
}
