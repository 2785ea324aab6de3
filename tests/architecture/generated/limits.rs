//! The page of named limits.

use quorate::domain::limits::Limit;
use quorate::domain::limits::table::{Row, Scope, Source};

use super::{check, table};

const INTRODUCTION: &str = "# Named limits

When one of these limits refuses a command or a client, the error text gives its name, its value and the remedy. The metric
`quorate_limit_refusals_total` counts the refusals by name. The [error code](errors.md) is `TooMany` (208) for a command, and
`TooManySessions` (508) for a login, but `StateLimit` (515) for `session_bytes`, `TooManyKeys` (328) for `idempotency_keys`
and `QuotaExceeded` (324) for `branch_quota`.
Reads and HTTP requests get `TooManyRequests` (106), and can be repeated later. The exceptions are `http_sessions` (508),
and `logins`, `password_checks`, `http_uploads`, `http_small_uploads` and `http_value_bytes`, which give the retryable
`Overloaded` (502) after a wait. MQTT 5 clients get the reason 0x97 (Quota exceeded). The limits `buffer_bytes` and
[`socket_bytes`](../internals/overload.md#socket-buffers) disconnect clients with `Overloaded`, which is 0x89 in MQTT 5.

A *shared* limit has a [reserve for small users, backends and administrators](../secure/fair-shares.md).
[Limits](limits.md) lists the sizes of values and selectors, and the other limits that have separate error codes.";

fn line(limit: &Limit) -> String {
    let Row { name, scope, source, counts, remedy } = limit.row();
    let value = match source {
        Source::Fixed(value) if value.is_multiple_of(1 << 20) => format!("{} MiB", value >> 20),
        Source::Fixed(value) => value.to_string(),
        Source::Setting(key) => format!("`{key}`"),
        Source::FourTimes(key) => format!("4 × `{key}`"),
        Source::Rule => "[by role](../secure/fair-shares.md#limit-each-user)".to_owned(),
        Source::QueueOption(option) => format!("[`{option}`](../operate/queues.md#full-queues)"),
        Source::Quota => "[by rule](../secure/quotas.md)".to_owned(),
        Source::Files => "[by `ulimit -Hn`](limits.md#per-node)".to_owned(),
        Source::Memory => "[by memory](../operate/sizing.md#memory)".to_owned(),
    };
    let shared =
        if matches!(scope, Scope::NodePool | Scope::ClusterPool) { ", shared" } else { "" };
    format!("| `{name}` | {counts} | {scope}{shared} | {value} | {remedy} |")
}

#[test]
fn the_page_lists_every_named_limit() {
    let rows = table(
        &["name", "counts", "per", "value or setting", "remedy"],
        Limit::ALL.iter().map(line),
    );
    check("named-limits.md", "src/model/limits/table.rs", &[INTRODUCTION.to_owned(), rows]);
}
