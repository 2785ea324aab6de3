//! Reads of a Rust file what the checks need: paths, modules, words.

/// One word or one punctuation mark of a file, comments left out and literals emptied.
#[derive(Debug)]
pub(crate) struct Token {
    pub(crate) text: String,
    pub(crate) line: usize,
    pub(crate) in_tests: bool,
}

/// A path that a file uses, with groups spread out, `super` resolved, and its crate named: `crate::domain::id`.
#[derive(Debug)]
pub(crate) struct UsedPath {
    pub(crate) segments: Vec<String>,
    pub(crate) line: usize,
    pub(crate) imported: bool,
    pub(crate) in_tests: bool,
}

/// A `mod name;` declaration.
#[derive(Debug)]
pub(crate) struct Declared {
    name: String,
    /// Inline modules around it.
    inside: Vec<String>,
    /// From a `path` attribute.
    file: Option<String>,
}

impl Declared {
    /// The files that the declaration can mean, in the file `path`.
    pub(crate) fn files(&self, path: &str, is_root: bool) -> Vec<String> {
        let (folder, file) = path.rsplit_once('/').unwrap_or(("", path));
        if let Some(named) = &self.file {
            return vec![normalised(&format!("{folder}/{named}"))];
        }
        let stem = file.strip_suffix(".rs").unwrap_or(file);
        let mut base = folder.to_owned();
        if !is_root && stem != "mod" {
            base = format!("{base}/{stem}");
        }
        for module in &self.inside {
            base = format!("{base}/{module}");
        }
        let name = &self.name;
        vec![format!("{base}/{name}.rs"), format!("{base}/{name}/mod.rs")]
    }
}

/// A path with its `..` taken.
fn normalised(path: &str) -> String {
    let mut parts: Vec<&str> = Vec::new();
    for part in path.split('/') {
        match part {
            ".." => {
                parts.pop();
            }
            "." => {}
            other => parts.push(other),
        }
    }
    parts.join("/")
}

/// What the rules need to know of one file.
#[derive(Debug)]
pub(crate) struct Source {
    pub(crate) tokens: Vec<Token>,
    pub(crate) paths: Vec<UsedPath>,
    pub(crate) modules: Vec<Declared>,
}

impl Source {
    pub(crate) fn read(path: &str, text: &str) -> Self {
        let mut reader = Reader { module: module_of(path), ..Reader::new(tokenize(text)) };
        reader.read();
        let own = path.strip_prefix("src/").and_then(|inside| inside.split_once('/'));
        for used in &mut reader.paths {
            qualify(&mut used.segments, own.map(|(name, _)| name));
        }
        Self { tokens: reader.tokens, paths: reader.paths, modules: reader.modules }
    }
}

/// Writes a path that begins with `crate` or with a crate of the workspace as `crate::NAME::…`, wherever it is used.
fn qualify(segments: &mut Vec<String>, own_crate: Option<&str>) {
    let Some(first) = segments.first().cloned() else { return };
    let name = if first == "crate" { own_crate } else { first.strip_prefix("quorate_") };
    if let Some(name) = name {
        segments.splice(..1, ["crate".to_owned(), name.to_owned()]);
    }
}

/// The module path of a file within its crate, `crate` first. Tests and benchmarks are their own crate's root.
fn module_of(path: &str) -> Vec<String> {
    let mut module = vec!["crate".to_owned()];
    let in_member = path.strip_prefix("src/").and_then(|inside| Some(inside.split_once('/')?.1));
    let inside = in_member.or_else(|| path.strip_prefix("storage/src/"));
    for part in inside.unwrap_or("").split('/') {
        let name = part.strip_suffix(".rs").unwrap_or(part);
        if !["", "mod", "lib", "main"].contains(&name) {
            module.push(name.to_owned());
        }
    }
    module
}

/// Walks over a file's tokens and notes paths and module declarations.
struct Reader {
    tokens: Vec<Token>,
    at: usize,
    module: Vec<String>,
    /// Open inline modules: name, and the brace depth outside.
    inline: Vec<(String, usize)>,
    braces: usize,
    paths: Vec<UsedPath>,
    modules: Vec<Declared>,
}

