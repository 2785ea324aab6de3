//! Keeps users with the same name at different sources out of each other's branches.
//!
//! `{$Subject}` omits the prefix of an issuer or authority. New rules are refused if two sources can reach one of its branches.
//! Stored rules of that kind give these branches to nobody, because the cluster cannot tell who owns them.

use std::collections::{BTreeMap, BTreeSet};

use imbl::{OrdMap, OrdSet};

use super::SecurityStore;
use crate::security::script::{Problem, Script, ScriptError, quoted};
use crate::security::template::{PathTemplate, TemplateSegment};

/// The branches that users from two sources would share.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct SharedSubjects {
    /// Each template of which all branches are shared, with two of its sources.
    templates: OrdMap<PathTemplate, [Source; 2]>,
    /// Each template whose branch a stored principal shares with a provider's user of its name.
    names: OrdMap<PathTemplate, OrdSet<String>>,
    /// Whether the rules have two sources that can give any name, whatever their roles.
    has_several_sources: bool,
}

/// Somebody who can give a user any name.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Source {
    Provider(String),
    Handlers,
    Tickets,
}

/// Those who can have a role.
#[derive(Debug, Default)]
struct Holders<'a> {
    sources: BTreeSet<Source>,
    principals: Vec<&'a str>,
}

impl SecurityStore {
    /// Finds the shared branches again after a script.
    pub(super) fn find_shared_subjects(&mut self) {
        self.shared_subjects = self.compute_shared_subjects();
    }

    /// Checks that a script shares no branch that the `former` rules have not shared.
    ///
    /// # Errors
    /// [`ScriptError`] for the last statement, because several statements share a branch only together.
    pub fn check_subjects(&self, script: &Script, former: &Self) -> Result<(), ScriptError> {
        let (now, before) = (&self.shared_subjects, &former.shared_subjects);
        let whole = now.templates.iter().filter(|(it, _)| !before.templates.contains_key(*it));
        let is_known = |template: &PathTemplate, name: &String| {
            before.templates.contains_key(template)
                || before.names.get(template).is_some_and(|names| names.contains(name))
        };
        let single = now.names.iter().filter_map(|(template, names)| {
            Some(of_name(template, names.iter().find(|name| !is_known(template, name))?))
        });
        let mut texts = whole.map(|(it, sources)| of_sources(it, sources)).chain(single);
        let Some(text) = texts.next() else { return Ok(()) };
        let (line, column) = script.statements.last().map_or((1, 1), |it| (it.line, it.column));
        Err(ScriptError { line, column, problem: Problem::SharedSubject(text) })
    }

    /// Each template with shared branches, and a text that names the cause and the remedy.
    pub(crate) fn shared_templates(&self) -> impl Iterator<Item = (&PathTemplate, String)> {
        let SharedSubjects { templates, names, .. } = &self.shared_subjects;
        let single =
            names.iter().filter_map(|(it, names)| Some((it, of_name(it, names.get_min()?))));
        templates.iter().map(|(it, sources)| (it, of_sources(it, sources))).chain(single)
    }

    /// Whether a permission template would give a principal a branch that a user from another source gets too.
    pub(crate) fn is_shared(&self, template: &PathTemplate, principal: &str) -> bool {
        let SharedSubjects { templates, names, .. } = &self.shared_subjects;
        !self.leniency.shares_subjects
            && (templates.contains_key(template)
                || names.get(template).is_some_and(|it| it.contains(self.subject_of(principal))))
    }

    /// Whether a principal's subject identifies the target of a branch mapping. If a user from another source can have the same
    /// subject, it does so only for the holders of a permission template with that branch, because templates are checked.
    pub(crate) fn may_map_subject(
        &self,
        target: &PathTemplate,
        principal: &str,
        roles: &[String],
    ) -> bool {
        let Some(branch) = subject_branch(target).filter(|_| !self.leniency.shares_subjects) else {
            return true;
        };
        let is_stored = self.principals.contains_key(self.subject_of(principal));
        if !(self.has_several_sources() || is_stored && self.providers().next().is_some()) {
            return true;
        }
        let held = self.closure(roles).into_iter().filter_map(|role| self.templates.get(role));
        held.flat_map(OrdMap::keys)
            .any(|it| subject_branch(it) == Some(branch) && !self.is_shared(it, principal))
    }

    pub(crate) fn has_several_sources(&self) -> bool {
        self.shared_subjects.has_several_sources
    }

