//! `quorate sessions usage`: the principals that use the most of each shared resource.

use serde_json::Value;

use super::output;
use quorate_client::Client;
use quorate_runtime::supervisor::ExitCode;

const COLUMNS: [&str; 5] = ["resource", "principal", "used", "total", "session"];

pub(super) async fn show(client: &Client, json: bool) -> anyhow::Result<ExitCode> {
    let rows: Vec<Value> = serde_json::from_str(&client.usage().await?)?;
    if json {
        rows.iter().for_each(output::json);
    } else {
        let cells = |row: &Value| COLUMNS.map(|column| cell(row.get(column))).to_vec();
        output::lines(&output::table(&COLUMNS, &rows.iter().map(cells).collect::<Vec<_>>()));
    }
    Ok(ExitCode::DONE)
}

fn cell(value: Option<&Value>) -> String {
    match value {
        Some(Value::String(text)) if text.is_empty() => "(anonymous)".to_owned(),
        Some(Value::String(text)) => output::visible(text).into_owned(),
        other => other.map(Value::to_string).unwrap_or_default(),
    }
}
