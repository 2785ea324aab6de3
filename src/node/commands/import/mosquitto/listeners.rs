//! Listeners become the node's ports.
//!
//! All ports of a cluster share one set of security rules. So the rules come from one listener, and a listener is imported only
//! if it has the same policy.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::absolute;

use super::conf::{Conf, ConfOption, Section, is_among};
use super::files::{Installation, first_word};
use super::options::{self, NO_COUNTERPART};
use crate::commands::import::source::Place;
use crate::commands::import::translation::Translation;

const DEFAULT_PORT: u16 = 1883;
/// Options that restrict who reaches a listener, or what its clients see. Without them the port would allow more.
const RESTRICTIONS: [(&str, &str); 4] = [
    ("psk_hint", "MQTT ports have no pre-shared keys"),
    ("mount_point", "MQTT ports have no mount points"),
    (
        "bind_interface",
        "a port is bound to an address; write the interface's address after the port number",
    ),
    (
        "enable_proxy_protocol",
        "the PROXY protocol needs the addresses of the proxies; list them in client.proxy_protocol",
    ),
];
/// Options with which something other than the two files decides about clients.
const FOREIGN_DECIDERS: [&str; 5] =
    ["auth_plugin", "clientid_prefixes", "global_plugin", "plugin", "plugin_use"];
/// The options of a listener that are imported, or covered by another note.
const FOLLOWED: &str = "acl_file allow_anonymous auth_plugin bind_address certfile keyfile listener \
    listener_allow_anonymous max_connections password_file plugin plugin_use port protocol require_certificate \
    socket_domain tls_version";

/// Who may connect to a listener, and what they may do.
#[derive(Debug, Clone, Copy)]
pub(super) struct Policy<'a> {
    pub(super) allows_anonymous: bool,
    pub(super) password_file: Option<&'a ConfOption>,
    pub(super) acl_file: Option<&'a ConfOption>,
    foreign_decider: Option<&'a ConfOption>,
}

/// A listener that a node can have.
#[derive(Debug)]
struct Listener<'a> {
    place: Place,
    address: SocketAddr,
    /// The setting of its kind of port.
    setting: &'static str,
    /// Certificate and key.
    tls: Option<[&'a ConfOption; 2]>,
    policy: Policy<'a>,
    options: &'a Section,
}

/// Sets the ports, and gives their policy; `None` if nobody may be let in.
pub(super) fn translate<'a>(
    conf: &'a Conf,
    installation: &Installation,
    to: &mut Translation,
) -> anyhow::Result<Option<Policy<'a>>> {
    let main = Place::of(&installation.name_of(&installation.conf));
    let mut listeners = Vec::new();
    for section in sections(conf, to) {
        listeners.extend(Listener::of(section, conf, &main, to)?);
    }
    // Devices use the port that other machines reach, and most of them log in.
    listeners.sort_by_key(|it| (it.address.ip().is_loopback(), it.policy.password_file.is_none()));
    let Some((policy, origin)) = listeners.first().map(|it| (it.policy, it.place.clone())) else {
        to.note(&main, "the rules let no client in", "no listener can be imported");
        return Ok(None);
    };
    let mut imported: Vec<&Listener<'_>> = Vec::new();
    for listener in &listeners {
        let why = match imported.iter().find_map(|other| listener.conflict_with(other)) {
            _ if !listener.policy.is_like(&policy) => format!(
                "all ports share one set of rules, which comes from the listener at {origin}, and this one has other security options"
            ),
            Some(why) => why,
            None => {
                listener.import(installation, to)?;
                imported.push(listener);
                continue;
            }
        };
        leave_out(&listener.place, why, to);
    }
    limit_connections(&imported, to)?;
    if let Some(option) = policy.foreign_decider {
        let why = format!(
            "{} may refuse what the password file and the ACL file allow; to import those alone, remove the line",
            option.key
        );
        to.note(&option.place, "the rules let no client in", why);
        return Ok(None);
    }
    if policy.password_file.is_none() {
        let why = "there is no password_file, and Quorate checks every password; add a principal for each name";
        to.note(&origin, "clients that send a user name are refused", why);
    }
    if policy.allows_anonymous && policy.acl_file.is_none() {
        let why = "Mosquitto allows them here, and there is no acl_file; check that no file is empty or missing";
        to.note(&origin, "anonymous clients may read and write all topics", why);
    } else if policy.password_file.is_some() && policy.acl_file.is_none() {
        let why = "there is no acl_file; check that no file is empty or missing";
        to.note(&origin, "every user may read and write all topics", why);
    }
    Ok(Some(policy))
}

