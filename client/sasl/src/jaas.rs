//! JAAS configuration: the value of `sasl.jaas.config`, and JAAS files.
//!
//! ```text
//! file    = { NAME "{" modules "}" ";" }
//! modules = { CLASS FLAG { KEY "=" VALUE } ";" }
//! ```
//!
//! Quotes, escapes and comments follow `java.io.StreamTokenizer`. The text holds passwords, so an error gives a line
//! number and never repeats any of the text.

use std::collections::BTreeMap;
use std::fmt;

/// The longest JAAS text.
pub const MAX_BYTES: usize = 4 << 20;

/// The class of Kafka's login module for PLAIN.
pub const PLAIN_MODULE: &str = "org.apache.kafka.common.security.plain.PlainLoginModule";
/// The class of Kafka's login module for SCRAM.
pub const SCRAM_MODULE: &str = "org.apache.kafka.common.security.scram.ScramLoginModule";
/// The class of Kafka's login module for OAUTHBEARER.
pub const OAUTHBEARER_MODULE: &str =
    "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule";

const FLAGS: [&str; 4] = ["required", "requisite", "sufficient", "optional"];

/// One login module and its options.
#[derive(Clone, PartialEq, Eq)]
pub struct LoginModule {
    /// The module's Java class.
    pub class: String,
    /// The options. Of two with the same key, the last one counts.
    pub options: BTreeMap<String, String>,
}

impl LoginModule {
    /// Returns the value of an option.
    pub fn option(&self, key: &str) -> Option<&str> {
        self.options.get(key).map(String::as_str)
    }
}

impl fmt::Debug for LoginModule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("LoginModule").field(&self.class).finish()
    }
}

/// The sections of a JAAS file, by name.
pub type JaasFile = BTreeMap<String, Vec<LoginModule>>;

/// A syntax error in JAAS text.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid JAAS syntax on line {line}: {problem}")]
pub struct JaasError {
    line: usize,
    problem: &'static str,
}

/// Parses the value of `sasl.jaas.config`.
///
/// # Errors
/// The text is malformed, or longer than [`MAX_BYTES`].
pub fn parse_modules(text: &str) -> Result<Vec<LoginModule>, JaasError> {
    Parser::new(text)?.modules(&Token::End)
}

/// Parses a JAAS file.
///
/// # Errors
/// The text is malformed, has a section twice, or is longer than [`MAX_BYTES`].
pub fn parse_file(text: &str) -> Result<JaasFile, JaasError> {
    let mut parser = Parser::new(text)?;
    let mut sections = JaasFile::new();
    loop {
        let name = match parser.next()? {
            Token::End => return Ok(sections),
            Token::Text(name) => name,
            Token::Sign(_) => return Err(parser.error("expected the name of a section")),
        };
        parser.expect('{', "expected '{' after the name of a section")?;
        let modules = parser.modules(&Token::Sign('}'))?;
        parser.expect(';', "expected ';' after '}'")?;
        if sections.insert(name, modules).is_some() {
            return Err(parser.error("an earlier section has the same name"));
        }
    }
}

/// Quotes a value for use in JAAS text.
pub fn quote(value: &str) -> String {
    let escaped = value.replace('\\', "\\\\").replace('"', "\\\"");
    format!("\"{}\"", escaped.replace('\n', "\\n").replace('\r', "\\r"))
}

#[derive(PartialEq)]
enum Token {
    /// A word or a quoted string.
    Text(String),
    Sign(char),
    End,
}

struct Parser<'a> {
    text: &'a str,
    rest: &'a str,
}

impl<'a> Parser<'a> {
    fn new(text: &'a str) -> Result<Self, JaasError> {
        let rest = text.strip_prefix('\u{feff}').unwrap_or(text);
        let parser = Self { text, rest };
        match text.len() <= MAX_BYTES {
            true => Ok(parser),
            false => Err(parser.error("the text is longer than 4 MiB")),
        }
    }

    fn modules(&mut self, end: &Token) -> Result<Vec<LoginModule>, JaasError> {
        let mut modules = Vec::new();
        loop {
            match self.next()? {
                token if token == *end => return Ok(modules),
                Token::Text(class) => modules.push(self.module(class)?),
                Token::End => return Err(self.error("expected '}' at the end of the section")),
                Token::Sign(_) => return Err(self.error("expected the class of a login module")),
            }
        }
    }

    fn module(&mut self, class: String) -> Result<LoginModule, JaasError> {
        let is_flag = |word: &str| FLAGS.iter().any(|flag| flag.eq_ignore_ascii_case(word));
        if !matches!(self.next()?, Token::Text(word) if is_flag(&word)) {
            return Err(self.error("expected a flag such as 'required' after the login module"));
        }
        let mut options = BTreeMap::new();
        loop {
            let key = match self.next()? {
                Token::Sign(';') => return Ok(LoginModule { class, options }),
                Token::Text(key) => key,
                _ => return Err(self.error("expected an option, or ';' after the last one")),
            };
            self.expect('=', "expected '=' after the name of an option")?;
            let Token::Text(value) = self.next()? else {
                return Err(self.error("expected a value after '='"));
            };
            options.insert(key, value);
        }
    }

    fn expect(&mut self, sign: char, problem: &'static str) -> Result<(), JaasError> {
        match self.next()? == Token::Sign(sign) {
            true => Ok(()),
            false => Err(self.error(problem)),
        }
    }

