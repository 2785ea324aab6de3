//! `shop/{city}/{article}`: how the topic of a row is made of its cells.

use quorate_domain::topic::path::{PathError, TopicPath};

/// What a path is made of.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Template {
    parts: Vec<Part>,
    /// What replaces a slash in a cell.
    slash: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Part {
    Text(String),
    /// The cell of the column of this name.
    Column(String),
}

/// A cell that a path cannot have there.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PathProblem {
    /// A path has no empty part.
    #[error("the cell in the column {column:?} is empty, but the topic path needs it")]
    Empty {
        /// Which.
        column: String,
    },
    /// The topic would be on another level than those of other rows.
    #[error(
        "{cell:?} in the column {column:?} contains a slash, which would split it into two path segments: pass \
         `--slash _` to replace it in the path, or `--slash /` to keep it"
    )]
    Slash {
        /// Which.
        column: String,
        /// What it has.
        cell: String,
    },
    /// Too long, for example.
    #[error("{0}")]
    Path(#[from] PathError),
}

impl Template {
    /// Reads a template.
    ///
    /// # Errors
    /// What is wrong with it.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let (mut parts, mut rest) = (Vec::new(), text);
        while let Some((before, after)) = rest.split_once('{') {
            let Some((column, after)) = after.split_once('}') else {
                return Err(format!("{{{after} has no closing brace, as in 'shop/{{city}}'"));
            };
            if column.trim().is_empty() {
                return Err("put a column name in braces, as in 'shop/{city}'".to_owned());
            }
            parts.extend((!before.is_empty()).then(|| Part::Text(before.to_owned())));
            parts.push(Part::Column(column.trim().to_owned()));
            rest = after;
        }
        parts.extend((!rest.is_empty()).then(|| Part::Text(rest.to_owned())));
        let template = Self { parts, slash: None };
        // With any cells: the other parts of the path are wrong for all rows or for none.
        template.path(|_| Some("x")).map_err(|problem| problem.to_string())?;
        Ok(template)
    }

    /// Replaces the slashes in cells with this text, instead of refusing them.
    pub(crate) fn with_slash(self, slash: Option<String>) -> Self {
        Self { slash, ..self }
    }

    /// The columns that it names.
    pub(super) fn columns(&self) -> impl Iterator<Item = &str> {
        self.parts.iter().filter_map(|part| match part {
            Part::Column(name) => Some(&**name),
            Part::Text(_) => None,
        })
    }

    /// The path of a row.
    ///
    /// # Errors
    /// [`PathProblem`].
    pub(super) fn path<'a>(
        &self,
        cell: impl Fn(&str) -> Option<&'a str>,
    ) -> Result<TopicPath, PathProblem> {
        let is_whole = self.parts.len() == 1;
        let mut path = String::new();
        for part in &self.parts {
            let column = match part {
                Part::Text(text) => {
                    path.push_str(text);
                    continue;
                }
                Part::Column(column) => column.clone(),
            };
            let cell = cell(&column).unwrap_or_default().trim();
            if cell.is_empty() {
                return Err(PathProblem::Empty { column });
            }
            if let Some(slash) = &self.slash {
                path.push_str(&cell.replace('/', slash));
                continue;
            }
            // A column may hold whole paths.
            if cell.contains('/') && !is_whole {
                return Err(PathProblem::Slash { column, cell: cell.to_owned() });
            }
            path.push_str(cell);
        }
        Ok(TopicPath::parse(&path)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_made_of_cells() {
        let path = |template: &str, cell: &'static str| {
            let template = Template::parse(template).unwrap();
            template
                .path(|_| Some(cell))
                .map(|path| path.to_string())
                .map_err(|error| error.to_string())
        };
        assert_eq!(
            path("shop/{city}/{article no}", " Berlin "),
            Ok("shop/Berlin/Berlin".to_owned())
        );
        assert_eq!(path("shop/c-{city}.x", "Köln"), Ok("shop/c-Köln.x".to_owned()));
        assert_eq!(path("{topic}", "a/b"), Ok("a/b".to_owned()));
        assert!(path("shop/{city}", "a/b").unwrap_err().contains("\"a/b\" in the column \"city\""));
        assert!(path("shop/{city}", " ").unwrap_err().contains("\"city\" is empty"));
        assert!(path("{topic}", "a//b").unwrap_err().contains("empty segment"));
    }

    #[test]
    fn a_template_that_fits_no_row_is_refused() {
        for (text, expected) in [
            ("shop/{city", "closing brace"),
            ("shop/{ }", "column name in braces"),
            ("shop//{city}", "empty segment"),
            ("/{city}", "empty segment"),
            ("", "empty"),
        ] {
            let refused = Template::parse(text).unwrap_err();
            assert!(refused.contains(expected), "{text}: {refused}");
        }
    }
}
