//! From a text to statements.

mod issuer;
mod providers;
mod quota;

use super::lexer::{Token, TokenKind, tokens};
use super::{
    AnonymousPolicy, Password, Problem, Script, ScriptError, ScriptLine, Statement, Trust,
};
use crate::limits;
use crate::security::permission::Safeguard;
use crate::security::permission::{GlobalPermission, PathPermission};
use crate::security::template::PathTemplate;
use crate::selector::whole_value;
use crate::topic::path::TopicPath;

type Parsed<T> = Result<T, (usize, Problem)>;

pub(super) fn script(text: &str) -> Result<Script, ScriptError> {
    let mut statements = Vec::new();
    for (at, line) in text.lines().enumerate() {
        let line_number = at + 1;
        let error = |(column, problem)| ScriptError { line: line_number, column, problem };
        let tokens = tokens(line).map_err(error)?;
        if tokens.is_empty() {
            continue;
        }
        if statements.len() >= limits::SCRIPT_STATEMENTS_MAX {
            let (what, limit) = ("statements in a script", limits::SCRIPT_STATEMENTS_MAX);
            return Err(error((1, Problem::TooMany { what, limit })));
        }
        let mut reader = Reader { tokens: &tokens, end: line.chars().count() + 1, subject: 1 };
        let statement = reader.statement().and_then(|statement| {
            reader.finish()?;
            Ok(statement)
        });
        let statement = statement.map_err(error)?;
        statements.push(ScriptLine { line: line_number, column: reader.subject, statement });
    }
    Ok(Script { statements })
}

/// What is left of a line.
struct Reader<'a> {
    tokens: &'a [Token],
    /// The column after the last character.
    end: usize,
    /// The column of the first name: what the statement is about.
    subject: usize,
}

impl<'a> Reader<'a> {
    fn statement(&mut self) -> Parsed<Statement> {
        let verbs = [
            "set",
            "remove",
            "isolate",
            "deisolate",
            "lock",
            "add",
            "assign",
            "verify",
            "allow",
            "deny",
            "abstain",
            "trust",
            "ignore",
            "reserve",
            "release",
            "limit",
            "map",
            "unmap",
            "enable",
            "disable",
        ];
        // Only the cluster needs this statement, so errors do not offer it.
        if self.skip("adopt") {
            return self.words(&["safe", "defaults"]).map(|()| Statement::AdoptSafeDefaults);
        }
        match self.one_of(&verbs)? {
            "set" => self.set(),
            "remove" => self.remove(),
            "isolate" => self.place().map(Statement::Isolate),
            "deisolate" => self.place().map(Statement::Deisolate),
            "reserve" => {
                let group = self.group()?;
                self.words(&["for"])?;
                Ok(Statement::ReserveGroup { group, roles: self.roles()? })
            }
            "release" => self.group().map(Statement::ReleaseGroup),
            "lock" => {
                let role = self.role()?;
                self.words(&["role", "by", "principal"])?;
                Ok(Statement::LockRole { role, by: self.principal()? })
            }
            "add" => self.add(),
            "assign" => {
                self.words(&["roles"])?;
                Ok(Statement::AssignRoles { name: self.principal()?, roles: self.roles()? })
            }
            "verify" => {
                self.words(&["password"])?;
                let name = self.principal()?;
                Ok(Statement::VerifyPassword { name, password: self.text("a password")?.1 })
            }
            "allow" => {
                self.words(&["anonymous", "connections"])?;
                let roles = if self.tokens.is_empty() { Vec::new() } else { self.roles()? };
                Ok(Statement::Anonymous { policy: AnonymousPolicy::Allow, roles })
            }
            "trust" => match self.one_of(&["client", "issuer", "authority"])? {
                "issuer" => self.issuer(),
                "authority" => self.authority(),
                _ => self.trust(),
            },
            "limit" => self.limit(),
            verb @ ("enable" | "disable") => {
                self.words(&["safeguard"])?;
                let end = self.end;
                let Some(&safeguard) = Safeguard::ALL.iter().find(|it| self.skip(it.name())) else {
                    let names: Vec<_> = Safeguard::ALL.iter().map(|it| it.name()).collect();
                    return Err(unexpected(&names.join(" or "), self.next(), end));
                };
                Ok(Statement::SetSafeguard { safeguard, is_enabled: verb == "enable" })
            }
            "map" => self.mapping(),
            "unmap" => self.unmapping(),
            "ignore" => {
                self.words(&["client", "proposed", "property"])?;
                Ok(Statement::IgnoreProperty(self.property()?))
            }
            refuses => {
                self.words(&["anonymous", "connections"])?;
                let policy = match refuses {
                    "deny" => AnonymousPolicy::Deny,
                    _ => AnonymousPolicy::Abstain,
                };
                Ok(Statement::Anonymous { policy, roles: Vec::new() })
            }
        }
    }

