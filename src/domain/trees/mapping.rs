//! One branch mapping: which topics sessions see at a branch and below.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::vouched::Vouched;
use crate::hash::{ItemKind, digest, item};
use crate::limits;
use crate::outcome::Rejection;
use crate::security::identity::Identity;
use crate::security::permission::PathPermission;
use crate::security::rights::Rights;
use crate::security::store::SecurityStore;
use crate::security::template::{PathTemplate, TemplateSegment};
use crate::session::filter::{Filtered, SessionFilter, SessionFilterError};
use crate::session::profile::GRANTED;
use crate::topic::path::TopicPath;
use crate::work::Work;

/// Estimated memory of a row without its texts and compiled expressions, in bytes.
const ROW_BYTES: usize = 256;
/// Work of filling one segment of a template.
const SEGMENT_WORK: usize = 500;
/// The target of every row of a suspended mapping. It shows neither the row's topics nor those that the row hides.
const NOWHERE: &str = "$suspended";
/// The property that depends on the node which serves a session.
const OF_NODE: &str = "$ServerName";

/// Which topics sessions see at a branch and below. The first row whose filter matches a session counts for it; of a
/// session that no row matches, the mapping says nothing.
#[derive(Debug, Clone)]
pub struct BranchMapping {
    branch: TopicPath,
    rows: Vec<MappingRow>,
    /// The properties that its filters name.
    keys: BTreeSet<Arc<str>>,
    /// Estimated memory.
    bytes: usize,
    /// `None` before feature level 9.
    author: Option<MappingAuthor>,
}

/// Who has put a branch mapping. The roles follow those of the principal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MappingAuthor {
    /// Empty is anonymous.
    pub principal: String,
    pub roles: Vec<String>,
    /// The roles may not expose all targets, so the sessions that match a row see nothing.
    pub is_suspended: bool,
}

impl MappingAuthor {
    pub(crate) fn identity(&self) -> Identity<'_> {
        Identity::named(&self.principal, &self.roles)
    }
}

/// One row of a branch mapping.
#[derive(Debug, Clone)]
pub struct MappingRow {
    text: String,
    filter: SessionFilter,
    target: TopicPath,
    /// The parsed target, if the filter is written as `template(FILTER)`.
    template: Option<PathTemplate>,
}

/// Why rows are no branch mapping.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MappingError {
    /// More than [`limits::MAPPING_ROWS_MAX`].
    #[error("a branch mapping has at most {} rows", limits::MAPPING_ROWS_MAX)]
    TooManyRows,
    /// More than [`limits::MAPPING_BYTES_MAX`].
    #[error("the rows of a branch mapping have at most {} bytes", limits::MAPPING_BYTES_MAX)]
    TooLong,
    /// Not a session filter.
    #[error("row {row}: {error}")]
    Filter {
        /// Which row, counted from 1.
        row: usize,
        /// What is wrong with it.
        error: SessionFilterError,
    },
    /// A target that cannot be filled in for each session.
    #[error("row {row}: {reason}")]
    Template {
        /// Which row, counted from 1.
        row: usize,
        reason: String,
    },
    /// A filter that depends on the node of a session.
    #[error(
        "row {row}: a filter cannot name $ServerName here: a session has the same tree on every node"
    )]
    OfNode {
        /// Which row, counted from 1.
        row: usize,
    },
    /// More than [`limits::SELECTOR_COMPILED_BYTES_MAX`].
    #[error("row {row}: the expressions up to here are too large when compiled")]
    Expressions {
        /// Which row, counted from 1.
        row: usize,
    },
    /// More than [`limits::MAPPING_PROPERTIES_MAX`].
    #[error(
        "the filters of a branch mapping name at most {} properties",
        limits::MAPPING_PROPERTIES_MAX
    )]
    TooManyProperties,
}