    fn next(&mut self) -> Result<Token, JaasError> {
        self.skip_blanks_and_comments()?;
        let ends_word = |c: char| c <= ' ' || "=;{}\"'/".contains(c);
        let length = self.rest.find(ends_word).unwrap_or(self.rest.len());
        if length > 0 {
            let (word, rest) = self.rest.split_at(length);
            self.rest = rest;
            return Ok(Token::Text(word.to_owned()));
        }
        match self.take() {
            None => Ok(Token::End),
            Some(quote @ ('"' | '\'')) => self.quoted(quote).map(Token::Text),
            Some(sign) => Ok(Token::Sign(sign)),
        }
    }

    fn skip_blanks_and_comments(&mut self) -> Result<(), JaasError> {
        loop {
            self.rest = self.rest.trim_start_matches(|c| c <= ' ');
            if let Some(comment) = self.rest.strip_prefix("//") {
                self.rest = comment.trim_start_matches(|c| c != '\n' && c != '\r');
            } else if let Some(comment) = self.rest.strip_prefix("/*") {
                let end = comment.split_once("*/");
                self.rest = end.ok_or_else(|| self.error("a comment is not closed"))?.1;
            } else {
                return Ok(());
            }
        }
    }

    fn quoted(&mut self, quote: char) -> Result<String, JaasError> {
        let (start, mut value) = (self.rest, String::new());
        loop {
            let next = match self.take() {
                Some(c) if c == quote => return Ok(value),
                Some('\\') => self.escaped(),
                other => other.filter(|c| !matches!(c, '\n' | '\r')),
            };
            let Some(next) = next else {
                self.rest = start;
                return Err(self.error("a quoted value is not closed"));
            };
            value.push(next);
        }
    }

    /// Reads what follows a backslash.
    fn escaped(&mut self) -> Option<char> {
        Some(match self.take()? {
            'a' => '\x07',
            'b' => '\x08',
            'f' => '\x0c',
            'n' => '\n',
            'r' => '\r',
            't' => '\t',
            'v' => '\x0b',
            first @ '0'..='7' => {
                let mut code = first.to_digit(8)?;
                for _ in 0..if first <= '3' { 2 } else { 1 } {
                    let Some(digit) = self.rest.chars().next().and_then(|c| c.to_digit(8)) else {
                        break;
                    };
                    code = code * 8 + digit;
                    self.take();
                }
                char::from_u32(code)?
            }
            other => other,
        })
    }

    fn take(&mut self) -> Option<char> {
        let mut characters = self.rest.chars();
        let first = characters.next();
        self.rest = characters.as_str();
        first
    }

    fn error(&self, problem: &'static str) -> JaasError {
        let read = &self.text[..self.text.len() - self.rest.len()];
        let line = read.matches('\n').count() + 1;
        JaasError { line, problem }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_unquoted_as_in_java() {
        let text = r#"a.B REQUIRED bare=x-1 double = "q\"\\ ;=" single='it"s' /* c */ octal="\101\18\t"
            "quoted key"="//not a comment" user_a@b.c="" twice=1 twice=2; // the end"#;
        let modules = parse_modules(text).unwrap();
        let options = modules[0].options.iter();
        let options: Vec<_> = options.map(|(k, v)| (k.as_str(), v.as_str())).collect();
        let expected = [
            ("bare", "x-1"),
            ("double", "q\"\\ ;="),
            ("octal", "A\x018\t"),
            ("quoted key", "//not a comment"),
            ("single", "it\"s"),
            ("twice", "2"),
            ("user_a@b.c", ""),
        ];
        assert_eq!((modules.len(), &options[..]), (1, &expected[..]));
    }

    #[test]
    fn a_quoted_value_parses_to_itself() {
        for value in ["", "a\"b\\", "two\r\nlines", "é; /* x"] {
            let modules = parse_modules(&format!("M required p={};", quote(value))).unwrap();
            assert_eq!(modules[0].option("p"), Some(value));
        }
    }

    #[test]
    fn a_file_with_a_byte_order_mark_and_crlf_has_its_sections() {
        let text = "\u{feff}// users\r\nKafkaServer {\r\n A required x=\"1\";\r\n B optional;\r\n};\r\nx.Y{};";
        let file = parse_file(text).unwrap();
        assert_eq!(file["KafkaServer"][0].option("x"), Some("1"));
        assert_eq!(file["KafkaServer"][1].class, "B");
        assert_eq!(file["x.Y"], []);
    }

    #[test]
    fn an_error_gives_the_line_and_none_of_the_text() {
        for (text, line) in [
            ("M required p=\"hunter2\"", 1),
            ("M required\np=\"hunter2\n\";", 2),
            ("M hunter2;", 1),
            ("M required\n\np=a hunter2;", 3),
            ("M required p=hunter2/x;", 1),
            ("M required p=; hunter2", 1),
            ("/* hunter2", 1),
        ] {
            let error = parse_modules(text).unwrap_err();
            assert_eq!(error.line, line, "{text}");
            assert!(!format!("{error} {error:?}").contains("hunter2"));
        }
        for text in ["A { M required;", "A {}", "A {}; A {};", "{};"] {
            assert!(parse_file(text).is_err(), "{text}");
        }
        assert!(parse_modules(&" ".repeat(MAX_BYTES + 1)).is_err());
    }
}