    fn set(&mut self) -> Parsed<Statement> {
        if matches!(self.tokens.first(), Some(Token { kind: TokenKind::Text(_), .. })) {
            return self.set_role();
        }
        match self.one_of(&["roles", "password", "authentication"])? {
            "roles" => {
                self.words(&["for"])?;
                let whose = self.one_of(&["anonymous", "named"])?;
                self.words(&["sessions"])?;
                let roles = self.roles()?;
                Ok(match whose {
                    "named" => Statement::NamedRoles(roles),
                    _ => Statement::AnonymousRoles(roles),
                })
            }
            "password" => {
                Ok(Statement::SetPassword { name: self.principal()?, password: self.password()? })
            }
            _ => {
                self.words(&["handlers"])?;
                let names = self.names("handler", limits::PRINCIPAL_BYTES_MAX)?;
                Ok(Statement::Handlers(names))
            }
        }
    }

    fn set_role(&mut self) -> Parsed<Statement> {
        let role = self.role()?;
        let parts = [
            "permissions",
            "default",
            "path",
            "topic",
            "template",
            "includes",
            "ticket",
            "assignable",
        ];
        match self.one_of(&parts)? {
            "permissions" => {
                let permissions =
                    self.permissions("for the whole cluster", GlobalPermission::named, || {
                        GlobalPermission::ALL.iter().map(|one| one.name()).collect()
                    })?;
                let permissions = permissions.into_iter().collect();
                Ok(Statement::Permissions { role, permissions })
            }
            "default" => {
                self.one_of(&["path", "topic"])?;
                self.words(&["permissions"])?;
                let permissions = self.path_permissions()?.into_iter().collect();
                Ok(Statement::DefaultPermissions { role, permissions })
            }
            "includes" => Ok(Statement::Includes { role, roles: self.roles()? }),
            "assignable" => {
                if self.one_of(&["properties", "roles"])? == "roles" {
                    return Ok(Statement::AssignableRoles { role, roles: self.roles()? });
                }
                let keys = self.names("property", limits::CLAIM_BYTES_MAX)?;
                let limit = limits::PROPERTIES_MAX;
                if keys.len() > limit {
                    return Err((
                        self.subject,
                        Problem::TooMany { what: "properties in one list", limit },
                    ));
                }
                Ok(Statement::AssignableProperties { role, keys })
            }
            "ticket" => {
                self.words(&["roles"])?;
                Ok(Statement::TicketRoles { role, roles: self.roles()? })
            }
            "template" => {
                let template = self.template()?;
                self.words(&["permissions"])?;
                let permissions = self.path_permissions()?.into_iter().collect();
                Ok(Statement::TemplatePermissions { role, template, permissions })
            }
            _ => {
                let path = self.path()?;
                self.words(&["permissions"])?;
                let permissions = self.path_permissions()?.into_iter().collect();
                Ok(Statement::PathPermissions { role, path, permissions })
            }
        }
    }

    fn remove(&mut self) -> Parsed<Statement> {
        if matches!(self.tokens.first(), Some(Token { kind: TokenKind::Text(_), .. })) {
            let role = self.role()?;
            self.words(&["permissions", "for"])?;
            if self.one_of(&["path", "topic", "template"])? == "template" {
                let template = self.template()?;
                return Ok(Statement::RemoveTemplatePermissions { role, template });
            }
            return Ok(Statement::RemovePathPermissions { role, path: self.path()? });
        }
        match self.one_of(&["principal", "token", "tokens", "limit", "issuer", "authority"])? {
            "limit" => self.removed_limit(),
            "issuer" => self.provider().map(Statement::RemoveIssuer),
            "authority" => self.provider().map(Statement::RemoveAuthority),
            "principal" => self.principal().map(Statement::RemovePrincipal),
            "tokens" => {
                self.words(&["of"])?;
                self.principal().map(Statement::RemoveTokensOf)
            }
            _ => self.text("the hash of a token").map(|(_, hash)| Statement::RemoveToken(hash)),
        }
    }