impl Reader {
    fn new(tokens: Vec<Token>) -> Self {
        Self {
            tokens,
            at: 0,
            module: Vec::new(),
            inline: Vec::new(),
            braces: 0,
            paths: Vec::new(),
            modules: Vec::new(),
        }
    }

    fn peek(&self, ahead: usize) -> &str {
        self.tokens.get(self.at + ahead).map_or("", |token| token.text.as_str())
    }

    fn read(&mut self) {
        let mut file = None;
        while self.at < self.tokens.len() {
            let in_tests = self.inline.iter().any(|(name, _)| name == "tests");
            if let Some(token) = self.tokens.get_mut(self.at) {
                token.in_tests = in_tests;
            }
            let word = self.peek(0).to_owned();
            match word.as_str() {
                "{" => self.braces += 1,
                "}" => {
                    self.braces = self.braces.saturating_sub(1);
                    if self.inline.last().is_some_and(|(_, depth)| *depth == self.braces) {
                        self.inline.pop();
                    }
                }
                "path" if self.peek(1) == "=" && self.peek(2).starts_with('"') => {
                    file = Some(self.peek(2).trim_matches('"').to_owned());
                }
                "mod" if is_word(self.peek(1)) => {
                    let name = self.peek(1).to_owned();
                    if self.peek(2) == ";" {
                        let inside = self.inline.iter().map(|(name, _)| name.clone()).collect();
                        self.modules.push(Declared { name, inside, file: file.take() });
                    } else if self.peek(2) == "{" {
                        self.inline.push((name, self.braces));
                    }
                    self.at += 2;
                    continue;
                }
                "use" => {
                    self.at += 1;
                    self.read_use_tree(&[], true, in_tests);
                    continue;
                }
                _ if is_word(&word) => {
                    self.read_use_tree(&[], false, in_tests);
                    continue;
                }
                _ => {}
            }
            self.at += 1;
        }
    }

    /// Reads one path, with its groups when it is imported.
    fn read_use_tree(&mut self, before: &[String], imported: bool, in_tests: bool) {
        let line = self.tokens.get(self.at).map_or(0, |token| token.line);
        let mut segments = before.to_vec();
        while self.peek(0) == "::" {
            self.at += 1;
        }
        loop {
            let word = self.peek(0).to_owned();
            if imported && word == "{" {
                self.at += 1;
                while !matches!(self.peek(0), "}" | "") {
                    let start = self.at;
                    self.read_use_tree(&segments, true, in_tests);
                    if self.peek(0) == "," || self.at == start {
                        self.at += 1;
                    }
                }
                self.at += 1;
                return;
            }
            if !is_word(&word) && word != "*" {
                break;
            }
            if let Some(token) = self.tokens.get_mut(self.at) {
                token.in_tests = in_tests;
            }
            segments.push(word);
            self.at += 1;
            if self.peek(0) != "::" {
                break;
            }
            self.at += 1;
        }
        if imported && self.peek(0) == "as" {
            self.at += 2;
        }
        if !segments.is_empty() {
            let segments = self.resolved(segments);
            self.paths.push(UsedPath { segments, line, imported, in_tests });
        } else if imported {
            self.at += 1;
        }
    }

    /// The same path from the crate's root, when it climbs by `super` or starts at `self`.
    fn resolved(&self, segments: Vec<String>) -> Vec<String> {
        let climbs = segments.iter().take_while(|segment| *segment == "super").count();
        let starts_here = segments.len() > 1 && segments.first().is_some_and(|s| s == "self");
        if climbs == 0 && !starts_here {
            return segments;
        }
        let mut module = self.module.clone();
        module.extend(self.inline.iter().map(|(name, _)| name.clone()));
        module.truncate(module.len().saturating_sub(climbs).max(1));
        module.extend(segments.into_iter().skip(climbs + usize::from(starts_here)));
        module
    }
}

fn is_word(text: &str) -> bool {
    text.starts_with(|c: char| c.is_alphabetic() || c == '_')
}

