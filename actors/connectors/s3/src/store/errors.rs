//! Turns a failed request into a message that names the cause and the setting that fixes it.

use std::error::Error;

use object_store::client::HttpError;
use object_store::path::Path;
use odeon_connect::ConfigError;

use crate::config::S3Config;

const BUCKET: &str = "s3.bucket.name";
const KEY_ID: &str = "aws.access.key.id";

#[derive(Debug)]
pub(super) struct Explainer {
    bucket: String,
    url: String,
}

impl Explainer {
    pub(super) fn new(config: &S3Config, url: &str) -> Self {
        Self {
            bucket: config.s3_bucket_name.clone(),
            url: match config.s3_proxy_url.is_empty() {
                true => url.to_owned(),
                false => format!("{url} through s3.proxy.url"),
            },
        }
    }

    /// `action` is the permission that the request needs.
    pub(super) fn explain(
        &self,
        action: &str,
        path: &Path,
        error: &object_store::Error,
    ) -> ConfigError {
        let causes = || std::iter::successors(Some(error as &dyn Error), |cause| (*cause).source());
        if let Some(error) = causes().find_map(<dyn Error>::downcast_ref::<ConfigError>) {
            return error.clone();
        }
        if causes().any(<dyn Error>::is::<HttpError>) {
            return self.unreachable(&causes().last().map(ToString::to_string).unwrap_or_default());
        }
        // The library exposes the status and the body of a response only in its message.
        let (text, bucket) = (error.to_string(), &self.bucket);
        let element = |name| elements(&text, name).next().unwrap_or_default();
        let is_denied = matches!(error, object_store::Error::PermissionDenied { .. });
        let (key, fix) = match element("Code") {
            "NoSuchBucket" => (
                BUCKET,
                format!("the bucket {bucket} does not exist; create it, or correct {BUCKET}"),
            ),
            "InvalidAccessKeyId" => (
                KEY_ID,
                format!("the store does not know the access key; correct {KEY_ID}"),
            ),
            "SignatureDoesNotMatch" => (
                "aws.secret.access.key",
                "the secret does not match the key; correct aws.secret.access.key".into(),
            ),
            "ExpiredToken" | "InvalidToken" | "InvalidTokenId" => (
                "aws.session.token",
                "the session token is invalid or has expired; renew aws.session.token".into(),
            ),
            "AuthorizationHeaderMalformed" | "InvalidRegion" => (
                "s3.region",
                "the bucket is in another region; correct s3.region".into(),
            ),
            "" if text.contains("redirect") || text.contains("status code: 30") => (
                "s3.region",
                "the store redirects the request; correct s3.region or store.url".into(),
            ),
            code if code.starts_with("KMS") || element("Message").contains("KMS") => (
                "s3.ssea.name",
                "the store cannot encrypt the object; check s3.ssea.name, the KMS key and its policy".into(),
            ),
            "InvalidRequest" if text.contains("checksum") || text.contains("Content-MD5") => (
                "s3.send.digest",
                "the bucket requires a checksum; set s3.send.digest=true".into(),
            ),
            "" if text.contains("status code: 407") => (
                "s3.proxy.user",
                "the proxy requires a login; check s3.proxy.user and s3.proxy.password".into(),
            ),
            "RequestTimeTooSkewed" => (
                "",
                "this machine's clock differs too much from the store's".into(),
            ),
            "AccessDenied" | "" if is_denied => (
                KEY_ID,
                format!("access is denied; allow {action} on arn:aws:s3:::{bucket}/{path}"),
            ),
            "" => (
                "store.url",
                format!("the request for {path} failed; check that store.url is an S3 endpoint"),
            ),
            _ => ("", format!("the store rejected {action} for {path}")),
        };
        let status = text
            .split_once("status code: ")
            .and_then(|(_, rest)| rest.get(..3));
        let details = [
            status.unwrap_or_default(),
            element("Code"),
            element("Message"),
        ];
        let details = details
            .into_iter()
            .filter(|it| !it.is_empty())
            .collect::<Vec<_>>()
            .join(" ");
        let details = if details.is_empty() { &text } else { &details };
        ConfigError::new(
            key,
            format!("S3 at {}: {fix} ({})", self.url, printable(details)),
        )
    }

    pub(super) fn unreachable(&self, reason: &str) -> ConfigError {
        let (key, fix) = match reason.contains("certificate") {
            true => (
                "s3.ssl.truststore.location",
                "check the host in store.url, and s3.ssl.truststore.location",
            ),
            false => (
                "store.url",
                "check that the store is running, and store.url or s3.region",
            ),
        };
        ConfigError::new(
            key,
            format!(
                "cannot reach S3 at {}: {}; {fix}",
                self.url,
                printable(reason)
            ),
        )
    }
}

/// Shortens text from the server, and removes its control characters.
pub(super) fn printable(text: &str) -> String {
    text.chars()
        .filter(|it| !it.is_control())
        .take(300)
        .collect()
}

/// The text of each XML element with this name. It suits elements without children, attributes or entities.
pub(super) fn elements<'a>(xml: &'a str, name: &'a str) -> impl Iterator<Item = &'a str> {
    xml.split('<')
        .filter_map(move |tag| tag.strip_prefix(name)?.strip_prefix('>'))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::tests::config;

    #[test]
    fn a_response_is_attributed_to_a_key_and_its_text_is_shortened() {
        let explainer = Explainer::new(&config(&[]), "http://store/lake");
        let long = "\u{1b}[2J".repeat(1_000);
        for (code, message, key) in [
            (
                "NotImplemented",
                "Server side encryption specified but KMS is not configured",
                "s3.ssea.name",
            ),
            (
                "AuthorizationHeaderMalformed",
                "the region is wrong",
                "s3.region",
            ),
            ("SlowDown", &long, ""),
        ] {
            let source = format!(
                "status code: 400: <Error><Code>{code}</Code><Message>{message}</Message></Error>"
            );
            let error = object_store::Error::Generic {
                store: "S3",
                source: source.into(),
            };
            let explained = explainer.explain("s3:PutObject", &Path::from("a"), &error);
            assert_eq!(explained.key, key);
            let text = explained.message;
            assert!(
                text.contains(&format!("(400 {code} "))
                    && text.len() < 500
                    && !text.contains('\u{1b}'),
                "{text}"
            );
        }
    }
}
