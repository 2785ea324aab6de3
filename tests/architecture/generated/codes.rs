//! The pages of error codes and of log messages. The first digit of a code is its area.

use quorate::client::ErrorCode;
use quorate::telemetry::event;

use super::{check, markdown, table};

const ERRORS: &str = "# Error codes

The client libraries, the `quorate` command and the HTTP API all report errors with the codes on this page. The Rust and
JavaScript clients also provide the name of each error. See also the [exit codes](#exit-codes), and the
[log messages](messages.md) for codes such as Q-305.

**Error codes are not HTTP status codes.** For example, `AnonymousRefused` (403) comes with HTTP status 401.

If the advice for an error starts with *Retry*, the error is transient. The client libraries retry automatically. Over
HTTP, the `Retry-After` header says when to retry.

Most errors of the [protocol](protocol.md) concern only authors of client libraries.";

const EXIT_CODES: &str = "## Exit codes

In this table, *client commands* are the `quorate` commands that connect to a cluster.

| exit code | command | meaning |
|---|---|---|
| 0 | any | The command succeeded, or stopped cleanly. |
| 0 | `run` | The node was removed from the cluster. |
| 1 | any | The command failed. The error message gives the reason. |
| 1 | `cluster status` | The cluster has no quorum. |
| 2 | any | The command line, configuration or profile is invalid, or refers to a wrong file or address. |
| 3 | client commands | The credentials or certificates were refused, or the session ended. |
| 4 | client commands | No node was reachable, or none answered before the timeout (`--reconnect-timeout`). |
| 70 | `run` | A flush to disk failed, or a part of the node panicked. |
| 73 | `run`, `log` | The storage is corrupted, or the data directory was deleted while the node was running. |
| 75 | `run` | The quorum was lost for 2 s, and `cluster.on_quorum_loss` is `shutdown`. |
| 78 | `run` | The node cannot be a member of this cluster, for one of the reasons below. |
| 78 | commands that read a data directory or a backup | The data comes from a newer release. |
| 130 | client commands | The command was interrupted with Ctrl-C before it finished. |

Commands that are meant to run until you press Ctrl-C exit with code 0.

A node exits with code 78 for these reasons:

- Its name is already in use.
- Its data directory belongs to another cluster.
- Its data directory is a copy, or is outdated.
- The cluster requires a newer version of Quorate.
- Its `[replication]` settings differ from the cluster's.";

const ERROR_AREAS: &[(char, &str)] = &[
    ('1', "Protocol"),
    ('2', "Sessions"),
    ('3', "Topics"),
    ('4', "Security"),
    ('5', "Cluster"),
    ('6', "Requests to other clients"),
    ('7', "Metrics, session trees and remote servers"),
];

const MESSAGES: &str = "# Log messages

A node writes log lines to standard error. Each line that matters to an operator has a code, such as Q-305, in its field
`event`. Look up that code on this page to see what happened and what to do. For the errors that clients receive, see
[Error codes](errors.md).

*The log* is the replicated record of all changes, not these lines. [Concepts](../start/concepts.md#terms) and the
[glossary](glossary.md) explain the other terms.";

const MESSAGE_AREAS: &[(char, &str)] = &[
    ('0', "Startup, shutdown and diagnostics"),
    ('1', "Storage"),
    ('2', "Consensus and membership"),
    ('3', "Network and peers"),
    ('4', "Clients and remote servers"),
    ('5', "Security"),
];

/// A page with a table for each area. Each row begins with its code, and the rows are sorted by their codes.
fn by_area(
    introduction: &str,
    areas: &[(char, &str)],
    columns: &[&str],
    rows: &[String],
) -> Vec<String> {
    let area = |row: &String| row.chars().find(char::is_ascii_digit);
    let mut blocks = vec![introduction.to_owned()];
    for rows in rows.chunk_by(|one, next| area(one) == area(next)) {
        let heading = areas.iter().find(|(digit, _)| Some(*digit) == rows.first().and_then(area));
        let (_, heading) = heading.expect("each area has a heading");
        blocks.extend([format!("## {heading}"), table(columns, rows.iter().cloned())]);
    }
    blocks
}

#[test]
fn the_page_of_errors_is_up_to_date() {
    let row = |code: &ErrorCode| {
        let number = code.number();
        let remedy = code.remedy();
        assert!(!remedy.is_empty(), "{code:?} needs a remedy");
        assert_eq!(remedy.starts_with("Retry"), code.is_transient(), "{code:?}");
        let meaning = markdown(&code.to_string().replace(&format!(" ({number})"), ""));
        format!("| {number} | `{code:?}` | {meaning} | {remedy} |")
    };
    let errors = ErrorCode::ALL.iter().filter(|code| **code != ErrorCode::None);
    let rows: Vec<String> = errors.map(row).collect();
    let mut blocks =
        by_area(ERRORS, ERROR_AREAS, &["code", "name", "meaning", "what to do"], &rows);
    blocks.push(EXIT_CODES.to_owned());
    check("errors.md", "src/protocol/error_code.rs", &blocks);
}

#[test]
fn the_page_of_log_messages_is_up_to_date() {
    let row = |event::Description { code, meaning, remedy }: &event::Description| {
        assert!(!remedy.is_empty(), "{code} needs a remedy");
        format!("| {code} | {} | {remedy} |", markdown(meaning))
    };
    let rows: Vec<String> = event::ALL.iter().map(row).collect();
    let blocks = by_area(MESSAGES, MESSAGE_AREAS, &["code", "what happened", "what to do"], &rows);
    check("messages.md", "src/runtime/telemetry/event.rs", &blocks);
}
