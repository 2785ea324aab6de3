//! The options that belong to no listener: limits become settings, and the others are listed.

use toml::Value;

use super::conf::{ConfOption, is_among};
use crate::commands::import::translation::Translation;
use quorate_runtime::config::{NodeSettings, RunFlags};

pub(super) const NO_COUNTERPART: &str = "Quorate has no such setting";

/// Options without a setting, and why.
const LEFT_OUT: [(&str, &str); 9] = [
    (
        "autosave_interval autosave_on_changes persistence persistence_file persistence_location retained_persistence",
        "a node always stores its state, but the retained messages and sessions in mosquitto.db are not imported",
    ),
    (
        "connection_messages log_dest log_facility log_timestamp log_timestamp_format log_type websockets_log_level",
        "a node logs to standard error; see telemetry.log_filter",
    ),
    ("pid_file user", "leave this to the service manager that starts the node"),
    (
        "max_packet_size message_size_limit",
        "a payload can have up to 1 MiB, and no setting changes that",
    ),
    ("memory_limit", "a node plans its memory by limits.memory_bytes"),
    (
        "connection",
        "a node opens no bridges; let the other broker connect to it, or keep Mosquitto for this bridge",
    ),
    (
        "max_inflight_messages",
        "a node slows a fast publisher down, whereas mqtt.receive_maximum would disconnect libraries that ignore it",
    ),
    ("include_dir", "Mosquitto ignores it in an included file"),
    (
        "allow_duplicate_messages allow_zero_length_clientid auth_plugin_deny_special_chars auto_id_prefix \
         check_retain_source enable_control_api global_max_clients max_inflight_bytes packet_buffer_size plugin_load \
         psk_file queue_qos0_messages retain_available retain_expiry_interval retry_interval set_tcp_nodelay store_clean_interval \
         sys_interval upgrade_outgoing_qos websockets_headers_size",
        NO_COUNTERPART,
    ),
];
/// The options of a bridge, which the note on its `connection` covers. Some have a password.
const OF_BRIDGE: &str = "address addresses cleansession clientid idle_timeout keepalive_interval local_cleansession \
    local_clientid local_password local_username notification_topic notifications notifications_local_only password \
    remote_clientid remote_password remote_username restart_timeout round_robin start_type threshold topic \
    try_private username";
/// The beginnings of further options of bridges and of plugins.
const COVERED: [&str; 3] = ["bridge_", "auth_opt_", "plugin_opt_"];
/// The units of `persistent_client_expiration`, in seconds.
const UNITS: [(char, u64); 6] =
    [('s', 1), ('h', 3_600), ('d', 86_400), ('w', 604_800), ('m', 2_592_000), ('y', 31_536_000)];

pub(super) fn translate(options: &[ConfOption], to: &mut Translation) -> anyhow::Result<()> {
    for option in options {
        match option.key.as_str() {
            "max_keepalive" => set(option, "mqtt.keep_alive_max", seconds(option.number()?), to),
            "max_queued_messages" => {
                set(option, "mqtt.queued_messages_max", limit(option, 1_000_000)?.into(), to);
            }
            "max_queued_bytes" => {
                let bytes = format!("{}B", limit(option, 1 << 40)?);
                set(option, "mqtt.queued_bytes_max", bytes.into(), to);
            }
            "global_max_connections" => {
                set(option, "limits.connections", option.number()?.into(), to)
            }
            "persistent_client_expiration" => {
                set(option, "mqtt.session_expiry_max", expiration(option)?, to);
            }
            key if is_among(key, OF_BRIDGE) || COVERED.iter().any(|it| key.starts_with(it)) => {}
            key => {
                // It may be a misspelled acl_file.
                let Some((_, why)) = LEFT_OUT.iter().find(|(keys, _)| is_among(key, keys)) else {
                    let key: String = key.chars().take(40).collect();
                    let problem = format!(
                        "{key:?} is not an option of Mosquitto; correct or remove the line"
                    );
                    return Err(option.place.refuse(problem));
                };
                option.leave_out(*why, to);
            }
        }
    }
    Ok(())
}

/// Sets a limit, or lists the option if its value is outside the range of the setting.
pub(super) fn set(option: &ConfOption, key: &'static str, value: Value, to: &mut Translation) {
    let line = format!("{key} = {value}");
    match NodeSettings::parse(&line, "node.toml".as_ref(), &RunFlags::default()) {
        Ok(_) => to.set(&option.place, key, value),
        Err(error) => option.leave_out(error.to_string(), to),
    }
}

/// In Mosquitto 0 means no limit, so it becomes the `largest` value of the setting.
fn limit(option: &ConfOption, largest: i64) -> anyhow::Result<i64> {
    option.number().map(|number| if number == 0 { largest } else { number })
}

/// In the largest unit that needs no fraction.
fn seconds(count: impl Into<i128>) -> Value {
    let count: i128 = count.into();
    let mut units = [("d", 86_400_i128), ("h", 3_600), ("m", 60)].into_iter();
    let (unit, length) =
        units.find(|(_, length)| count > 0 && count % *length == 0).unwrap_or(("s", 1));
    format!("{}{unit}", count / length).into()
}

fn expiration(option: &ConfOption) -> anyhow::Result<Value> {
    let found = UNITS.iter().find_map(|(unit, length)| {
        option.word().strip_suffix(*unit)?.parse::<u64>().ok()?.checked_mul(*length)
    });
    found.map(seconds).ok_or_else(|| option.expected("a number with the unit h, d, w, m or y"))
}
