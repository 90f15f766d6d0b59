//! The tokens of a statement, and a cursor over them.

use super::Session;
use crate::table::TableName;

/// Later tokens are dropped. A table of 4,096 columns needs a tenth of this.
const MAX_TOKENS: usize = 500_000;

#[derive(Debug, Clone, PartialEq)]
pub(super) enum Token<'a> {
    /// A keyword, an unquoted name or a number.
    Word(&'a str),
    /// A quoted name.
    Name(String),
    Text(String),
    Symbol(char),
}

fn is_word(c: char) -> bool {
    c.is_ascii_alphanumeric() || matches!(c, '_' | '$') || !c.is_ascii()
}

pub(super) fn tokenize<'a>(mut sql: &'a str, session: &Session<'_>) -> Vec<Token<'a>> {
    let after = |text: &'a str, end| text.split_once(end).map_or("", |(_, rest)| rest);
    let mut tokens = Vec::new();
    // The server removes the `!` from a versioned comment that it has not executed.
    let mut in_versioned_comment = false;
    while let Some(first) = sql.chars().next()
        && tokens.len() < MAX_TOKENS
    {
        let rest = &sql[first.len_utf8()..];
        let is_line_comment = first == '#'
            || (sql.strip_prefix("--")).is_some_and(|rest| !rest.starts_with(|c: char| c > ' '));
        sql = if first <= ' ' {
            rest
        } else if is_line_comment {
            after(rest, "\n")
        } else if let Some(code) = sql
            .strip_prefix("/*!")
            .or_else(|| sql.strip_prefix("/*M!").filter(|_| session.is_mariadb))
        {
            in_versioned_comment = true;
            code.trim_start_matches(|c: char| c.is_ascii_digit())
        } else if let Some(comment) = sql.strip_prefix("/*") {
            after(comment, "*/")
        } else if in_versioned_comment && sql.starts_with("*/") {
            in_versioned_comment = false;
            &sql[2..]
        } else if matches!(first, '`' | '"' | '\'') {
            let is_name = first == '`' || (first == '"' && session.has(Session::ANSI_QUOTES));
            let escapes = !is_name && !session.has(Session::NO_BACKSLASH_ESCAPES);
            let (text, rest) = quoted(rest, first, escapes);
            tokens.push(if is_name { Token::Name(text) } else { Token::Text(text) });
            rest
        } else if is_word(first) {
            let (word, rest) = sql.split_at(sql.find(|c| !is_word(c)).unwrap_or(sql.len()));
            tokens.push(Token::Word(word));
            rest
        } else {
            tokens.push(Token::Symbol(first));
            rest
        };
    }
    tokens
}

/// Splits `sql`, which follows an opening `quote`, into the quoted text and what follows the closing quote.
fn quoted(sql: &str, quote: char, escapes: bool) -> (String, &str) {
    let (mut text, mut chars) = (String::new(), sql.chars());
    while let Some(c) = chars.next() {
        if c == quote {
            if !chars.as_str().starts_with(quote) {
                break;
            }
            text.extend(chars.next());
        } else if c == '\\' && escapes {
            match chars.next() {
                Some('0') => text.push('\0'),
                Some('b') => text.push('\x08'),
                Some('n') => text.push('\n'),
                Some('r') => text.push('\r'),
                Some('t') => text.push('\t'),
                Some('Z') => text.push('\x1a'),
                Some(kept @ ('%' | '_')) => text.extend(['\\', kept]),
                other => text.extend(other),
            }
        } else {
            text.push(c);
        }
    }
    (text, chars.as_str())
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Cursor<'a> {
    tokens: &'a [Token<'a>],
    pub(super) session: &'a Session<'a>,
}