    fn add(&mut self) -> Parsed<Statement> {
        if self.one_of(&["principal", "token"])? == "token" {
            let (column, hash) = self.text("the hash of a token")?;
            let is_hash = hash.len() == 64 && hash.bytes().all(|byte| byte.is_ascii_hexdigit());
            if !is_hash {
                return Err((column, expected("64 hexadecimal digits", format!("{hash:?}"))));
            }
            self.words(&["for"])?;
            let principal = self.principal()?;
            self.words(&["until"])?;
            let (column, until) = self.text("a time in milliseconds")?;
            let until_ms = until.parse().map_err(|_| {
                (column, expected("a time in milliseconds since 1970", format!("{until:?}")))
            })?;
            return Ok(Statement::AddToken { hash, principal, until_ms });
        }
        let (name, password) = (self.principal()?, self.password()?);
        let has_roles = matches!(self.tokens.first(), Some(Token { kind: TokenKind::Open, .. }));
        let roles = if has_roles { self.roles()? } else { Vec::new() };
        let locked_by = match self.tokens.is_empty() {
            true => None,
            false => {
                self.words(&["locked", "by"])?;
                Some(self.principal()?)
            }
        };
        Ok(Statement::AddPrincipal { name, password, roles, locked_by })
    }

    fn trust(&mut self) -> Parsed<Statement> {
        self.words(&["proposed", "property"])?;
        let key = self.property()?;
        self.words(&["if", "value"])?;
        let trust = match self.one_of(&["in", "matches"])? {
            "in" => Trust::In(self.names("value", limits::PROPERTY_BYTES_MAX)?),
            _ => {
                let (column, text) = self.text("an expression")?;
                if let Err(problem) = whole_value(&text) {
                    return Err((column, Problem::Expression(problem.to_string())));
                }
                Trust::Matches(text)
            }
        };
        Ok(Statement::TrustProperty { key, trust })
    }