/// The listeners that Mosquitto opens.
fn sections<'a>(conf: &'a Conf, to: &mut Translation) -> Vec<&'a Section> {
    let default = &conf.default_listener;
    if conf.listeners.is_empty() || default.contains_key("port") {
        return [default].into_iter().chain(&conf.listeners).collect();
    }
    for option in default.values() {
        option.leave_out("no listener precedes it in its file, so it applies to none of them", to);
    }
    conf.listeners.iter().collect()
}

fn leave_out(place: &Place, why: impl Into<String>, to: &mut Translation) {
    to.note(place, "the listener is left out", why);
}

/// Mosquitto limits each listener, and a node limits all its connections together.
fn limit_connections(imported: &[&Listener<'_>], to: &mut Translation) -> anyhow::Result<()> {
    let mut limits = Vec::new();
    for option in imported.iter().filter_map(|it| it.options.get("max_connections")) {
        limits.extend(Some((option, option.number()?)).filter(|(_, limit)| *limit > 0));
    }
    match limits.first() {
        Some((first, _)) if limits.len() == imported.len() => {
            let sum = limits.iter().fold(0_i64, |sum, (_, limit)| sum.saturating_add(*limit));
            options::set(first, "limits.connections", sum.into(), to);
        }
        _ => {
            let why = "limits.connections applies to all ports together, and another listener has no limit";
            limits.iter().for_each(|(option, _)| option.leave_out(why, to));
        }
    }
    Ok(())
}

impl<'a> Policy<'a> {
    fn of(section: &'a Section, conf: &'a Conf, is_local_only: bool) -> anyhow::Result<Self> {
        let option = |key: &str| section.get(key).or_else(|| conf.security.get(key));
        let password_file = option("password_file");
        let anonymous = option("listener_allow_anonymous").or_else(|| option("allow_anonymous"));
        let allows_anonymous = match anonymous {
            Some(option) => option.flag()?,
            None => is_local_only && password_file.is_none(),
        };
        // Mosquitto then refuses every client that sends no user name.
        let needs_name = is_on(section, "use_username_as_clientid")?;
        let allows_anonymous = allows_anonymous && !needs_name;
        let foreign_decider = FOREIGN_DECIDERS.into_iter().find_map(option);
        Ok(Self { allows_anonymous, password_file, acl_file: option("acl_file"), foreign_decider })
    }

    fn is_like(&self, other: &Self) -> bool {
        let values = |policy: &Self| {
            let options = [policy.password_file, policy.acl_file, policy.foreign_decider];
            options.map(|option| option.map(|option| option.value.clone()))
        };
        self.allows_anonymous == other.allows_anonymous && values(self) == values(other)
    }
}

impl<'a> Listener<'a> {
    /// `None`, with a note, if a node can have no such port.
    fn of(
        options: &'a Section,
        conf: &'a Conf,
        main: &Place,
        to: &mut Translation,
    ) -> anyhow::Result<Option<Self>> {
        let declared = options.get("listener").or_else(|| options.get("port"));
        let is_local_only = declared.is_none() && !options.contains_key("bind_address");
        let place = declared.map_or(main, |option| &option.place).clone();
        let port = match declared {
            Some(option) => option.word().parse().map_err(|_| option.expected("a port number"))?,
            None => DEFAULT_PORT,
        };
        let host = match options.get("listener") {
            Some(option) => first_word(first_word(&option.value).1).0,
            None if is_local_only => "localhost",
            None => options.get("bind_address").map_or("", ConfOption::word),
        };
        let ip = ip_of(host, options.get("socket_domain").is_some_and(|it| it.word() == "ipv6"));
        let (ip, obstacle) = match (ip, obstacle_of(options)?) {
            _ if port == 0 => (None, "a node has no Unix sockets"),
            (_, Some(obstacle)) => (None, obstacle),
            (ip, None) => (ip, "the import resolves no host names; write the IP address"),
        };
        let Some(ip) = ip else {
            leave_out(&place, obstacle, to);
            return Ok(None);
        };
        let tls = match (options.get("certfile"), options.get("keyfile")) {
            (Some(certificate), Some(key)) => Some([certificate, key]),
            (None, None) => None,
            (Some(one), None) | (None, Some(one)) => {
                return Err(one.place.refuse("give the listener both certfile and keyfile"));
            }
        };
        let setting = match (options.get("protocol").map(ConfOption::word), tls) {
            (Some("websockets"), _) => "web.listen",
            (_, Some(_)) => "mqtt.tls_listen",
            (_, None) => "mqtt.listen",
        };
        let (address, policy) =
            (SocketAddr::new(ip, port), Policy::of(options, conf, is_local_only)?);
        Ok(Some(Self { place, address, setting, tls, policy, options }))
    }

    /// Why a node cannot have both ports.
    fn conflict_with(&self, other: &Self) -> Option<String> {
        let (setting, place) = (self.setting, &other.place);
        if setting == other.setting {
            return Some(format!(
                "a node has one {setting}, which comes from the listener at {place}"
            ));
        }
        let certificates = [self.tls, other.tls].into_iter().flatten();
        let certificates: BTreeSet<_> = certificates.map(|[it, _]| it.value.as_str()).collect();
        (certificates.len() > 1).then(|| {
            format!("all TLS ports use one certificate, which comes from the listener at {place}")
        })
    }

    fn import(&self, installation: &Installation, to: &mut Translation) -> anyhow::Result<()> {
        let Self { place, address, setting, .. } = self;
        to.set(place, setting, address.to_string());
        for (option, key) in self.tls.into_iter().flatten().zip(["web.certificate", "web.key"]) {
            let path = absolute(installation.locate(option, to))?;
            let what = format!("{key} refers to {}", path.display());
            let why = "the file is not copied; keep it there and readable for the node, or move it and change the setting";
            to.note(&option.place, what, why);
            to.set(&option.place, key, path.to_string_lossy().into_owned());
        }
        if let Some(option) = self.options.get("tls_version").filter(|_| self.tls.is_some()) {
            match option.word() {
                "tlsv1.3" => to.set(&option.place, "mqtt.tls_version_min", "1.3"),
                "tlsv1.2" => {}
                _ => option.leave_out("a node accepts TLS 1.2 and 1.3", to),
            }
        }
        if *setting == "web.listen" {
            let why = "it also serves the console and the HTTP API; list the origins of web pages in web.origins";
            to.note(place, "the listener becomes the web port", why);
            match (self.tls, address.ip().is_loopback()) {
                (Some(_), _) => {}
                (None, true) => to.set(place, "web.plain", true),
                (None, false) => {
                    let why = "the web port is unencrypted only on loopback";
                    to.note(place, "its clients have to use wss://", why);
                }
            }
        }
        for option in self.options.values().filter(|option| !is_among(&option.key, FOLLOWED)) {
            let why = match is_among(&option.key, "cafile capath crlfile") {
                true => "MQTT ports accept client certificates only under a `trust authority` rule",
                false => NO_COUNTERPART,
            };
            option.leave_out(why, to);
        }
        Ok(())
    }
}

/// `None` for a host name.
fn ip_of(host: &str, is_ipv6: bool) -> Option<IpAddr> {
    let is_any = host.is_empty() || host.starts_with('#');
    match (host, is_ipv6) {
        (_, false) if is_any => Some(Ipv4Addr::UNSPECIFIED.into()),
        (_, true) if is_any => Some(Ipv6Addr::UNSPECIFIED.into()),
        ("localhost", false) => Some(Ipv4Addr::LOCALHOST.into()),
        ("localhost", true) => Some(Ipv6Addr::LOCALHOST.into()),
        _ => host.parse().ok(),
    }
}

/// Why no port of a node is like a listener with these options.
fn obstacle_of(options: &Section) -> anyhow::Result<Option<&'static str>> {
    // Without a certificate a client has no such identity, and is refused.
    let takes_identity =
        is_on(options, "use_identity_as_username")? || is_on(options, "use_subject_as_username")?;
    if is_on(options, "require_certificate")? || takes_identity && options.contains_key("certfile")
    {
        return Ok(Some(
            "it requires client certificates, which are optional on MQTT ports; accept them with a `trust authority` rule",
        ));
    }
    if options.get("protocol").is_some_and(|it| !is_among(it.word(), "mqtt websockets")) {
        return Ok(Some("its protocol is neither mqtt nor websockets"));
    }
    Ok(RESTRICTIONS.into_iter().find(|(key, _)| options.contains_key(*key)).map(|(_, why)| why))
}

/// Whether a flag that is off by default is set.
fn is_on(options: &Section, key: &str) -> anyhow::Result<bool> {
    options.get(key).map_or(Ok(false), ConfOption::flag)
}