/// Cuts a file into tokens. Comments vanish; a string becomes one token in quotes; a character or
/// a number becomes a token that no rule looks for.
fn tokenize(text: &str) -> Vec<Token> {
    let mut tokens = Vec::new();
    let characters: Vec<char> = text.chars().collect();
    let at = |index: usize| characters.get(index).copied().unwrap_or('\0');
    let (mut index, mut line) = (0, 1);
    while index < characters.len() {
        let (start, start_line) = (index, line);
        match at(index) {
            '/' if at(index + 1) == '/' => {
                while index < characters.len() && at(index) != '\n' {
                    index += 1;
                }
                continue;
            }
            '/' if at(index + 1) == '*' => index = end_of_comment(&characters, index),
            'r' | 'b' | 'c' if raw_hashes(&characters, index).is_some() => {
                let (quote, hashes) = raw_hashes(&characters, index).unwrap_or((index, 0));
                index = end_of_raw_string(&characters, quote, hashes);
                tokens.push(Token { text: "\"\"".to_owned(), line, in_tests: false });
            }
            '"' => {
                index += 1;
                while index < characters.len() && at(index) != '"' {
                    index += if at(index) == '\\' { 2 } else { 1 };
                }
                index += 1;
                let inside = characters.get(start..index).unwrap_or(&[]).iter().collect();
                tokens.push(Token { text: inside, line, in_tests: false });
            }
            '\'' => {
                // A lifetime has no closing quote two or more characters on.
                let is_character = at(index + 1) == '\\' || at(index + 2) == '\'';
                index += 1;
                if is_character {
                    while index < characters.len() && at(index) != '\'' {
                        index += if at(index) == '\\' { 2 } else { 1 };
                    }
                    index += 1;
                }
                tokens.push(Token { text: "'".to_owned(), line, in_tests: false });
            }
            c if c.is_alphanumeric() || c == '_' => {
                while at(index).is_alphanumeric() || at(index) == '_' {
                    index += 1;
                }
                let word = characters.get(start..index).unwrap_or(&[]).iter().collect();
                tokens.push(Token { text: word, line, in_tests: false });
            }
            ':' if at(index + 1) == ':' => {
                index += 2;
                tokens.push(Token { text: "::".to_owned(), line, in_tests: false });
            }
            c => {
                index += 1;
                if !c.is_whitespace() {
                    tokens.push(Token { text: c.to_string(), line, in_tests: false });
                }
            }
        }
        let passed = characters.get(start..index.min(characters.len())).unwrap_or(&[]);
        line = start_line + passed.iter().filter(|c| **c == '\n').count();
    }
    tokens
}

fn end_of_comment(characters: &[char], start: usize) -> usize {
    let at = |index: usize| characters.get(index).copied().unwrap_or('\0');
    let (mut index, mut depth) = (start, 0_usize);
    while index < characters.len() {
        match (at(index), at(index + 1)) {
            ('/', '*') => (depth, index) = (depth + 1, index + 2),
            ('*', '/') => (depth, index) = (depth - 1, index + 2),
            _ => index += 1,
        }
        if depth == 0 {
            break;
        }
    }
    index
}

/// The place of the opening quote and the number of hashes of a raw string that starts at `start`.
fn raw_hashes(characters: &[char], start: usize) -> Option<(usize, usize)> {
    let at = |index: usize| characters.get(index).copied().unwrap_or('\0');
    let before = start.checked_sub(1).map_or(' ', at);
    if before.is_alphanumeric() || before == '_' {
        return None;
    }
    let r = if at(start) == 'r' { start } else { start + 1 };
    if at(r) != 'r' {
        return None;
    }
    let hashes = (r + 1..).take_while(|index| at(*index) == '#').count();
    (at(r + 1 + hashes) == '"').then_some((r + 1 + hashes, hashes))
}

fn end_of_raw_string(characters: &[char], quote: usize, hashes: usize) -> usize {
    let at = |index: usize| characters.get(index).copied().unwrap_or('\0');
    let mut index = quote + 1;
    while index < characters.len() {
        if at(index) == '"' && (1..=hashes).all(|ahead| at(index + ahead) == '#') {
            return index + 1 + hashes;
        }
        index += 1;
    }
    index
}
