//! Tickets that a backend requests for one of its users, and the sessions that tickets open.
//!
//! The user `ann` of the backend `shop` is the principal `shop:ann`, so a backend can name neither a principal of the rules
//! nor a user of somebody else. The session has only the requested roles, each of which the rules must let the backend give.
//! The backend is a stored principal, so that the rules know these names, and no authentication handler can give them.
//! All of this is checked when the ticket is issued, and again whenever it is used.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use minicbor::{Decode, Encode};
use serde::de::Error as _;
use serde::{Deserialize, Deserializer};
use serde_json::Value;
use tokio::time::Instant;

use crate::WebContext;
use crate::credentials::ticket_calls::check_revocation;
use crate::credentials::ticket_lists::TopicLists;
use crate::problem::Problem;
use quorate_domain::limits::{
    LIST_ELEMENTS_MAX, PRINCIPAL_BYTES_MAX, PROPERTIES_MAX, PROPERTY_BYTES_MAX, ROLES_MAX,
};
use quorate_domain::machine::Machine;
use quorate_domain::security::store::SecurityStore;
use quorate_domain::session::lists::check_list;
use quorate_domain::session::profile::{EXPIRY_TIME, ProfileChange, normalized};
use quorate_gateway::session::credentials::authenticate::{Authenticated, authenticate, catch_up};
use quorate_gateway::session::open::{self, ClientAddress, Front, Opened};
use quorate_gateway::session::refusal::OpenRefused;
use quorate_gateway::session::service::End;
use quorate_protocol::ErrorCode;
use quorate_protocol::handshake::Hello;

/// Properties that one ticket gives. The others of a session are left to the cluster and to the client.
const TICKET_PROPERTIES_MAX: usize = PROPERTIES_MAX / 2;

/// The body of a request for a user's ticket.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Request {
    user: String,
    roles: BTreeSet<String>,
    #[serde(default, deserialize_with = "texts_and_lists")]
    properties: BTreeMap<String, String>,
    #[serde(default)]
    lists_from: BTreeMap<String, String>,
    valid_ms: Option<u64>,
}

/// Reads properties, of which a list becomes its JSON text.
fn texts_and_lists<'de, D: Deserializer<'de>>(
    from: D,
) -> Result<BTreeMap<String, String>, D::Error> {
    let text = |(key, value): (String, Value)| match value {
        Value::String(text) => Ok((key, text)),
        Value::Array(_) => Ok((key, value.to_string())),
        _ => Err(D::Error::custom("a property must be a string or a list")),
    };
    BTreeMap::<String, Value>::deserialize(from)?.into_iter().map(text).collect()
}

/// The user for whom a backend has requested a ticket.
#[derive(Debug, Clone, PartialEq, Eq, Default, Encode, Decode)]
#[cbor(map)]
pub(crate) struct TicketUser {
    /// Without the name of the backend.
    #[n(0)]
    pub(crate) name: String,
    /// Sorted.
    #[n(1)]
    roles: Vec<String>,
    #[n(2)]
    properties: BTreeMap<String, String>,
    /// The end of the user's session, in milliseconds since 1970.
    #[n(3)]
    until_ms: Option<u64>,
    /// The backend's credentials are checked as coming from here, so that limits on guesses at the user's address
    /// neither affect them nor are relaxed by them.
    #[n(4)]
    backend_address: String,
    /// The newest entry of the log that the issuing node knew. A later revocation of the user makes the ticket invalid.
    #[n(5)]
    pub(crate) seen: u64,
    #[n(6)]
    lists: Option<TopicLists>,
}

impl TicketUser {
    /// The user that the body of a request names; `None` if the body is empty or `{}`. Any other body has to name a user
    /// completely: a mistake in it must not result in a ticket with the backend's own permissions.
    ///
    /// # Errors
    /// [`Problem`] says what is wrong with the body.
    pub(crate) fn read(
        body: &[u8],
        backend: SocketAddr,
        now_ms: u64,
    ) -> Result<Option<Self>, Problem> {
        let visible: Vec<u8> =
            body.iter().copied().filter(|byte| !byte.is_ascii_whitespace()).take(3).collect();
        if visible.is_empty() || visible == b"{}" {
            return Ok(None);
        }
        let malformed = |reason: String| {
            Problem::new(
                ErrorCode::Malformed,
                format!(
                    "the request for a ticket is invalid: {reason}; the body names a user and its roles"
                ),
            )
        };
        let request: Request =
            serde_json::from_slice(body).map_err(|error| malformed(error.to_string()))?;
        request.check().map_err(malformed)?;
        let Request { user, roles, properties, lists_from, valid_ms } = request;
        let properties = properties.into_iter().map(|(key, value)| {
            let value = normalized(&key, &value);
            (key, value)
        });
        Ok(Some(Self {
            name: user,
            roles: roles.into_iter().collect(),
            properties: properties.collect(),
            until_ms: valid_ms.map(|ms| now_ms.saturating_add(ms)),
            backend_address: backend.to_string(),
            seen: 0,
            lists: (!lists_from.is_empty()).then_some(TopicLists(lists_from)),
        }))
    }

