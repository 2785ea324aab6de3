//! The header of a table. It is the first row that has the columns of the template, so titles above it do no harm. The same
//! columns tell which character separates cells.

use super::csv::{self, Dialect, Quoting, RowProblem};
use super::lines::Lines;
use super::{TableProblem, Template};

/// The name for an unnamed first column, in which pandas and R write their row labels.
const INDEX: &str = "index";
/// Rows in which the head is looked for.
const HEAD_ROWS_MAX: usize = 20;
/// What divides cells, the most usual first.
const DELIMITERS: [u8; 3] = *b",;\t";

/// The names of the columns.
#[derive(Debug, Clone)]
pub(super) struct Head {
    pub(super) line: u64,
    pub(super) columns: Vec<String>,
    pub(super) dialect: Dialect,
    /// Whether the first column had no name, and is now called [`INDEX`].
    pub(super) has_index: bool,
}

impl Head {
    /// Reads up to the first row that has the columns of a template.
    pub(super) fn find(
        lines: &mut Lines,
        template: &Template,
        has_quotes: bool,
    ) -> Result<Self, (u64, TableProblem)> {
        let mut widest = None::<Self>;
        let mut delimiters = DELIMITERS.to_vec();
        for _ in 0..HEAD_ROWS_MAX {
            let line = lines.read() + 1;
            let row = head_row(lines, has_quotes.then_some(&delimiters[..]));
            let row = row.map_err(|problem| (line, problem.into()))?;
            if row.is_empty() {
                break;
            }
            // A line for the spreadsheet, which does not show it.
            if let Some([delimiter, ..]) = row.trim_ascii_start().strip_prefix(b"sep=")
                && delimiter.is_ascii()
            {
                delimiters = vec![*delimiter];
                continue;
            }
            let heads = delimiters.iter().filter_map(|delimiter| {
                let dialect = Dialect { delimiter: *delimiter, has_quotes };
                let cells = csv::cells(&row, dialect)?;
                let mut columns: Vec<_> = cells.iter().map(|cell| cell.trim().to_owned()).collect();
                let is_blank = columns.iter().all(String::is_empty);
                let has_index = line == 1 && name_index(&mut columns);
                (!is_blank).then_some(Self { line, columns, dialect, has_index })
            });
            let heads: Vec<Self> = heads.collect();
            let fitting = heads.iter().filter(|head| head.missing(template).is_none());
            // The first of those that have the most columns.
            if let Some(head) = fitting.rev().max_by_key(|head| head.columns.len()) {
                if head.dialect.has_stray_quote(&row) {
                    return Err((line, RowProblem::StrayQuote.into()));
                }
                return Ok(head.clone());
            }
            let width = |head: &Self| head.names().count();
            for head in heads {
                if widest.as_ref().is_none_or(|widest| width(widest) < width(&head)) {
                    widest = Some(head);
                }
            }
        }
        let widest = widest.ok_or_else(|| (lines.read().max(1), TableProblem::Empty))?;
        let column = widest.missing(template).unwrap_or_default().to_owned();
        let columns = widest.names().cloned().collect();
        Err((widest.line, TableProblem::NoColumn { flag: "--topic", column, columns }))
    }

    pub(super) fn names(&self) -> impl Iterator<Item = &String> {
        self.columns.iter().filter(|name| !name.is_empty())
    }

    /// A column of the template that is not there.
    fn missing<'a>(&self, template: &'a Template) -> Option<&'a str> {
        template.columns().find(|name| place(&self.columns, name).is_none())
    }
}

/// Names the first column if it is the only one without a name. Returns whether it did.
fn name_index(columns: &mut [String]) -> bool {
    let [first, others @ ..] = columns else { return false };
    let is_index = first.is_empty()
        && others.iter().all(|name| !name.is_empty() && !name.eq_ignore_ascii_case(INDEX));
    if is_index {
        first.push_str(INDEX);
    }
    is_index
}

/// The column of a name. If none is spelled like that, one in which only the case of letters differs.
pub(super) fn place(columns: &[String], name: &str) -> Option<usize> {
    let exact = columns.iter().position(|column| column == name);
    exact.or_else(|| {
        let name = name.to_lowercase();
        let mut similar =
            columns.iter().enumerate().filter(|(_, column)| column.to_lowercase() == name);
        similar.next().filter(|_| similar.next().is_none()).map(|(at, _)| at)
    })
}

/// A row whose delimiter is not known yet. A name can have several lines if it is quoted, at the start of the row or after
/// one of `quotes_after`.
fn head_row(lines: &mut Lines, quotes_after: Option<&[u8]>) -> Result<Vec<u8>, RowProblem> {
    let (mut row, mut quoting) = (Vec::new(), Quoting::CellStart);
    loop {
        let is_continued = !row.is_empty();
        let added = lines.append(&mut row)?;
        if let Some(delimiters) = quotes_after {
            quoting = quoting.after(added, delimiters);
        }
        match quoting {
            Quoting::Open => {}
            Quoting::Stray if is_continued => return Err(RowProblem::StrayQuote),
            _ => return Ok(row),
        }
    }
}