impl BranchMapping {
    /// The mapping of a branch with these rows: a session filter and a branch of the topic tree each.
    ///
    /// # Errors
    /// [`MappingError`] names the first thing that is wrong.
    pub fn new(branch: TopicPath, rows: &[(String, TopicPath)]) -> Result<Self, MappingError> {
        if rows.len() > limits::MAPPING_ROWS_MAX {
            return Err(MappingError::TooManyRows);
        }
        let texts = rows.iter().map(|(filter, target)| filter.len() + target.as_str().len());
        let texts = branch.as_str().len() + texts.sum::<usize>();
        if texts > limits::MAPPING_BYTES_MAX {
            return Err(MappingError::TooLong);
        }
        let mut parsed = Vec::with_capacity(rows.len());
        let (mut keys, mut compiled) = (BTreeSet::<Arc<str>>::new(), 0);
        for (row, (text, target)) in (1..).zip(rows) {
            let inner = MappingRow::template_filter(text);
            let template = inner.map(|_| parse_template(target)).transpose();
            let template = template.map_err(|reason| MappingError::Template { row, reason })?;
            if let Some(template) = &template {
                let properties = template.segments().iter().filter_map(TemplateSegment::property);
                keys.extend(properties.chain(["$Principal", GRANTED]).map(Arc::<str>::from));
                compiled += size_of_template(template);
            }
            let filter = SessionFilter::parse(inner.unwrap_or(text))
                .map_err(|error| MappingError::Filter { row, error })?;
            compiled += filter.compiled_bytes();
            if compiled > limits::SELECTOR_COMPILED_BYTES_MAX {
                return Err(MappingError::Expressions { row });
            }
            let named = filter.keys();
            if named.contains(OF_NODE) {
                return Err(MappingError::OfNode { row });
            }
            keys.extend(named.into_iter().map(Arc::<str>::from));
            if keys.len() > limits::MAPPING_PROPERTIES_MAX {
                return Err(MappingError::TooManyProperties);
            }
            parsed.push(MappingRow {
                text: text.clone(),
                filter,
                target: target.clone(),
                template,
            });
        }
        let bytes = ROW_BYTES * (1 + parsed.len()) + texts + compiled;
        Ok(Self { branch, rows: parsed, keys, bytes, author: None })
    }

    /// The same mapping by another author.
    #[must_use]
    pub(crate) fn by(self, author: Option<MappingAuthor>) -> Self {
        Self { author, ..self }
    }

    /// Who has put it; `None` before feature level 9.
    #[must_use]
    pub fn author(&self) -> Option<&MappingAuthor> {
        self.author.as_ref()
    }

    /// Whether it shows nothing, because its author may no longer expose its targets.
    #[must_use]
    pub fn is_suspended(&self) -> bool {
        self.author.as_ref().is_some_and(|author| author.is_suspended)
    }

    /// The rows that have the same effect without an author, as the record of past trees needs them.
    #[must_use]
    pub fn as_applied(&self) -> Cow<'_, Self> {
        if !self.is_suspended() {
            return Cow::Borrowed(self);
        }
        let closed = |row: &MappingRow| MappingRow {
            text: MappingRow::template_filter(&row.text).unwrap_or(&row.text).to_owned(),
            filter: row.filter.clone(),
            target: nowhere(),
            template: None,
        };
        let (branch, rows) = (self.branch.clone(), self.rows.iter().map(closed).collect());
        Cow::Owned(Self { branch, rows, keys: self.keys.clone(), bytes: self.bytes, author: None })
    }

    /// The first target that these rights may not expose.
    pub(crate) fn forbidden_target(&self, rights: &Rights) -> Option<&str> {
        let exposed =
            self.rows.iter().map(|row| MappingRow::exposed_branch(&row.text, &row.target));
        // Many rows may lead to one branch.
        let mut exposed = exposed.collect::<BTreeSet<_>>().into_iter();
        exposed.find(|branch| !rights.may_in_branch(PathPermission::ExposeBranch, branch))
    }

    /// Whether a target has `{$Subject}`.
    pub(crate) fn has_subject(&self) -> bool {
        let templates = self.rows.iter().filter_map(|row| row.template.as_ref());
        templates
            .flat_map(PathTemplate::segments)
            .any(|it| *it.unescaped() == TemplateSegment::Subject)
    }

    /// The branch of the session tree.
    #[must_use]
    pub fn branch(&self) -> &TopicPath {
        &self.branch
    }

    /// Its rows, in order.
    #[must_use]
    pub fn rows(&self) -> &[MappingRow] {
        &self.rows
    }

    /// The branch of the topic tree that a session sees there; none: no row is for it.
    #[must_use]
    pub fn target_for(&self, session: &impl Filtered, store: &SecurityStore) -> Option<TopicPath> {
        let mut work = Work::UNLIMITED;
        self.target_within(session, store, &mut work).ok()?
    }

    /// As [`Self::target_for`], unless that takes more than `work`.
    pub(crate) fn target_within(
        &self,
        session: &impl Filtered,
        store: &SecurityStore,
        work: &mut Work,
    ) -> Result<Option<TopicPath>, Rejection> {
        let session = &Vouched { session, store };
        for row in &self.rows {
            let segments = row.template.as_ref().map_or(0, |it| it.segments().len());
            if !work.spend(|| row.filter.work(session).saturating_add(segments * SEGMENT_WORK)) {
                return Err(Rejection::TooExpensive);
            }
            if !row.filter.matches(session) {
                continue;
            }
            if self.is_suspended() {
                return Ok(Some(nowhere()));
            }
            if let Some(target) = row.filled_target(session, store) {
                return Ok(Some(target));
            }
        }
        Ok(None)
    }

    /// The properties that its filters name.
    pub(crate) fn keys(&self) -> &BTreeSet<Arc<str>> {
        &self.keys
    }

    /// Estimated memory, in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn is_same_as(&self, other: &Self) -> bool {
        let texts = |row: &MappingRow| (row.text.clone(), row.target.clone());
        self.branch == other.branch
            && self.author == other.author
            && self.rows.len() == other.rows.len()
            && self.rows.iter().map(texts).eq(other.rows.iter().map(texts))
    }

    /// The item of the state hash for its author, which includes the real targets of a suspended mapping.
    pub(super) fn author_item(&self) -> Option<u64> {
        let MappingAuthor { principal, roles, is_suspended } = self.author.as_ref()?;
        let texts = std::iter::once(principal).chain(roles);
        Some(texts.fold(self.item(), |before, text| {
            item(
                ItemKind::BranchMapping,
                [before, digest(text.as_bytes()), u64::from(*is_suspended), 0],
            )
        }))
    }

    /// The item of the state hash for its rows.
    pub(super) fn item(&self) -> u64 {
        let text = |text: &str| digest(text.as_bytes());
        self.rows.iter().fold(text(self.branch.as_str()), |before, row| {
            let words = [before, text(&row.text), text(row.target.as_str())];
            item(ItemKind::BranchMapping, words)
        })
    }
}