    /// Who the user of this backend is. A node catches up with the leader before it refuses, since the rule may be new.
    ///
    /// # Errors
    /// [`OpenRefused`]: the backend may not issue this ticket.
    pub(crate) async fn identify(
        &self,
        web: &WebContext,
        backend: &Authenticated,
    ) -> Result<Authenticated, OpenRefused> {
        let decide = || {
            let view = web.gateway.replication.view();
            let lists = self.lists_in(web, &view, backend)?;
            let user = self.granted_by(view.configuration().security().store(), backend, &lists)?;
            let revocation = view.configuration().logins().revocation(&user.principal);
            if revocation.is_some_and(|record| record.is_blocked) {
                return Err(format!("the name {:?} is blocked", user.principal));
            }
            Ok::<_, String>(user)
        };
        if let Ok(user) = decide() {
            return Ok(user);
        }
        Box::pin(catch_up(&web.gateway)).await?;
        decide().map_err(|text| OpenRefused::new(ErrorCode::PermissionDenied, text))
    }

    /// Opens the user's session. `hello` has the credentials of the backend.
    ///
    /// # Errors
    /// [`OpenRefused`], also if the backend could no longer request the ticket.
    pub(crate) async fn open(
        &self,
        web: &WebContext,
        client: &ClientAddress,
        hello: &Hello,
        front: Front,
        deadline: Instant,
    ) -> Result<Opened, OpenRefused> {
        // The visitor learns nothing about the backend.
        let hidden = |refusal: OpenRefused| match refusal.code.is_transient() {
            true => OpenRefused { text: "the ticket cannot be checked now".to_owned(), ..refusal },
            false => {
                let text = "the backend that requested the ticket may no longer issue it; request a new ticket to learn the cause";
                OpenRefused::bad_credentials(text)
            }
        };
        if self.until_ms.is_some_and(|until_ms| until_ms <= web.gateway.clock.wall_ms()) {
            let text = "the lifetime that the ticket gives is over; request a new ticket";
            return Err(OpenRefused::bad_credentials(text));
        }
        let address = self.backend_address.parse();
        let from = web
            .client(address.map_err(|_| OpenRefused::bad_credentials("the ticket is not valid"))?);
        let backend = Box::pin(authenticate(&web.gateway, &from, &hello.credentials)).await;
        let backend = backend.map_err(hidden)?;
        let user = self.identify(web, &backend).await.map_err(hidden)?;
        // A revocation that this node has not applied yet rejects the command that opens the session.
        check_revocation(web, &user.principal, self.seen)?;
        check_revocation(web, &backend.principal, self.seen)?;
        let given = user.properties.clone();
        let opened =
            Box::pin(open::open_as(&web.gateway, client, hello, user, front, deadline)).await?;
        let lists = self.lists_in(web, &web.gateway.replication.view(), &backend);
        if !lists.is_ok_and(|lists| lists.iter().all(|(key, list)| given.get(key) == Some(list))) {
            let _nobody_reads_it = opened.session.end(End::Goodbye);
            let text = "the user's memberships changed during the login; try again";
            return Err(OpenRefused::new(ErrorCode::NotReady, text));
        }
        Ok(opened)
    }

    fn lists_in(
        &self,
        web: &WebContext,
        view: &Machine,
        backend: &Authenticated,
    ) -> Result<BTreeMap<String, String>, String> {
        let Some(lists) = &self.lists else { return Ok(BTreeMap::new()) };
        lists.read(view, &web.gateway.credentials.rights.of_client(view, backend))
    }

    fn granted_by(
        &self,
        store: &SecurityStore,
        backend: &Authenticated,
        from_topics: &BTreeMap<String, String>,
    ) -> Result<Authenticated, String> {
        // With a colon, its users' names could be those of another backend, or of an issuer.
        if backend.principal.is_empty() || backend.principal.contains(':') {
            return Err("tickets for users need a principal whose name has no colon".to_owned());
        }
        let may_give =
            |role: &String| backend.roles.iter().any(|own| store.ticket_roles(own).contains(role));
        if let Some(role) = self.roles.iter().find(|role| !may_give(role)) {
            return Err(format!("no role of this principal has {role:?} among its ticket roles"));
        }
        let principal = format!("{}:{}", backend.principal, self.name);
        if principal.len() > PRINCIPAL_BYTES_MAX {
            return Err(format!("the user's principal has more than {PRINCIPAL_BYTES_MAX} bytes"));
        }
        if store.principal(&principal).is_some() || store.split_external(&principal).is_some() {
            return Err(format!("the name {principal:?} belongs to the security rules"));
        }
        if !store.is_ticket_user(&principal) {
            return Err("tickets for users need a stored principal with ticket roles".to_owned());
        }
        // What confines the backend, such as its tenant or its expiry time, confines its users.
        let mut properties = backend.properties.clone();
        let lists = store.list_properties();
        for (key, value) in self.properties.iter().chain(from_topics) {
            if lists.contains(key.as_str()) && check_list(key, value).is_err() {
                return Err(format!(
                    "the property {key:?} must be a list of at most {LIST_ELEMENTS_MAX} names"
                ));
            }
            if properties.insert(key.clone(), value.clone()).is_some_and(|own| own != *value) {
                return Err(format!("this principal can give only its own value of {key:?}"));
            }
        }
        let own_ms = properties.get(EXPIRY_TIME).and_then(|ms| ms.parse::<u64>().ok());
        let until_ms = own_ms.into_iter().chain(self.until_ms).min();
        properties.extend(until_ms.map(|ms| (EXPIRY_TIME.to_owned(), ms.to_string())));
        Ok(Authenticated { principal, roles: self.roles.clone(), properties, seen: backend.seen })
    }
}

