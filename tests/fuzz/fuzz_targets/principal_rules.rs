//! Any text as `ssl.principal.mapping.rules`, and after a line feed as a subject. Nothing may panic.
#![no_main]

use libfuzzer_sys::fuzz_target;
use odeon_tls::PrincipalMapper;

fuzz_target!(|text: &str| {
    let (rules, subject) = text.split_once('\n').unwrap_or((text, "CN=alice,O=Example"));
    for rules in [rules.to_owned(), format!("RULE:{rules}/")] {
        if let Ok(mapper) = PrincipalMapper::parse(&rules) {
            mapper.map(subject);
        }
    }
});
