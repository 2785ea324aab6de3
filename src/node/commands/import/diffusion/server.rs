//! `Server.xml`: the name, and the order of authentication handlers.

use super::xml::Element;
use crate::commands::import::source::Place;
use crate::commands::import::translation::Translation;
use quorate_domain::node::name::NodeName;
use quorate_domain::security::store::SYSTEM_HANDLER;

const SYSTEM: &str = "system-authentication-handler";
const CONTROL: &str = "control-authentication-handler";
const CLASS: &str = "authentication-handler";

#[derive(Debug, Default)]
pub(super) struct Server {
    name: Option<(String, Place)>,
    pub(super) handlers: Option<(Vec<String>, Place)>,
}

pub(super) fn read(root: Element<'_>, to: &mut Translation) -> anyhow::Result<Server> {
    let mut server = Server::default();
    if let Some(name) = root.find("server-name")? {
        server.name = Some((name.text()?, name.place()));
    }
    let Some(list) = root.find("security/authentication-handlers")? else { return Ok(server) };
    let mut names = Vec::new();
    for handler in list.children(&[SYSTEM, CONTROL, CLASS]) {
        match (handler.name(), handler.attribute("handler-name")) {
            (SYSTEM, _) => names.push(SYSTEM_HANDLER.to_owned()),
            (CONTROL, None | Some("" | SYSTEM_HANDLER)) => {
                return Err(handler.refuse("it needs a handler-name other than \"system\""));
            }
            (CONTROL, Some(name)) => names.push(name.to_owned()),
            _ => {
                handler.skip();
                let why = "a node runs no Java classes, so later handlers may allow clients that this one denied";
                to.note(&handler.place(), format!("<{CLASS}> is left out"), why);
            }
        }
    }
    Ok(Server { handlers: Some((names, list.place())), ..server })
}

impl Server {
    /// Sets the node's name: the chosen one, or the server's in the letters that are legal.
    pub(super) fn name(&self, chosen: Option<&NodeName>, to: &mut Translation) -> NodeName {
        let (written, place) = match (chosen, &self.name) {
            (Some(name), _) => (name.as_str(), Place::of("--name")),
            (None, Some((name, place))) => (name.as_str(), place.clone()),
            (None, None) => ("", Place::of("Server.xml")),
        };
        let legal = written.replace(|letter: char| !letter.is_ascii_alphanumeric(), "-");
        let name = NodeName::parse(&legal.trim_matches('-').to_ascii_lowercase());
        let name = name.or_else(|_| NodeName::parse("n1")).expect("n1 is a legal name");
        if name.as_str() != written {
            let why =
                "each node needs another name, of a-z, 0-9 and hyphens; choose it with --name";
            to.note(&place, format!("the name is {name}"), why);
        }
        to.set(&place, "name", name.as_str());
        name
    }
}