impl<'a> Cursor<'a> {
    pub(super) fn new(tokens: &'a [Token<'a>], session: &'a Session<'a>) -> Self {
        Self { tokens, session }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.tokens.is_empty()
    }

    pub(super) fn peek(&self) -> Option<&'a Token<'a>> {
        self.tokens.first()
    }

    pub(super) fn next(&mut self) -> Option<&'a Token<'a>> {
        self.tokens.split_off_first()
    }

    /// Consumes `keywords`, which are separated by spaces, if they all come next.
    pub(super) fn eat(&mut self, keywords: &str) -> bool {
        let mut ahead = *self;
        let found = keywords.split(' ').all(|keyword| {
            matches!(ahead.next(), Some(Token::Word(word)) if word.eq_ignore_ascii_case(keyword))
        });
        if found {
            *self = ahead;
        }
        found
    }

    pub(super) fn eat_any(&mut self, choices: &[&str]) -> bool {
        choices.iter().any(|keywords| self.eat(keywords))
    }

    pub(super) fn is_at(&self, choices: &[&str]) -> bool {
        let mut ahead = *self;
        ahead.eat_any(choices)
    }

    pub(super) fn eat_symbol(&mut self, symbol: char) -> bool {
        self.peek() == Some(&Token::Symbol(symbol)) && self.next().is_some()
    }

    pub(super) fn name(&mut self) -> Option<String> {
        let name = match self.peek()? {
            Token::Word(word) => (*word).to_owned(),
            Token::Name(name) | Token::Text(name) => name.clone(),
            Token::Symbol(_) => return None,
        };
        self.next();
        Some(name)
    }

    /// The name of a database or a table, as the server stores it.
    pub(super) fn stored_name(&mut self) -> Option<String> {
        let name = self.name()?;
        Some(match self.session.lower_case_names {
            true => name.to_lowercase(),
            false => name,
        })
    }

    pub(super) fn table_name(&mut self) -> Option<TableName> {
        let first = self.stored_name()?;
        Some(match self.eat_symbol('.') {
            true => TableName::new(first, self.stored_name()?),
            false => TableName::new(self.session.database, first),
        })
    }

    /// Consumes parentheses, if they come next and are closed, and returns what is inside.
    pub(super) fn group(&mut self) -> Option<Self> {
        let mut depth = 0_usize;
        for (index, token) in self.tokens.iter().enumerate() {
            match token {
                Token::Symbol('(') => depth += 1,
                _ if depth == 0 => return None,
                Token::Symbol(')') if depth == 1 => {
                    let inside = Self::new(&self.tokens[1..index], self.session);
                    self.tokens = &self.tokens[index + 1..];
                    return Some(inside);
                }
                Token::Symbol(')') => depth -= 1,
                _ => {}
            }
        }
        // The parentheses are not closed. Consuming the rest keeps a loop over `skip` linear.
        self.tokens = &[];
        None
    }

    /// Consumes a token, or parentheses with their contents.
    pub(super) fn skip(&mut self) {
        if self.group().is_none() {
            self.next();
        }
    }

    /// The tokens before the first of `keywords` outside parentheses.
    pub(super) fn before(self, keywords: &[&str]) -> Self {
        let mut rest = self;
        while !rest.is_empty() && !rest.is_at(keywords) {
            rest.skip();
        }
        Self::new(&self.tokens[..self.tokens.len() - rest.tokens.len()], self.session)
    }

    /// Splits the remaining tokens at the commas outside parentheses.
    pub(super) fn items(mut self) -> impl Iterator<Item = Self> {
        std::iter::from_fn(move || {
            let start = self.tokens;
            while !matches!(self.peek(), None | Some(Token::Symbol(','))) {
                self.skip();
            }
            let item = Self::new(&start[..start.len() - self.tokens.len()], self.session);
            self.next();
            (!start.is_empty()).then_some(item)
        })
    }

    /// Consumes `CHARACTER SET name` or `COLLATE name`, and sets `charset` from it.
    pub(super) fn eat_charset(&mut self, charset: &mut Option<String>) -> bool {
        let is_collation = self.eat("COLLATE");
        if !is_collation && !self.eat_any(&["CHARACTER SET", "CHAR SET", "CHARSET"]) {
            return false;
        }
        self.eat_symbol('=');
        let name = self.name().unwrap_or_default().to_ascii_lowercase();
        // A collation's name begins with its character set, except for MariaDB's `uca1400_...`.
        match name.split('_').next().unwrap_or_default() {
            "uca1400" => {}
            "default" if is_collation => {}
            "utf8" => *charset = Some("utf8mb3".to_owned()),
            name => *charset = Some(name.to_owned()),
        }
        true
    }

    /// The character set among the remaining options of a table or a database.
    pub(super) fn charset_option(mut self) -> Option<String> {
        let mut charset = None;
        while !self.is_empty() {
            if !self.eat_charset(&mut charset) {
                self.skip();
            }
        }
        charset
    }
}
