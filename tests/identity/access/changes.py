"""Generates changes of access. Each is made in the cluster and in the models, and depends only on the seed."""

import json
import time
from collections.abc import Callable, Sequence
from contextlib import closing
from random import Random

from access import handler
from access.fronts import Denied, Refused, WebSocket, persist, selector
from access.model import (
    BACKEND,
    EXPOSE,
    MODIFY,
    NONE,
    READ,
    SELECT,
    UPDATE,
    Credential,
    Login,
    Model,
    Names,
    Row,
    Trust,
    prefix,
)
from access.scene import BRANCHES, FENCE, GUEST, MAPPED, VIEWS, Scene, Statement, names, new_password, permissions
from testkit.exact_json import Json
from testkit.issuer import Issuer

ROLES = ["A", "B", "C", "D", "CLIENT"]
STORED, ISSUERS, GROUPS, COLOURS = ["ann", "bob"], ["corp", "partner"], ["dev", "ops"], ["red", "blue"]
# MQTT needs SELECT_TOPIC wherever it has READ_TOPIC, and a removal needs it for its selector.
GRANTS = [
    frozenset(grant)
    for grant in (
        [],
        [SELECT],
        [UPDATE],
        [SELECT, READ],
        [SELECT, READ, EXPOSE],
        [SELECT, READ, UPDATE],
        [SELECT, UPDATE, MODIFY],
        [SELECT, READ, UPDATE, MODIFY, EXPOSE],
    )
]
TEMPLATES = [
    "users/{$Principal}",
    "tenants/{Tenant}",
    "plant/sites/{Tenant}",
    "rooms/{$Each Rooms}",
    "rooms/{$Each Rooms}/talk",
]
# Only the users of the first issuer are meant to have this role and its template.
OWNER, HOMES = "OWNER", "homes/{$Subject}"
CONDITIONS = [("Team", "blue"), ("Floor", "5"), ("Floor", "6"), ("Tenant", "red"), ("$Principal", "ann")]
TARGETS = ["open/deep/er", "plant/keys", "tenants/red", "rooms/red", "users/{$Principal}", "tenants/{Tenant}"]
# The numbers of the session that puts a view or a mapping, and of the author that it would become.
SESSION, AUTHOR = -1, -2


def assignment(role: str, path: str, granted: Names) -> Statement:
    kind = "template" if "{" in path else "path"
    return Statement(
        f'set "{role}" {kind} "{path}" {permissions(granted)}',
        lambda model: (model.templates if kind == "template" else model.assignments).update({(role, path): granted}),
    )


