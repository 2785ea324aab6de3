"""Who may do what, according to docs/reference/rules.md, docs/secure, and the guides to views and session trees.

The model follows the manual, and shares nothing with the server. A model with a `Fault` departs from the manual in one
point, and the cluster must contradict it.
"""

from collections.abc import Callable, Iterable, Iterator
from copy import copy, deepcopy
from dataclasses import dataclass, field, replace
from enum import Enum, auto
from typing import Any, Literal, TypeVar, cast

SELECT, READ, UPDATE, MODIFY, EXPOSE = "SELECT_TOPIC", "READ_TOPIC", "UPDATE_TOPIC", "MODIFY_TOPIC", "EXPOSE_BRANCH"
BACKEND = "shop"

Method = TypeVar("Method", bound=Callable[..., Any])
Names = frozenset[str]
NONE: Names = frozenset()


class Fault(Enum):
    EVERY_LOGIN_GETS_CLIENT = auto()
    INCLUDED_ROLES_ARE_IGNORED = auto()
    FARTHER_ASSIGNMENTS_ADD_UP = auto()
    ISOLATION_IS_IGNORED = auto()
    DEFAULTS_REACH_TEMPLATE_BRANCHES = auto()
    PRINCIPAL_LOSES_ITS_PREFIX = auto()
    TEMPLATES_TRUST_THE_CLIENT = auto()
    MAPPINGS_TRUST_THE_CLIENT = auto()
    SESSIONS_KEEP_THEIR_ROLES = auto()
    SESSIONS_OUTLIVE_THEIR_CREDENTIALS = auto()
    WITHDRAWN_CREDENTIALS_LOG_IN = auto()
    VIEWS_IGNORE_THEIR_AUTHOR = auto()
    MAPPINGS_IGNORE_THEIR_AUTHOR = auto()
    READERS_MAY_WRITE = auto()
    SOURCES_MAY_SHARE_A_BRANCH = auto()
    FAILOVER_FORGETS_A_CHANGE = auto()


@dataclass(frozen=True)
class Credential:
    kind: Literal["anonymous", "password", "token", "jwt", "ticket", "handler"]
    principal: str = ""
    # A ticket is requested for each login, so its secret only tells two credentials apart.
    secret: str = field(default="", repr=False)
    # The roles that a ticket or a handler gives, or the groups in a token.
    roles: tuple[str, ...] = ()
    tenant: str | None = None
    rooms: tuple[str, ...] = ()

    @property
    def source(self) -> str:
        return self.principal.rpartition(":")[0]


@dataclass(frozen=True)
class Login:
    credential: Credential
    # The roles that were fixed at the login. `Model.roles` adds those that follow the rules.
    roles: Names = NONE
    properties: dict[str, str] = field(default_factory=dict)
    rooms: tuple[str, ...] = ()
    proposed: dict[str, str] = field(default_factory=dict)
    # What a control client has set.
    assigned: dict[str, str] = field(default_factory=dict)

    def as_author(self) -> "Login":
        """A view or a mapping has the principal and the roles of the session that has put it, but not the properties."""
        return Login(self.credential, self.roles)


@dataclass
class Trust:
    roles: Names
    group_roles: dict[str, Names] = field(default_factory=dict)

    @property
    def all_roles(self) -> Names:
        return self.roles.union(*self.group_roles.values())


@dataclass(frozen=True)
class Row:
    """A row of a branch mapping. Without a condition, it matches every session."""

    condition: tuple[str, str] | None
    target: str


def is_within(path: str, branch: str) -> bool:
    return not branch or path == branch or path.startswith(f"{branch}/")


def ancestors(path: str) -> Iterator[str]:
    """The path itself, then its parent, and so on."""
    while path:
        yield path
        path = path.rpartition("/")[0]


def prefix(template: str) -> str:
    return template.partition("/{")[0]


def remembered(method: Method) -> Method:
    """Keeps the results of a method until the model changes."""

    def cached(model: "Model", *arguments: object) -> object:
        if (key := (method, arguments)) not in model.results:
            model.results[key] = method(model, *arguments)
        return model.results[key]

    return cast(Method, cached)


