//! The body of one item, read field by field.

use bytes::{Buf, Bytes};

use super::error::RestoreError;
use crate::id::SessionId;
use crate::node::feature_level::FeatureLevel;
use crate::selector::Selector;
use crate::session::locks::{Holder, LockScope};
use crate::topic::headers::Headers;
use crate::topic::path::TopicPath;

/// One item's body.
pub(super) struct Body {
    pub(super) kind: u8,
    pub(super) bytes: Bytes,
}

impl Body {
    pub(super) fn headers(&mut self) -> Result<Headers, RestoreError> {
        let length = self.u32()? as usize;
        if length == 0 || length > self.bytes.len() {
            return Err(self.illegal("headers"));
        }
        let bytes = self.bytes.split_to(length);
        Headers::from_bytes(&bytes).map_err(|_| self.illegal("headers"))
    }

    pub(super) fn feature_level(&mut self) -> Result<FeatureLevel, RestoreError> {
        let level = FeatureLevel(self.u8()?);
        if level < FeatureLevel::OLDEST { Err(self.illegal("feature level")) } else { Ok(level) }
    }

    fn short(&self) -> RestoreError {
        RestoreError::Length { kind: self.kind }
    }

    pub(super) fn illegal(&self, field: &'static str) -> RestoreError {
        RestoreError::Illegal { kind: self.kind, field }
    }

    pub(super) fn u8(&mut self) -> Result<u8, RestoreError> {
        self.bytes.try_get_u8().map_err(|_| self.short())
    }

    pub(super) fn u32(&mut self) -> Result<u32, RestoreError> {
        self.bytes.try_get_u32_le().map_err(|_| self.short())
    }

    pub(super) fn u64(&mut self) -> Result<u64, RestoreError> {
        self.bytes.try_get_u64_le().map_err(|_| self.short())
    }

    pub(super) fn hash(&mut self) -> Result<[u8; 32], RestoreError> {
        let mut hash = [0; 32];
        self.bytes.try_copy_to_slice(&mut hash).map_err(|_| self.short())?;
        Ok(hash)
    }

    pub(super) fn holder(&mut self) -> Result<Holder, RestoreError> {
        let session = SessionId(self.u64()?);
        let scope = LockScope::from_code(self.u8()?).ok_or_else(|| self.illegal("scope"))?;
        Ok(Holder { session, scope, request: self.u64()? })
    }

    pub(super) fn flags(&mut self, legal: u8, field: &'static str) -> Result<u8, RestoreError> {
        let flags = self.u8()?;
        if flags & !legal == 0 { Ok(flags) } else { Err(self.illegal(field)) }
    }

    pub(super) fn rest(&mut self) -> Bytes {
        std::mem::take(&mut self.bytes)
    }

    pub(super) fn text(&mut self) -> Result<String, RestoreError> {
        self.with_text(str::to_owned)
    }

    /// Lends the next text to `read`, without a copy.
    fn with_text<T>(&mut self, read: impl FnOnce(&str) -> T) -> Result<T, RestoreError> {
        self.with_texts(|texts| texts.text().map(read))
    }

    /// The same for several.
    pub(super) fn with_texts<T>(
        &mut self,
        read: impl FnOnce(&mut Texts<'_>) -> Result<T, RestoreError>,
    ) -> Result<T, RestoreError> {
        let mut texts = Texts { kind: self.kind, rest: &self.bytes };
        let result = read(&mut texts)?;
        self.bytes.advance(self.bytes.len() - texts.rest.len());
        Ok(result)
    }

    pub(super) fn path(&mut self) -> Result<TopicPath, RestoreError> {
        self.with_text(TopicPath::parse)?.map_err(|_| self.illegal("path"))
    }

    /// An empty text is none.
    pub(super) fn optional_path(&mut self) -> Result<Option<TopicPath>, RestoreError> {
        let text = self.text()?;
        let path = (!text.is_empty()).then(|| TopicPath::parse(&text)).transpose();
        path.map_err(|_| self.illegal("path"))
    }

    pub(super) fn texts(&mut self) -> Result<Vec<String>, RestoreError> {
        self.with_texts(|texts| texts.list(|it| it.text().map(str::to_owned)))
    }

    pub(super) fn pairs(&mut self) -> Result<Vec<(String, String)>, RestoreError> {
        (0..self.u32()?).map(|_| Ok((self.text()?, self.text()?))).collect()
    }
}

/// The texts with which a body continues.
pub(super) struct Texts<'a> {
    kind: u8,
    rest: &'a [u8],
}

impl<'a> Texts<'a> {
    /// A length or a count.
    fn number(&mut self) -> Result<usize, RestoreError> {
        let number = self.rest.try_get_u32_le().map(|number| number as usize);
        number.map_err(|_| RestoreError::Length { kind: self.kind })
    }

    pub(super) fn text(&mut self) -> Result<&'a str, RestoreError> {
        let (length, kind) = (self.number()?, self.kind);
        let text = self.rest.split_off(..length).ok_or(RestoreError::Length { kind })?;
        std::str::from_utf8(text).map_err(|_| RestoreError::Illegal { kind, field: "text" })
    }

    /// Reads a count and as many elements. A claimed count allocates little.
    pub(super) fn list<T>(
        &mut self,
        element: impl Fn(&mut Self) -> Result<T, RestoreError>,
    ) -> Result<Vec<T>, RestoreError> {
        let count = self.number()?;
        let mut list = Vec::with_capacity(count.min(16));
        for _ in 0..count {
            list.push(element(self)?);
        }
        Ok(list)
    }

    /// Reads a selector. If it has the text of `known`, it shares the memory of that one and is not parsed again.
    pub(super) fn selector(&mut self, known: Option<&Selector>) -> Result<Selector, RestoreError> {
        let text = self.text()?;
        let selector = known.filter(|known| known.as_str() == text).cloned();
        let selector = selector.or_else(|| Selector::parse(text).ok());
        selector.ok_or(RestoreError::Illegal { kind: self.kind, field: "selector" })
    }
}
