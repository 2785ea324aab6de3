//! Ranges in `cluster.seeds`: `10.0.0.3-7:7401` is five addresses.

use toml::Value;

use super::error::ConfigError;

const KEY: &str = "cluster.seeds";

/// Replaces each range by its addresses. Everything else is left for the type of the setting to check.
pub(super) fn expanded(seeds: &[Value]) -> Result<Vec<Value>, ConfigError> {
    let mut addresses = Vec::with_capacity(seeds.len());
    for seed in seeds {
        match seed.as_str().filter(|text| has_range(text)) {
            None => addresses.push(seed.clone()),
            Some(text) => {
                let range = range_of(text).ok_or_else(|| ConfigError::Value {
                    key: KEY,
                    value: text.to_owned(),
                    limit: "one range, in the last number of an IPv4 address".to_owned(),
                    fix: "write the lower number first, both from 0 to 255, as in 10.0.0.3-7:7401",
                })?;
                addresses.extend(range.map(Value::from));
            }
        }
    }
    Ok(addresses)
}

/// Whether a host consists of numbers and has a hyphen: no DNS name does.
fn has_range(text: &str) -> bool {
    let host = text.rsplit_once(':').map_or(text, |(host, _)| host);
    host.contains('-') && host.bytes().all(|byte| byte.is_ascii_digit() || b".-".contains(&byte))
}

/// The addresses of a range; `None` if the text is none.
pub fn range_of(text: &str) -> Option<impl Iterator<Item = String> + use<>> {
    let (host, port) = text.rsplit_once(':')?;
    let (network, last) = host.rsplit_once('.')?;
    let (from, to) = last.split_once('-')?;
    let (from, to): (u8, u8) = (from.parse().ok()?, to.parse().ok()?);
    let is_address = format!("{network}.0").parse::<std::net::Ipv4Addr>().is_ok();
    let (network, port) = (network.to_owned(), port.to_owned());
    (is_address && from <= to)
        .then(|| (from..=to).map(move |last| format!("{network}.{last}:{port}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_become_addresses_and_names_stay() {
        let seeds = ["203.0.113.3-5:7401", "n-1.example:7401", "10.0.0.9:1", "7-7.example:2"];
        let addresses = expanded(&seeds.map(Value::from)).unwrap();
        let addresses: Vec<&str> = addresses.iter().filter_map(Value::as_str).collect();
        let range = ["203.0.113.3:7401", "203.0.113.4:7401", "203.0.113.5:7401"];
        assert_eq!(addresses, [&range[..], &seeds[1..]].concat());
    }

    #[test]
    fn malformed_ranges_are_named() {
        for wrong in [
            "10.0.0.7-3:7401",
            "10.0.0.1-300:7401",
            "10.0.1-2.1-2:7401",
            "10.0.0.1-2-3:7401",
            "7-3:7401",
            "10.0.0.3-7",
            "10.0.0.-7:1",
            "300.0.0.1-2:7401",
        ] {
            let error = expanded(&[wrong.into()]).unwrap_err().to_string();
            assert!(error.contains(wrong) && error.contains("cluster.seeds"), "{error}");
        }
    }
}