class Model:
    def __init__(self, topics: Iterable[str], fault: Fault | None = None) -> None:
        self.topics, self.fault = list(topics), fault
        self.results: dict[object, object] = {}
        self.defaults: dict[str, Names] = {"CLIENT": frozenset({SELECT, READ})}
        self.assignments: dict[tuple[str, str], Names] = {}
        self.templates: dict[tuple[str, str], Names] = {}
        self.includes: dict[str, Names] = {}
        self.isolated: set[str] = set()
        self.security_roles: set[str] = set()
        self.trusted_properties: set[tuple[str, str]] = set()
        self.principals: dict[str, Names] = {}
        self.named_roles = self.ticket_roles = NONE
        self.anonymous_roles: Names | None = None
        self.has_handler = False
        self.issuers: dict[str, Trust] = {}
        self.blocked: set[str] = set()
        self.valid: set[Credential] = set()
        self.logins: dict[int, Login] = {}
        # The source of each view by its target branch, the rows of each mapped branch, and the authors of both.
        self.views: dict[str, str] = {}
        self.mappings: dict[str, list[Row]] = {}
        self.authors: dict[str, Login] = {}

    def change(self, effect: Callable[["Model"], object]) -> None:
        effect(self)
        self.results = {}

    # Logins

    def admits(self, credential: Credential) -> bool:
        match credential.kind:
            case "anonymous":
                return self.anonymous_roles is not None
            case "handler":
                return self.has_handler
            case _ if credential.principal in self.blocked:
                return False
            case "ticket":
                return BACKEND in self.principals and self.ticket_roles.issuperset(credential.roles)
            case _:
                return credential in self.valid or self.fault == Fault.WITHDRAWN_CREDENTIALS_LOG_IN

    def log_in(self, session: int, credential: Credential, proposed: dict[str, str]) -> None:
        self.logins.pop(session, None)
        if not self.admits(credential):
            return
        roles = frozenset(credential.roles)
        if credential.kind == "jwt" and credential.source in self.issuers:
            groups = self.issuers[credential.source].group_roles
            roles = NONE.union(*(groups.get(group, NONE) for group in credential.roles))
        properties = {"Tenant": credential.tenant} if credential.tenant else {}
        login = Login(credential, roles, properties, credential.rooms, proposed)
        if self.fault == Fault.SESSIONS_KEEP_THEIR_ROLES:
            login = replace(login, roles=self.roles(login))
        self.logins[session] = login

    def end_sessions(self, concerns: Callable[[Credential], bool]) -> None:
        if self.fault != Fault.SESSIONS_OUTLIVE_THEIR_CREDENTIALS:
            self.logins = {session: login for session, login in self.logins.items() if not concerns(login.credential)}

    def invalidate(self, concerns: Callable[[Credential], bool]) -> None:
        self.valid = {credential for credential in self.valid if not concerns(credential)}

    def withdraw(self, concerns: Callable[[Credential], bool]) -> None:
        self.invalidate(concerns)
        self.end_sessions(concerns)

    def dismiss(self, concerns: Callable[[Credential], bool]) -> None:
        """Ends identities for good, so their views and mappings stop too."""
        self.withdraw(concerns)
        self.authors = {branch: login for branch, login in self.authors.items() if not concerns(login.credential)}

    def remove_principal(self, name: str) -> None:
        del self.principals[name]
        self.dismiss(lambda credential: name in (credential.principal, credential.source))

    def take_back_roles(self) -> None:
        """A session or an author loses the roles that its issuer or its backend can no longer give."""

        def reduced(login: Login) -> Login:
            if login.credential.kind == "ticket":
                return replace(login, roles=login.roles & self.ticket_roles)
            trust = self.issuers.get(login.credential.source)
            return replace(login, roles=login.roles & trust.all_roles) if trust else login

        self.authors = {branch: reduced(login) for branch, login in self.authors.items()}
        if self.fault != Fault.SESSIONS_KEEP_THEIR_ROLES:
            self.logins = {session: reduced(login) for session, login in self.logins.items()}

    def roles(self, login: Login) -> Names:
        credential, roles = login.credential, login.roles
        match credential.kind:
            case "anonymous":
                roles |= self.anonymous_roles or NONE
            case "password" | "token":
                roles |= self.principals.get(credential.principal, NONE) | self.named_roles
            case "handler":
                roles |= self.named_roles
            case "jwt" if credential.source in self.issuers:
                roles |= self.issuers[credential.source].roles
        if self.fault == Fault.EVERY_LOGIN_GETS_CLIENT and credential.kind in ("password", "token", "handler"):
            roles |= {"CLIENT"}
        return roles if self.fault == Fault.INCLUDED_ROLES_ARE_IGNORED else self.with_included(roles)

    def with_included(self, roles: Names) -> Names:
        return roles.union(*(self.with_included(self.includes.get(role, NONE)) for role in roles))

    def accepts(self, effects: Iterable[Callable[["Model"], object]]) -> bool:
        """A script is refused if it lets a user of an issuer share a branch with a namesake from another source."""
        after = Model(self.topics)
        vars(after).update({name: copy(part) for name, part in vars(self).items()}, issuers=deepcopy(self.issuers))
        for effect in effects:
            effect(after)
        return self.fault == Fault.SOURCES_MAY_SHARE_A_BRANCH or not after.shares_branches()

    def shares_branches(self) -> bool:
        sources = {name: trust.all_roles for name, trust in self.issuers.items()}
        sources["stored"] = self.named_roles.union(*self.principals.values())
        sources["tickets"] = self.ticket_roles
        sources["handler"] = frozenset(role for role, _ in self.templates if self.has_handler)
        held = {
            (source, template)
            for source, roles in sources.items()
            for role, template in self.templates
            if role in self.with_included(roles) and template.endswith(("{$Subject}", "{$Principal}"))
        }
        return any(
            issuer in self.issuers
            and "{$Subject}" in template
            and other != issuer
            and prefix(rival) == prefix(template)
            for issuer, template in held
            for other, rival in held
        )

    # Permissions

    def fill(self, template: str, login: Login) -> list[str]:
        """The paths of a template, of which there are none if its placeholder has no value."""
        head, _, rest = template.partition("{")
        placeholder, _, tail = rest.partition("}")
        principal = login.credential.principal
        subject = principal.rpartition(":")[2] if login.credential.kind == "jwt" else principal
        properties = (login.proposed if self.fault == Fault.TEMPLATES_TRUST_THE_CLIENT else {}) | login.properties
        # An assignment changes a property that credentials have granted, but gives a template no new one.
        properties |= {key: value for key, value in login.assigned.items() if key in properties}
        values = {
            "$Principal": [subject if self.fault == Fault.PRINCIPAL_LOSES_ITS_PREFIX else principal],
            "$Subject": [subject],
            "$Each Rooms": list(login.rooms),
            "Tenant": [properties.get("Tenant", "")],
        }
        return [f"{head}{value}{tail}" for value in values[placeholder] if value] if placeholder else [template]

    @remembered
    def rights(self, who: int | str) -> tuple[Names, dict[str, Names]]:
        """The roles of a session or of a branch's author, and what is assigned to them at each path."""
        login = self.logins[who] if isinstance(who, int) else self.authors[who]
        roles, assigned = self.roles(login), {}
        for (role, template), granted in (self.assignments | self.templates).items():
            if role in roles:
                paths = self.fill(template, login)
                for path in paths or [prefix(template)]:
                    assigned[path] = assigned.get(path, NONE) | (granted if paths else NONE)
        return roles, assigned

    @remembered
    def permissions(self, who: int | str, path: str) -> Names:
        roles, assigned = self.rights(who)
        is_exempt = roles & self.security_roles or self.fault == Fault.DEFAULTS_REACH_TEMPLATE_BRANCHES
        private = NONE if is_exempt else {prefix(template) for _, template in self.templates}
        nearer = NONE
        for step in ancestors(path):
            nearer |= assigned.get(step, NONE)
            if step in assigned and self.fault != Fault.FARTHER_ASSIGNMENTS_ADD_UP:
                return nearer
            if step in self.isolated and self.fault != Fault.ISOLATION_IS_IGNORED:
                return nearer
            if step in private:
                return nearer
        return nearer.union(*(self.defaults.get(role, NONE) for role in roles))

    def may(self, who: int | str, permission: str, path: str) -> bool:
        if permission == UPDATE and self.fault == Fault.READERS_MAY_WRITE and self.may(who, READ, path):
            return True
        return (who in self.logins or who in self.authors) and permission in self.permissions(who, path)

    @remembered
    def may_throughout(self, who: int | str, permission: str, branch: str) -> bool:
        if not self.may(who, permission, branch):
            return False
        paths = {*self.rights(who)[1], *(path for topic in self.topics for path in ancestors(topic))}
        return all(self.may(who, permission, path) for path in paths if is_within(path, branch))

    # Topics

    def exposes(self, who: int | str, rows: list[Row]) -> bool:
        return all(self.may_throughout(who, EXPOSE, prefix(row.target)) for row in rows)

    @remembered
    def origins(self) -> dict[str, str]:
        """For each topic, the topic whose value it has: itself, or the source in a view."""
        origins = {topic: topic for topic in self.topics}
        for target, source in self.views.items():
            for topic in self.topics:
                reference = f"{target}/{topic}"
                is_allowed = self.may(target, READ, topic) and self.may(target, MODIFY, reference)
                if is_within(topic, source) and (is_allowed or self.fault == Fault.VIEWS_IGNORE_THEIR_AUTHOR):
                    origins[reference] = topic
        return origins

    def matches(self, row: Row, login: Login) -> bool:
        is_credulous = self.fault == Fault.MAPPINGS_TRUST_THE_CLIENT
        trusted = {pair for pair in login.proposed.items() if is_credulous or pair in self.trusted_properties}
        known = dict(trusted) | login.properties | login.assigned | {"$Principal": login.credential.principal}
        return not row.condition or row.condition in known.items()

    @remembered
    def tree(self, session: int) -> dict[str, str]:
        """The real path of each topic in the session's tree."""
        login, topics = self.logins[session], self.origins()
        tree = {topic: topic for topic in topics}
        for branch, rows in self.mappings.items():
            targets = [at for row in rows if self.matches(row, login) for at in self.fill(row.target, login)]
            if targets and (self.exposes(branch, rows) or self.fault == Fault.MAPPINGS_IGNORE_THEIR_AUTHOR):
                tree |= {branch + topic[len(targets[0]) :]: topic for topic in topics if is_within(topic, targets[0])}
        return tree

    @remembered
    def readable(self, session: int, *branches: str) -> dict[str, str]:
        """The real path of each topic that the session may read in these branches of its tree."""
        if session not in self.logins:
            return {}
        return {
            path: real
            for path, real in self.tree(session).items()
            if any(is_within(path, branch) for branch in branches) and self.may(session, READ, path)
        }

    def contents(self, session: int, *branches: str) -> dict[str, str]:
        """The origin of each value that the session may read in these branches."""
        origins = self.origins()
        return {path: origins[real] for path, real in self.readable(session, *branches).items()}