    fn next(&mut self) -> Option<&'a Token> {
        let (first, rest) = self.tokens.split_first()?;
        self.tokens = rest;
        Some(first)
    }

    /// The column of the next token.
    fn column(&self) -> usize {
        self.tokens.first().map_or(self.end, |token| token.column)
    }

    /// Takes this keyword if it comes next.
    fn skip(&mut self, keyword: &str) -> bool {
        let is_next = matches!(
            self.tokens.first(),
            Some(Token { kind: TokenKind::Word(word), .. }) if word.eq_ignore_ascii_case(keyword)
        );
        is_next && self.next().is_some()
    }

    /// One of these keywords.
    fn one_of(&mut self, words: &[&'static str]) -> Parsed<&'static str> {
        let end = self.end;
        let token = self.next();
        if let Some(Token { kind: TokenKind::Word(word), .. }) = token
            && let Some(found) = words.iter().find(|one| one.eq_ignore_ascii_case(word))
        {
            return Ok(found);
        }
        Err(unexpected(&words.join(" or "), token, end))
    }

    fn words(&mut self, words: &[&'static str]) -> Parsed<()> {
        words.iter().try_for_each(|word| self.one_of(&[word]).map(drop))
    }

    fn text(&mut self, what: &str) -> Parsed<(usize, String)> {
        let end = self.end;
        match self.next() {
            Some(Token { column, kind: TokenKind::Text(text) }) => Ok((*column, text.clone())),
            token => Err(unexpected(&format!("{what} in double quotes"), token, end)),
        }
    }

    fn name(&mut self, what: &'static str, limit: usize) -> Parsed<String> {
        let (column, name) = self.text(&format!("a {what}"))?;
        if self.subject == 1 {
            self.subject = column;
        }
        check_length(what, limit, &name).map_err(|problem| (column, problem))?;
        Ok(name)
    }

    fn role(&mut self) -> Parsed<String> {
        self.name("role", limits::ROLE_BYTES_MAX)
    }

    fn principal(&mut self) -> Parsed<String> {
        self.name("principal", limits::PRINCIPAL_BYTES_MAX)
    }

    /// A name that no filter can have would reserve nothing.
    fn group(&mut self) -> Parsed<String> {
        self.words(&["shared", "group"])?;
        let group = self.name("group", limits::GROUP_BYTES_MAX)?;
        if group.contains(['/', '+', '#']) {
            let problem = expected("the name of a group without /, + and #", format!("{group:?}"));
            return Err((self.subject, problem));
        }
        Ok(group)
    }

    fn property(&mut self) -> Parsed<String> {
        self.name("property", limits::PROPERTY_BYTES_MAX)
    }

    fn password(&mut self) -> Parsed<Password> {
        if matches!(self.tokens.first(), Some(Token { kind: TokenKind::Word(_), .. })) {
            self.words(&["hash"])?;
            let (column, hash) = self.text("a PHC string")?;
            let limit = limits::PASSWORD_HASH_BYTES_MAX;
            if ![super::ARGON2ID, "$6$", "$7$"].iter().any(|start| hash.starts_with(*start)) {
                // It may be a password.
                return Err((
                    column,
                    expected("an argon2id PHC string", "a quoted text".to_owned()),
                ));
            }
            check_length("password hash", limit, &hash).map_err(|problem| (column, problem))?;
            return Ok(Password::Hash(hash));
        }
        let (column, password) = self.text("a password")?;
        check_length("password", limits::PROPERTY_BYTES_MAX, &password)
            .map_err(|problem| (column, problem))?;
        Ok(Password::Plain(password))
    }

    fn path(&mut self) -> Parsed<TopicPath> {
        let (column, text) = self.text("a path")?;
        TopicPath::parse(&text)
            .map_err(|error| (column, Problem::Path { path: text, reason: error.to_string() }))
    }

    fn template(&mut self) -> Parsed<PathTemplate> {
        let (column, text) = self.text("a template")?;
        PathTemplate::parse(&text).map_err(|problem| (column, problem))
    }

    fn place(&mut self) -> Parsed<TopicPath> {
        self.one_of(&["path", "topic"])?;
        self.path()
    }

    /// Names in brackets, sorted, without doubles for roles.
    fn roles(&mut self) -> Parsed<Vec<String>> {
        let mut roles = self.names("role", limits::ROLE_BYTES_MAX)?;
        roles.sort_unstable();
        roles.dedup();
        if roles.len() > limits::ROLES_MAX {
            let problem = Problem::TooMany { what: "roles in one list", limit: limits::ROLES_MAX };
            return Err((self.subject, problem));
        }
        Ok(roles)
    }

    fn names(&mut self, what: &'static str, limit: usize) -> Parsed<Vec<String>> {
        let end = self.end;
        let open = self.next();
        if !matches!(open, Some(Token { kind: TokenKind::Open, .. })) {
            return Err(unexpected("[", open, end));
        }
        let mut names = Vec::new();
        loop {
            match self.next() {
                Some(Token { kind: TokenKind::Close, .. }) => return Ok(names),
                Some(Token { column, kind: TokenKind::Text(name) }) => {
                    check_length(what, limit, name).map_err(|problem| (*column, problem))?;
                    names.push(name.clone());
                }
                token => {
                    return Err(unexpected(&format!("a {what} in double quotes or ]"), token, end));
                }
            }
        }
    }

    fn path_permissions(&mut self) -> Parsed<Vec<PathPermission>> {
        self.permissions("at a path", PathPermission::named, || {
            PathPermission::ALL.iter().map(|one| one.name()).collect()
        })
    }

    fn permissions<P>(
        &mut self,
        kind: &'static str,
        named: impl Fn(&str) -> Option<P>,
        legal: impl Fn() -> Vec<&'static str>,
    ) -> Parsed<Vec<P>> {
        let end = self.end;
        let open = self.next();
        if !matches!(open, Some(Token { kind: TokenKind::Open, .. })) {
            return Err(unexpected("[", open, end));
        }
        let mut permissions = Vec::new();
        loop {
            match self.next() {
                Some(Token { kind: TokenKind::Close, .. }) => return Ok(permissions),
                Some(Token { column, kind: TokenKind::Word(name) | TokenKind::Text(name) }) => {
                    let unknown = || {
                        (*column, Problem::Permission { name: name.clone(), kind, legal: legal() })
                    };
                    permissions.push(named(name).ok_or_else(unknown)?);
                }
                token => return Err(unexpected("a permission or ]", token, end)),
            }
        }
    }

    fn finish(&mut self) -> Parsed<()> {
        let end = self.end;
        match self.next() {
            None => Ok(()),
            token => Err(unexpected("the end of the line", token, end)),
        }
    }
}

fn check_length(what: &'static str, limit: usize, text: &str) -> Result<(), Problem> {
    match text.len() {
        0 => Err(Problem::Length { what, limit, bytes: 0 }),
        bytes if bytes > limit => Err(Problem::Length { what, limit, bytes }),
        _ => Ok(()),
    }
}

fn expected(expected: &str, found: String) -> Problem {
    Problem::Expected { expected: expected.to_owned(), found }
}

fn unexpected(what: &str, token: Option<&Token>, end: usize) -> (usize, Problem) {
    let Some(Token { column, kind }) = token else {
        return (end, expected(what, "the end of the line".to_owned()));
    };
    let found = match kind {
        TokenKind::Word(word) => word.clone(),
        // It may be a password.
        TokenKind::Text(_) => "a quoted text".to_owned(),
        TokenKind::Number(_) => "a number".to_owned(),
        TokenKind::Open => "[".to_owned(),
        TokenKind::Close => "]".to_owned(),
    };
    (*column, expected(what, found))
}
