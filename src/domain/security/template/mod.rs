//! Paths with placeholders, by which one rule gives each session another branch.

mod private;
pub(super) mod wildcards;

use std::fmt;

use super::script::Problem;
use crate::session::filter::ends_key;
use crate::topic::path::TopicPath;

/// A path such as `devices/{$Subject}`. It begins with a literal segment and has at least one placeholder.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PathTemplate {
    text: String,
    /// The length of the literal segments before the first placeholder.
    prefix_bytes: usize,
    segments: Vec<TemplateSegment>,
}

/// One segment of a [`PathTemplate`].
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum TemplateSegment {
    Literal(String),
    /// `{$Principal}`
    Principal,
    /// `{$Subject}`: the principal without the prefix of its issuer or authority.
    Subject,
    /// `{Name}`: a session property that the client has not chosen.
    Property(String),
    /// `{$Escaped Name}`: one of the three placeholders above, with `/`, `+`, `#` and `%` percent-encoded.
    Escaped(Box<Self>),
    /// `{$Each Name}`: each element of a [list](super::membership), escaped in the same way.
    Each(String),
}

impl PathTemplate {
    /// Parses a template.
    ///
    /// # Errors
    /// [`Problem::Template`] with the reason.
    pub fn parse(text: &str) -> Result<Self, Problem> {
        let illegal = |reason: &str| Problem::Template {
            template: text.to_owned(),
            reason: reason.to_owned(),
        };
        let path = TopicPath::parse(text).map_err(|error| illegal(&error.to_string()))?;
        let segments: Result<Vec<_>, _> = path.segments().map(TemplateSegment::parse).collect();
        let segments = segments.map_err(illegal)?;
        if !matches!(segments.first(), Some(TemplateSegment::Literal(_))) {
            return Err(illegal("its first segment must not be a placeholder"));
        }
        if segments.iter().filter(|it| matches!(it, TemplateSegment::Each(_))).count() > 1 {
            return Err(illegal("only one placeholder can have $Each"));
        }
        let prefix_bytes =
            text.find("/{").ok_or_else(|| illegal("it has no placeholder, such as {$Subject}"))?;
        Ok(Self { text: text.to_owned(), prefix_bytes, segments })
    }

    /// The template as it is written.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// The path before the first placeholder.
    #[must_use]
    pub fn prefix(&self) -> &str {
        self.text.get(..self.prefix_bytes).unwrap_or(&self.text)
    }

    /// All segments, including the prefix.
    #[must_use]
    pub fn segments(&self) -> &[TemplateSegment] {
        &self.segments
    }

    /// The list property for whose elements the template is filled.
    #[must_use]
    pub fn list(&self) -> Option<&str> {
        self.segments.iter().find(|it| matches!(it, TemplateSegment::Each(_)))?.property()
    }

    /// Whether a placeholder has `$Each` or `$Escaped`.
    pub(crate) fn has_modifier(&self) -> bool {
        self.segments
            .iter()
            .any(|it| matches!(it, TemplateSegment::Each(_) | TemplateSegment::Escaped(_)))
    }
}

impl TemplateSegment {
    /// The session property that fills the segment.
    pub(crate) fn property(&self) -> Option<&str> {
        match self {
            Self::Property(key) | Self::Each(key) => Some(key),
            Self::Escaped(inner) => inner.property(),
            Self::Literal(_) | Self::Principal | Self::Subject => None,
        }
    }

    /// The placeholder without its `$Escaped`.
    pub(crate) fn unescaped(&self) -> &Self {
        if let Self::Escaped(inner) = self { inner } else { self }
    }

    fn parse(segment: &str) -> Result<Self, &'static str> {
        let name = segment.strip_prefix('{').and_then(|rest| rest.strip_suffix('}'));
        if name.unwrap_or(segment).contains(['{', '}']) {
            return Err("a placeholder must be a whole segment");
        }
        let Some(name) = name else { return Ok(Self::Literal(segment.to_owned())) };
        match name.split_once(' ') {
            Some(("$Escaped", name)) => Ok(Self::Escaped(Box::new(Self::named(name)?))),
            Some(("$Each", name)) => match Self::named(name) {
                Ok(Self::Property(key)) if !key.contains(ends_key) => Ok(Self::Each(key)),
                _ => Err("$Each must be followed by the name of one property"),
            },
            _ => Self::named(name),
        }
    }

    fn named(name: &str) -> Result<Self, &'static str> {
        match name {
            "$Principal" => Ok(Self::Principal),
            "$Subject" => Ok(Self::Subject),
            _ if name.is_empty() || name.starts_with('$') => Err(
                "a placeholder names $Principal, $Subject or a property that does not begin with $",
            ),
            _ => Ok(Self::Property(name.to_owned())),
        }
    }
}

impl fmt::Display for PathTemplate {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.text)
    }
}
