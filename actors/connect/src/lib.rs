//! Odeon Connect: source and sink connectors as supervised actors.