fn nowhere() -> TopicPath {
    TopicPath::parse(NOWHERE).expect("the path is legal")
}

fn parse_template(target: &TopicPath) -> Result<PathTemplate, String> {
    let template = PathTemplate::parse(target.as_str()).map_err(|problem| problem.to_string())?;
    match template.list() {
        Some(_) => Err("a row has one target, so it cannot have $Each".to_owned()),
        None => Ok(template),
    }
}

/// The estimated memory is part of the replicated state, so it must not depend on the platform.
fn size_of_template(template: &PathTemplate) -> usize {
    2 * template.as_str().len() + 64 * template.segments().len()
}

impl MappingRow {
    /// The filter in `template(FILTER)`. No filter has that form, so targets of earlier releases remain literal.
    #[must_use]
    pub fn template_filter(text: &str) -> Option<&str> {
        text.strip_prefix("template(")?.strip_suffix(')')
    }

    /// The branch that contains the targets of a row for all sessions.
    pub(crate) fn exposed_branch<'a>(filter: &str, target: &'a TopicPath) -> &'a str {
        let target = target.as_str();
        let split = Self::template_filter(filter).and_then(|_| target.split_once("/{"));
        split.map_or(target, |(prefix, _)| prefix)
    }

    /// `None` if a placeholder has no value. Properties that the client has chosen fill none.
    fn filled_target(&self, session: &impl Filtered, store: &SecurityStore) -> Option<TopicPath> {
        let Some(template) = &self.template else { return Some(self.target.clone()) };
        let granted = session.property(GRANTED).unwrap_or_default();
        let properties: BTreeMap<String, String> = (template.segments().iter())
            .filter_map(TemplateSegment::property)
            .filter(|key| granted.split(' ').any(|it| it == *key))
            .filter_map(|key| Some((key.to_owned(), session.property(key)?.into_owned())))
            .collect();
        let principal = session.property("$Principal").unwrap_or_default();
        if !store.may_map_subject(template, &principal, session.roles()) {
            return None;
        }
        let paths = store.fill(template, Identity::granted(&principal, &[], &properties)).ok()?;
        TopicPath::parse(paths.first()?).ok()
    }

    /// The text of its session filter.
    #[must_use]
    pub fn filter(&self) -> &str {
        &self.text
    }

    /// The branch of the topic tree.
    #[must_use]
    pub fn target(&self) -> &TopicPath {
        &self.target
    }
}
