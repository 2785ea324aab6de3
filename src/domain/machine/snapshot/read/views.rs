//! Topic views, what they have made, and what they still have to do.

use std::cmp::Reverse;
use std::sync::Arc;

use super::Reader;
use super::body::Body;
use super::error::RestoreError;
use crate::id::Index;
use crate::limits::VALUE_BYTES_MAX;
use crate::machine::snapshot::kind;
use crate::topic::headers::Headers;
use crate::topic::path::TopicPath;
use crate::topic::value::own;
use crate::views::{
    Claim, Outputs, PassedValue, Passing, Postponed, Progress, Reading, Turn, ViewDefinition,
    ViewSpecification, Waiting, WaitingChange, Window,
};

impl Reader {
    pub(super) fn views(&mut self, body: &mut Body) -> Result<(), RestoreError> {
        let views = &mut self.machine.views;
        match body.kind {
            kind::VIEWS if self.after == kind::VIEWS => {
                return Err(RestoreError::Double { kind: body.kind });
            }
            kind::VIEWS => views.restore_newest((body.u64()?, body.u64()?)),
            kind::VIEW => {
                let (number, put) = (body.u64()?, Index(body.u64()?));
                let is_full = body.flags(1, "flags")? == 1;
                let progress = (body.u8()?, body.optional_path()?);
                let progress = Progress::from_parts(progress.0, progress.1);
                let progress = progress.ok_or_else(|| body.illegal("progress"))?;
                let name = body.text()?;
                let specification = ViewSpecification::parse(&body.text()?);
                let specification = specification.map_err(|_| body.illegal("specification"))?;
                let (principal, roles) = (body.text()?, body.texts()?);
                let definition =
                    ViewDefinition { number, name, specification, principal, roles, put };
                if !views.restore(definition, progress, is_full) {
                    return Err(RestoreError::Double { kind: body.kind });
                }
            }
            kind::OUTPUTS => {
                let (view, outputs) = (body.u64()?, body.outputs()?);
                let (source, outputs) = outputs;
                for path in outputs.paths.iter() {
                    let claim = Claim { depth: outputs.depth, view, source: source.clone() };
                    views.claim(path, claim);
                }
                if outputs.paths.is_empty() || !views.restore_outputs(view, &source, outputs) {
                    return Err(body.illegal("view"));
                }
            }
            kind::WAITING => {
                let place = (body.u64()?, body.u64()?);
                let (view, put, source) = (body.u64()?, Index(body.u64()?), body.path()?);
                let change = match body.u8()? {
                    0 => WaitingChange::Newest,
                    1 => WaitingChange::Delayed(None),
                    2 => WaitingChange::Delayed(Some(body.reading()?)),
                    _ => return Err(body.illegal("change")),
                };
                if !views.restore_waiting(place, Waiting { view, put, source, change }) {
                    return Err(body.illegal("number"));
                }
            }
            _ => {
                let place = (body.u8()?, body.path()?);
                let postponed = Postponed::from_flags(body.u64()?, body.flags(7, "flags")?);
                if views.is_postponed(&place) {
                    return Err(RestoreError::Double { kind: body.kind });
                }
                views.postpone(place, postponed);
            }
        }
        Ok(())
    }

    /// A value on its way to the views.
    pub(super) fn passing(&mut self, body: &mut Body) -> Result<(), RestoreError> {
        let (number, depth, topic) = (body.u64()?, Reverse(body.u8()?), body.path()?);
        let (next, at) = (body.u64()?, Index(body.u64()?));
        let flags = body.flags(7, "flags")?;
        let headers = if flags & 4 != 0 { body.headers()? } else { Headers::none() };
        let value = (flags & 1 != 0).then(|| own(&body.rest()));
        if value.as_ref().is_some_and(|value| value.len() > VALUE_BYTES_MAX) {
            return Err(body.illegal("value"));
        }
        let value = Arc::new(PassedValue::new(at, value, headers, flags & 2 != 0));
        let turn = Turn { number, depth, topic };
        match self.machine.views.restore_passing(&turn, Passing { next, value }) {
            true => Ok(()),
            false => Err(body.illegal("number")),
        }
    }
}

impl Body {
    /// What a view has made of a source.
    fn outputs(&mut self) -> Result<(TopicPath, Outputs), RestoreError> {
        let (put, depth, flags) = (Index(self.u64()?), self.u8()?, self.flags(3, "flags")?);
        let source = self.path()?;
        let paths = (0..self.u32()?).map(|_| self.path()).collect::<Result<Vec<_>, _>>()?;
        let window = match flags & 1 {
            0 => None,
            _ => Some(Window {
                since_ms: self.u64()?,
                passed: self.u32()?,
                is_held: self.flags(1, "window")? == 1,
            }),
        };
        let shown = match flags & 2 {
            0 => None,
            _ => Some((Index(self.u64()?), self.reading()?)),
        };
        Ok((source, Outputs { depth, put, paths: paths.into(), window, shown }))
    }

    /// What a view has made of a source at a time, to the end of the item.
    fn reading(&mut self) -> Result<Arc<Reading>, RestoreError> {
        let reading = Reading::decode(self.rest());
        reading.map(Arc::new).ok_or_else(|| self.illegal("reading"))
    }
}