    /// A principal without the prefix of its issuer or authority. Any other colon is part of the name: `x:ann` must not get the
    /// branch of `ann`.
    pub(crate) fn subject_of<'a>(&self, principal: &'a str) -> &'a str {
        self.split_external(principal).map_or(principal, |(_, subject)| subject)
    }

    fn providers(&self) -> impl Iterator<Item = &str> {
        self.issuers.keys().chain(self.authorities.keys()).map(String::as_str)
    }

    fn compute_shared_subjects(&self) -> SharedSubjects {
        let mut shared = SharedSubjects::default();
        // Without a provider, each subject is a principal.
        if self.providers().next().is_none() {
            return shared;
        }
        let sources = self.sources();
        let all: BTreeSet<Source> = sources.iter().map(|(source, _)| source.clone()).collect();
        shared.has_several_sources = clash(&all, &all).is_some();
        if self.all_templates().all(|it| subject_branch(it).is_none()) {
            return shared;
        }
        let holders = self.holders_of_templates(&sources);
        for (template, own) in holders.iter().filter(|(it, _)| subject_branch(it).is_some()) {
            for (other, theirs) in holders.iter().filter(|(it, _)| may_meet(template, it)) {
                let both = [*template, *other].into_iter();
                if let Some(sources) = clash(&own.sources, &theirs.sources) {
                    shared.templates.extend(both.map(|it| (it.clone(), sources.clone())));
                } else if own.sources.iter().any(Source::is_provider)
                    && !theirs.principals.is_empty()
                {
                    for it in both {
                        let names = theirs.principals.iter().map(|name| (*name).to_owned());
                        shared.names.entry(it.clone()).or_default().extend(names);
                    }
                }
            }
        }
        shared
    }

    /// Each source with the roles that it can give. A handler can give any role.
    fn sources(&self) -> Vec<(Source, Option<Vec<String>>)> {
        let provided = self.providers().map(|name| {
            (Source::Provider(name.to_owned()), Some(Vec::from_iter(self.roles_givable_by(name))))
        });
        let tickets: Vec<String> =
            self.roles.values().flat_map(|it| it.ticket_roles.clone()).collect();
        let tickets = (!tickets.is_empty()).then_some((Source::Tickets, Some(tickets)));
        provided
            .chain(tickets)
            .chain(self.has_control_handlers().then_some((Source::Handlers, None)))
            .collect()
    }

    fn holders_of_templates(
        &self,
        sources: &[(Source, Option<Vec<String>>)],
    ) -> BTreeMap<&PathTemplate, Holders<'_>> {
        let templates_of = |roles: &[String]| -> BTreeSet<&PathTemplate> {
            // A control client can give its assignable roles to the users of any source.
            let assignable = self.roles.values().flat_map(|role| &role.assignable_roles);
            let roles: Vec<String> = roles.iter().chain(assignable).cloned().collect();
            let roles = self.closure(&roles);
            let held = self.templates.iter().filter(|(role, _)| roles.contains(role.as_str()));
            held.flat_map(|(_, templates)| templates.keys()).collect()
        };
        let mut holders: BTreeMap<&PathTemplate, Holders<'_>> = BTreeMap::new();
        for (source, roles) in sources {
            let held =
                roles.as_deref().map_or_else(|| self.all_templates().collect(), templates_of);
            for template in held {
                holders.entry(template).or_default().sources.insert(source.clone());
            }
        }
        let mut by_roles: BTreeMap<Vec<String>, Vec<&str>> = BTreeMap::new();
        for (name, _) in self.principals() {
            by_roles.entry(self.roles_of(name)).or_default().push(name);
        }
        for (roles, names) in by_roles {
            for template in templates_of(&roles) {
                holders.entry(template).or_default().principals.extend(&names);
            }
        }
        holders
    }
}

impl Source {
    fn is_provider(&self) -> bool {
        matches!(self, Self::Provider(_))
    }

    fn described(&self) -> String {
        match self {
            Self::Provider(name) => quoted(name),
            Self::Handlers => "an authentication handler".to_owned(),
            Self::Tickets => "a backend's tickets".to_owned(),
        }
    }
}

/// A provider among `own`, whose prefix the subject omits, and a different source among `theirs`.
fn clash(own: &BTreeSet<Source>, theirs: &BTreeSet<Source>) -> Option<[Source; 2]> {
    own.iter().filter(|it| it.is_provider()).find_map(|provider| {
        Some([provider.clone(), theirs.iter().find(|it| *it != provider)?.clone()])
    })
}

/// The segments of a template up to its first `{$Subject}`. `None` if it has none, or if `{$Principal}` separates its users.
fn subject_branch(template: &PathTemplate) -> Option<&[TemplateSegment]> {
    let mut plain = template.segments().iter().map(TemplateSegment::unescaped);
    if plain.clone().any(|it| *it == TemplateSegment::Principal) {
        return None;
    }
    template.segments().get(..=plain.position(|it| *it == TemplateSegment::Subject)?)
}

/// Whether another template has a user's name where this one has its subject, on a path that both can give.
fn may_meet(template: &PathTemplate, other: &PathTemplate) -> bool {
    use TemplateSegment::{Literal, Principal, Subject};
    let pairs = || template.segments().iter().zip(other.segments());
    pairs().all(|pair| !matches!(pair, (Literal(own), Literal(theirs)) if own != theirs))
        && pairs().any(|(own, theirs)| {
            matches!((own.unescaped(), theirs.unescaped()), (Subject, Subject | Principal))
        })
}

fn of_sources(template: &PathTemplate, sources: &[Source; 2]) -> String {
    let [one, other] = sources.each_ref().map(Source::described);
    format!(
        "users of {one} and of {other} would share a branch of the template {} if they had the same name; write \
         {{$Principal}} instead of {{$Subject}}, or give each source its own role and prefix",
        quoted(template.as_str())
    )
}

fn of_name(template: &PathTemplate, name: &str) -> String {
    format!(
        "the stored principal {} would share its branch of the template {} with an external user of the same name; write \
         {{$Principal}} instead of {{$Subject}}, or give the principal another role",
        quoted(name),
        quoted(template.as_str())
    )
}