impl Request {
    fn check(&self) -> Result<(), String> {
        let Self { user, roles, properties, lists_from, valid_ms } = self;
        let mut properties = properties.clone();
        for (key, path) in lists_from {
            if properties.insert(key.clone(), path.clone()).is_some() {
                return Err(format!("{key:?} is in both properties and lists_from"));
            }
        }
        if user.is_empty() || user.contains(char::is_control) {
            return Err("user must be a name without control characters".to_owned());
        }
        if !(1..=ROLES_MAX).contains(&roles.len()) {
            return Err(format!("roles must have 1 to {ROLES_MAX} names"));
        }
        let is_long = properties.iter().any(|(key, value)| {
            key.len() + value.len() > PROPERTY_BYTES_MAX && check_list(key, value).is_err()
        });
        if is_long || properties.len() > TICKET_PROPERTIES_MAX {
            return Err(format!(
                "there may be {TICKET_PROPERTIES_MAX} properties of {PROPERTY_BYTES_MAX} bytes each"
            ));
        }
        if *valid_ms == Some(0) {
            return Err("valid_ms must be positive".to_owned());
        }
        let (set, add_roles) = (properties, roles.clone());
        let given = ProfileChange { set, add_roles, ..ProfileChange::default() };
        given.check().map_err(|error| error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_domain::security::script::Script;

    fn read(body: &str) -> Result<Option<TicketUser>, Problem> {
        TicketUser::read(body.as_bytes(), "127.0.0.1:1".parse().unwrap(), 1_000)
    }

    fn texts(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
        pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
    }

    #[test]
    fn only_an_empty_request_gives_the_permissions_of_the_caller() {
        for empty in ["", "\n", "{}", " { }\n"] {
            assert_eq!(read(empty), Ok(None), "{empty:?}");
        }
        for wrong in [
            "null",
            "[]",
            "{}{}",
            "user=ann",
            r#"{"user":null,"roles":null}"#,
            r#"{"user":"ann"}"#,
            r#"{"roles":["USER"]}"#,
            r#"{"user":"","roles":["USER"]}"#,
            r#"{"user":"a\n","roles":["USER"]}"#,
            r#"{"user":"ann","roles":[]}"#,
            r#"{"user":"ann","roles":["USER"],"ttl":5}"#,
            r#"{"user":"ann","roles":["USER"],"valid_ms":0}"#,
            r#"{"user":"ann","roles":["USER"],"properties":{"$Principal":"admin"}}"#,
            r#"{"user":"ann","roles":["USER"],"properties":{"$Granted":"Tenant"}}"#,
            r#"{"user":"ann","roles":["USER"],"properties":{"$ExpiryTime":"9"}}"#,
        ] {
            assert_eq!(read(wrong).unwrap_err().code, ErrorCode::Malformed, "{wrong}");
        }
    }

    #[test]
    fn a_user_is_confined_like_its_backend() {
        let rules = "set \"BACKEND\" ticket roles [\"USER\"]\nadd principal \"shop\" \"secret\" [\"BACKEND\"]";
        let script = Script::parse(rules).unwrap();
        let store = SecurityStore::defaults().changed(&script, "admin").unwrap();
        let grant = |principal: &str, fields: &str| {
            let backend = Authenticated {
                principal: principal.to_owned(),
                roles: vec!["BACKEND".to_owned()],
                properties: texts(&[("Tenant", "a"), (EXPIRY_TIME, "5000")]),
                seen: 0,
            };
            let user = read(&format!(r#"{{"user":"ann","roles":["USER"]{fields}}}"#));
            user.unwrap()
                .unwrap()
                .granted_by(&store, &backend, &BTreeMap::new())
                .ok()
                .map(|user| user.properties)
        };
        let until = |ms| Some(texts(&[("Tenant", "a"), (EXPIRY_TIME, ms)]));
        assert_eq!(grant("shop", ""), until("5000"));
        assert_eq!(grant("shop", r#","valid_ms":9000"#), until("5000"));
        assert_eq!(grant("shop", r#","valid_ms":2000,"properties":{"Tenant":"a"}"#), until("3000"));
        assert_eq!(grant("shop", r#","properties":{"Tenant":"b"}"#), None);
        assert_eq!([grant("", ""), grant("shop:bob", "")], [None, None]);
        assert_eq!(grant("known only to a handler", ""), None);
    }
}