class Changes:
    """A change returns False if it is not possible at present."""

    def __init__(self, scene: Scene, dice: Random) -> None:
        self.scene, self.model, self.dice = scene, scene.model, dice
        self.weights: dict[Callable[[], bool | None], int] = {
            self.edit_rules: 6,
            self.assign_roles: 3,
            self.add_or_remove_principal: 2,
            self.set_password: 1,
            self.remove_tokens: 1,
            self.revoke: 3,
            self.unblock: 1,
            self.trust_issuer: 2,
            self.replace_key: 1,
            self.remove_issuer: 1,
            self.add_or_remove_backend: 1,
            self.set_ticket_roles: 1,
            self.set_anonymous_roles: 1,
            self.switch_handler_and_homes: 2,
            self.put_view: 2,
            self.put_mapping: 1,
            self.expose: 2,
        }
        self.deck: list[Callable[[], bool | None]] = []

    def begin(self) -> None:
        """Sets up every source of identities. Each of them can be the author of views and mappings."""
        self.scene.apply(
            Statement(f'set "{GUEST}" permissions [MODIFY_TOPIC_VIEWS]'),
            assignment(GUEST, FENCE, frozenset({SELECT, READ})),
            *(assignment(GUEST, branch, frozenset({SELECT, READ, MODIFY})) for branch in ["copies", *MAPPED]),
            Statement(
                'trust client proposed property "Floor" if value in ["5"]',
                lambda model: model.trusted_properties.add(("Floor", "5")),
            ),
        )
        self.scene.apply(
            assignment(GUEST, TEMPLATES[0], GRANTS[5]),
            self.inclusion("A", frozenset({self.dice.choice(ROLES[1:])})),
        )
        for _ in range(4):
            self.edit_rules()
        for name in STORED:
            self.add_principal(name)
        for name in ISSUERS:
            self.trust_issuer(name)
        self.add_or_remove_backend()
        self.set_ticket_roles()
        self.set_anonymous_roles()
        self.switch_handler_and_homes()

    def make_one(self) -> None:
        """Changes are dealt from a shuffled deck, so that a short run has each kind."""
        while True:
            if not self.deck:
                self.deck = [change for change, weight in self.weights.items() for _ in range(weight)]
                self.dice.shuffle(self.deck)
            if self.deck.pop()() is not False:
                return

    def some(self, items: Sequence[str], most: int = 2) -> Names:
        return frozenset(self.dice.sample(items, self.dice.randint(0, min(most, len(items)))))

    def roles(self) -> Names:
        return self.some(ROLES) | {GUEST, self.dice.choice(ROLES[:-1])}

    # Permissions

    def edit_rules(self) -> None:
        kinds: list[Callable[[], Statement]] = [self.grant] * 3 + [self.template] * 3 + [self.default] * 2
        kinds += [self.isolation, self.any_inclusion, lambda: self.named_roles(self.some(ROLES, 1)), self.security_role]
        statements = [self.dice.choice(kinds)() for _ in range(3)]
        if stored := [*self.model.assignments.items(), *self.model.templates.items()]:
            (role, path), _ = self.dice.choice(stored)
            statements = [self.removal(role, path)] * (role in ROLES) + statements
        self.scene.apply(*statements)

    def grant(self) -> Statement:
        path = self.dice.choice(self.dice.choice([BRANCHES, [branch for branch in BRANCHES if "/" not in branch]]))
        return assignment(self.dice.choice(ROLES), path, self.dice.choice(GRANTS))

    def template(self) -> Statement:
        return assignment(self.dice.choice(ROLES[:-1]), self.dice.choice(TEMPLATES), self.dice.choice(GRANTS[2:]))

    def removal(self, role: str, path: str) -> Statement:
        kind = "template" if "{" in path else "path"
        return Statement(
            f'remove "{role}" permissions for {kind} "{path}"',
            lambda model: (model.templates if kind == "template" else model.assignments).pop((role, path), None),
        )

    def default(self) -> Statement:
        role, granted = self.dice.choice(ROLES[:-1]), self.dice.choice([*GRANTS, GRANTS[-1], GRANTS[-1]])
        return Statement(
            f'set "{role}" default path {permissions(granted)}', lambda model: model.defaults.update({role: granted})
        )

    def isolation(self) -> Statement:
        if len(self.model.isolated) > 2:
            path = self.dice.choice(sorted(self.model.isolated))
            return Statement(f'deisolate path "{path}"', lambda model: model.isolated.discard(path))
        path = self.dice.choice(BRANCHES)
        return Statement(f'isolate path "{path}"', lambda model: model.isolated.add(path))

    def any_inclusion(self) -> Statement:
        place = self.dice.randrange(len(ROLES) - 1)
        return self.inclusion(ROLES[place], self.some(ROLES[place + 1 :], 1))

    def inclusion(self, role: str, included: Names) -> Statement:
        return Statement(
            f'set "{role}" includes {names(included)}', lambda model: model.includes.update({role: included})
        )

    def named_roles(self, roles: Names) -> Statement:
        return Statement(
            f"set roles for named sessions {names(roles)}", lambda model: setattr(model, "named_roles", roles)
        )

    def security_role(self) -> Statement:
        roles = self.some(["A"])
        return Statement(
            f'set "A" permissions [{"MODIFY_SECURITY" * len(roles)}]',
            lambda model: setattr(model, "security_roles", roles),
        )

    # Stored principals

    def stored(self) -> list[str]:
        return [name for name in STORED if name in self.model.principals]

    def add_or_remove_principal(self) -> None:
        name = self.dice.choice([name for name in STORED if name not in self.model.principals] or STORED)
        if name in self.model.principals:
            self.scene.apply(Statement(f'remove principal "{name}"', lambda model: model.remove_principal(name)))
        else:
            self.add_principal(name)

    def add_principal(self, name: str) -> None:
        password, roles = new_password(), self.roles()
        text = f'add principal "{name}" "{password}" {names(roles)}'
        if self.scene.apply(Statement(text, lambda model: model.principals.update({name: roles}))):
            self.scene.issue(Credential("password", name, password))
            self.scene.issue(Credential("token", name))

    def assign_roles(self) -> None:
        self.scene.apply(self.assigned_roles(self.dice.choice(self.stored()), self.roles()))

    def assigned_roles(self, name: str, roles: Names) -> Statement:
        return Statement(f'assign roles "{name}" {names(roles)}', lambda model: model.principals.update({name: roles}))

    def set_password(self) -> None:
        name, password = self.dice.choice(self.stored()), new_password()
        self.scene.apply(
            Statement(
                f'set password "{name}" "{password}"',
                lambda model: model.invalidate(lambda old: (old.kind, old.principal) == ("password", name)),
            )
        )
        self.scene.issue(Credential("password", name, password))

    def remove_tokens(self) -> None:
        name = self.dice.choice(self.stored())
        self.scene.apply(
            Statement(
                f'remove tokens of "{name}"',
                lambda model: model.withdraw(lambda old: (old.kind, old.principal) == ("token", name)),
            )
        )
        self.scene.issue(Credential("token", name))

    # Revocations

    def revoke(self) -> None:
        name = self.dice.choice(sorted(self.model.principals) + self.users([*ISSUERS, BACKEND]))
        blocks = name not in self.model.principals and self.dice.random() < 0.4
        ticket = Credential("ticket", name if ":" in name else f"{name}:ann", roles=(GUEST,))
        has_ticket = ticket.source == BACKEND and self.model.admits(ticket)
        unused = persist(lambda: self.scene.secret(ticket, 0)) if has_ticket else None
        self.scene.command("security", "revoke", name, *["--remove"] * blocks)
        self.scene.revoked_at = time.time()

        def effect(model: Model) -> None:
            model.invalidate(lambda old: old.principal == name and old.kind != "password")
            model.end_sessions(lambda old: name in (old.principal, old.source))
            if blocks:
                model.blocked.add(name)
                model.dismiss(lambda old: old.principal == name)

        self.scene.jury.tell(effect)
        if unused:
            self.scene.await_nodes()
            try:
                persist(lambda: WebSocket(self.scene.cluster, 1).log_in(unused, {}))
            except Refused:
                return
            raise AssertionError(f"a ticket of {name} has outlived the revocation")
        if name in STORED:
            self.scene.issue(Credential("token", name))

    def unblock(self) -> bool:
        if not self.model.blocked:
            return False
        name = self.dice.choice(sorted(self.model.blocked))
        self.scene.command("security", "unblock", name)
        self.scene.jury.tell(lambda model: model.blocked.discard(name))
        return True

    def has_blocked_users(self, source: str) -> bool:
        """The manual does not say whether a block outlasts the source of its user."""
        return any(name.startswith(f"{source}:") for name in self.model.blocked)

    # Issuers, tickets, handlers and anonymous clients

    def users(self, sources: list[str]) -> list[str]:
        present = [source for source in sources if source in self.model.issuers or source in self.model.principals]
        return [f"{source}:{subject}" for source in present for subject in STORED]

    def trust_issuer(self, name: str = "") -> None:
        """Adds an issuer, or changes its roles and its mapping of groups."""
        name = name or self.dice.choice([name for name in ISSUERS if name not in self.model.issuers] or ISSUERS)
        roles = self.roles() | ({OWNER} if name == ISSUERS[0] else NONE)
        if name not in self.model.issuers:
            self.create_key(name)
        self.scene.apply(
            Statement(
                self.scene.issuers[name].rule(name, *sorted(roles)),
                lambda model: setattr(model.issuers.setdefault(name, Trust(roles)), "roles", roles),
            ),
            self.group_roles(name, self.dice.choice(GROUPS), frozenset({self.dice.choice(ROLES)})),
            Statement(f'map issuer "{name}" claim "/tenant" to property "Tenant"'),
            Statement(f'map issuer "{name}" claim "/rooms" to list "Rooms"'),
        )

    def create_key(self, name: str) -> None:
        key = self.scene.cluster.directory / f"{name}-{self.scene.round}.key"
        self.scene.issuers[name] = Issuer(f"https://{name}.example", key, kid=key.stem)

    def replace_key(self) -> bool:
        if (name := self.dice.choice(ISSUERS)) not in self.model.issuers:
            return False
        self.create_key(name)
        rule = self.scene.issuers[name].rule(name, *sorted(self.model.issuers[name].roles))
        self.scene.apply(Statement(rule, lambda model: model.withdraw(lambda old: old.source == name)))
        self.scene.ends_sessions_late = True
        return True

    def group_roles(self, issuer: str, group: str, roles: Names) -> Statement:
        return Statement(
            f'map issuer "{issuer}" claim "/groups" value "{group}" to roles {names(roles)}',
            lambda model: model.issuers[issuer].group_roles.update({group: roles}),
        )

    def remove_issuer(self) -> bool:
        name = self.dice.choice(ISSUERS)
        if name not in self.model.issuers or self.has_blocked_users(name):
            return False

        def effect(model: Model) -> None:
            model.dismiss(lambda old: old.source == name)
            del model.issuers[name]

        self.scene.apply(Statement(f'remove issuer "{name}"', effect))
        return True

    def add_or_remove_backend(self) -> bool:
        if self.has_blocked_users(BACKEND):
            return False
        if BACKEND in self.model.principals:
            self.scene.apply(Statement(f'remove principal "{BACKEND}"', lambda model: model.remove_principal(BACKEND)))
            self.deck.insert(-2, self.add_or_remove_backend)
        else:
            text = f'add principal "{BACKEND}" "{self.scene.backend_password}" ["BACKEND"]'
            self.scene.apply(Statement(text, lambda model: model.principals.update({BACKEND: NONE})))
        return True

    def set_ticket_roles(self) -> None:
        self.scene.apply(self.ticket_roles(self.roles() | self.roles()))

    def ticket_roles(self, roles: Names) -> Statement:
        text = f'set "BACKEND" ticket roles {names(roles)}'
        return Statement(text, lambda model: setattr(model, "ticket_roles", roles))

    def set_anonymous_roles(self) -> None:
        roles = None if self.model.anonymous_roles and self.dice.random() < 0.5 else self.roles()

        def effect(model: Model) -> None:
            model.anonymous_roles = roles
            model.end_sessions(lambda old: not roles and old.kind == "anonymous")

        text = f"allow anonymous connections {names(roles)}" if roles else "deny anonymous connections"
        self.scene.apply(Statement(text, effect))

    def handlers(self, is_used: bool) -> Statement:
        def effect(model: Model) -> None:
            model.has_handler = is_used
            model.dismiss(lambda old: not is_used and old.kind == "handler")

        listed = ["system", handler.NAME] if is_used else ["system"]
        return Statement(f"set authentication handlers {json.dumps(listed)}", effect)

    def switch_handler_and_homes(self) -> None:
        """The two exclude each other, because a handler can give any name and any role."""
        if self.model.has_handler:
            self.scene.apply(self.handlers(False), assignment(OWNER, HOMES, self.dice.choice(GRANTS[3:])))
            self.deck += [self.share_homes] * 2
        else:
            self.scene.apply(
                self.handlers(True), *[self.removal(OWNER, HOMES)] * ((OWNER, HOMES) in self.model.templates)
            )

    def share_homes(self) -> bool:
        """Tries to let a second source of identities into the branches of `HOMES`."""
        if (
            self.model.has_handler
            or not self.model.issuers.keys() >= {*ISSUERS}
            or BACKEND not in self.model.principals
        ):
            return False
        roles, role = frozenset({GUEST, OWNER}), self.dice.choice(ROLES[:-1])
        ways = [
            self.handlers(True),
            self.assigned_roles(self.dice.choice(self.stored()), roles),
            self.group_roles(ISSUERS[1], self.dice.choice(GROUPS), roles),
            self.ticket_roles(roles),
            self.named_roles(roles),
            self.inclusion(role, frozenset({OWNER})),
            assignment(role, HOMES, GRANTS[-1]),
        ]
        self.scene.apply(self.dice.choice(ways))
        return True

    def issue_credential(self) -> None:
        tenant, rooms = self.dice.choice([None, *COLOURS]), tuple(sorted(self.some(COLOURS)))
        name = self.dice.choice([*self.users(ISSUERS), *self.users([BACKEND]), "hal", "hal"])
        if name == "hal":
            self.scene.issue(Credential("handler", name, "", tuple(sorted(self.roles())), tenant, rooms))
        elif name.startswith(BACKEND):
            roles = self.some(sorted(self.model.ticket_roles), 3) | {GUEST}
            self.scene.issue(Credential("ticket", name, new_password(), tuple(sorted(roles)), tenant, rooms))
        else:
            self.scene.issue(Credential("jwt", name, "", tuple(sorted(self.some(GROUPS))), tenant, rooms))

    # Views and branch mappings

    def author(self) -> Credential:
        """Half of the authors are stored principals."""
        known = [known for known in self.scene.credentials if known.principal and self.model.admits(known)]
        stored = [credential for credential in known if credential.principal in STORED]
        credential = self.dice.choice(self.dice.choice([known, stored or known]))
        self.enter(credential)
        return credential

    def enter(self, credential: Credential) -> None:
        self.scene.jury.tell(lambda model: model.log_in(SESSION, credential, {}))
        self.scene.jury.tell(lambda model: model.logins.update({AUTHOR: model.logins[SESSION].as_author()}))

    def attempt(self, author: Credential, branch: str, command: Json, is_allowed: Callable[[Model], bool]) -> bool:
        """Returns whether the cluster has accepted the command."""
        self.scene.log(f"{author}: {command}")
        with closing(WebSocket(self.scene.cluster, self.scene.round)) as client:
            persist(lambda: self.scene.log_in(client, author, {}))
            try:
                is_accepted = bool(persist(lambda: client.command(command)))
            except Denied:
                is_accepted = False
        self.scene.jury.check(f"{author} sends {command}", is_accepted, is_allowed)
        if is_accepted:
            self.scene.jury.tell(lambda model: model.authors.update({branch: model.logins[SESSION].as_author()}))
            self.deck.insert(-3, lambda: self.restrict_author(branch))
        return is_accepted

    def put_view(self) -> None:
        author, target = self.author(), self.dice.choice(VIEWS)
        sources = [branch for branch in BRANCHES if not branch.startswith(("copies", *MAPPED))]
        wide = [branch for branch in sources if "/" not in branch and self.model.may(AUTHOR, READ, branch)]
        source = self.dice.choice(self.dice.choice([wide or sources] * 3 + [sources]))
        view = {"name": target.replace("/", "-"), "specification": f"map {selector(source)} to {target}/<path(0)>"}
        if self.attempt(author, target, {"put_view": view}, lambda model: model.may(SESSION, SELECT, source)):
            self.scene.jury.tell(lambda model: model.views.update({target: source}))

    def expose(self) -> None:
        """Lets a new author expose two branches, which random rules seldom do. The next change is its mapping."""
        author, branch, targets = self.author(), self.dice.choice(MAPPED), self.dice.sample(TARGETS, 2)
        role = self.role_of(self.model.logins[AUTHOR])
        paths = {prefix(target) for target in [*targets, *(row.target for row in self.model.mappings.get(branch, []))]}
        self.scene.apply(*(assignment(role, path, GRANTS[4]) for path in sorted(paths)))
        self.deck.append(lambda: self.put_rows(author, branch, targets))

    def restrict_author(self, branch: str) -> bool:
        """Takes from an author what its view or mapping needs."""
        if branch not in self.model.authors or self.dice.random() < 0.25:
            return False
        path = self.model.views.get(branch) or prefix(self.dice.choice(self.model.mappings[branch]).target)
        roles = self.model.roles(self.model.authors[branch]) & {*ROLES}
        self.scene.apply(*(assignment(role, path, GRANTS[1]) for role in sorted(roles or ROLES[:1])))
        return True

    def role_of(self, login: Login) -> str:
        return self.dice.choice(sorted(self.model.roles(login) & {*ROLES}) or ROLES)

    def put_mapping(self) -> None:
        self.put_rows(self.author(), self.dice.choice(MAPPED), self.dice.sample(TARGETS, 2))

    def put_rows(self, author: Credential, branch: str, targets: list[str]) -> None:
        self.enter(author)
        conditions = [*self.dice.sample(CONDITIONS, 2), None]
        rows = [Row(condition, targets[place % 2]) for place, condition in enumerate(conditions)]

        def is_allowed(model: Model) -> bool:
            former = model.mappings.get(branch, [])
            is_suspended = not model.exposes(branch, former)
            return (
                model.may_throughout(SESSION, MODIFY, branch)
                and model.exposes(SESSION, rows)
                and model.exposes(AUTHOR, rows)
                and (is_suspended or all(model.may(SESSION, EXPOSE, prefix(row.target)) for row in former))
            )

        def spelt(row: Row) -> Json:
            condition = '{} is "{}"'.format(*row.condition) if row.condition else "all"
            return {"filter": f"template({condition})" if "{" in row.target else condition, "target": row.target}

        command = {"put_branch_mapping": {"branch": branch, "rows": [*map(spelt, rows)]}}
        if self.attempt(author, branch, command, is_allowed):
            self.scene.jury.tell(lambda model: model.mappings.update({branch: rows}))
