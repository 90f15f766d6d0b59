//! Turns a failed request into a message that names the cause and the setting that fixes it.

use std::error::Error;

use object_store::client::HttpError;
use object_store::path::Path;
use odeon_connect::ConfigError;

use super::endpoint::KEY_ID;
use crate::config::S3Config;

const BUCKET: &str = "s3.bucket.name";
const ARCHIVED: &str = "the object is in an archive storage class; remove the bucket's rule that archives objects, \
    restore them (RestoreObject), and copy each onto itself in the class STANDARD";

#[derive(Debug)]
pub(super) struct Explainer {
    bucket: String,
    arn: String,
    url: String,
    /// Whether the configured keys sign the requests, and not a role or the machine's credentials.
    signs_with_keys: bool,
    uses_kms: bool,
}

impl Explainer {
    pub(super) fn new(config: &S3Config, url: &str) -> Self {
        let partition = match &*config.s3_region {
            region if region.starts_with("cn-") => "aws-cn",
            region if region.starts_with("us-gov-") => "aws-us-gov",
            _ => "aws",
        };
        Self {
            bucket: config.s3_bucket_name.clone(),
            arn: format!("arn:{partition}:s3:::{}", config.s3_bucket_name),
            url: match config.s3_proxy_url.is_empty() {
                true => url.to_owned(),
                false => format!("{url} through s3.proxy.url"),
            },
            signs_with_keys: !config.aws_access_key_id.is_empty()
                && config.s3_credentials_provider_sts_role_arn.is_empty(),
            uses_kms: config.s3_ssea_name.starts_with("aws:kms"),
        }
    }

    /// `action` is the permission that the request needs.
    pub(super) fn explain(
        &self,
        action: &str,
        path: &Path,
        error: &object_store::Error,
    ) -> ConfigError {
        if let Some(error) = causes(error).find_map(<dyn Error>::downcast_ref::<ConfigError>) {
            return error.clone();
        }
        if causes(error).any(<dyn Error>::is::<HttpError>) {
            return self
                .unreachable(&causes(error).last().map(ToString::to_string).unwrap_or_default());
        }
        // The library exposes the status and the body of a response only in its message.
        let text = error.to_string();
        let is_denied = matches!(error, object_store::Error::PermissionDenied { .. });
        let (key, fix) = match element(&text, "Code") {
            "AccessDenied" | "" if is_denied => {
                self.denial(action, path, element(&text, "Message"))
            }
            code => self
                .rejected_credentials(code)
                .unwrap_or_else(|| self.rejection(action, path, &text)),
        };
        ConfigError::new(key, format!("S3 at {}: {fix} ({})", self.url, details(&text)))
    }

    fn denial(&self, action: &str, path: &Path, message: &str) -> (&'static str, String) {
        // The names of a user or a bucket in the message may contain "KMS" too.
        let names_kms = message.contains("kms:") || message.contains("KMS");
        if names_kms && !message.contains("perform: s3:") {
            return ("s3.sse.kms.key.id", "access to KMS is denied".into());
        }
        let arn = &self.arn;
        let needed = match action {
            "s3:ListBucket" => format!("{action} on {arn}"),
            _ if self.uses_kms => {
                format!("{action} on {arn}/{path}. The KMS key may deny access too")
            }
            _ => format!("{action} on {arn}/{path}"),
        };
        (KEY_ID, format!("access is denied; allow {needed}"))
    }

    fn rejected_credentials(&self, code: &str) -> Option<(&'static str, String)> {
        let (key, cause) = match code {
            "InvalidAccessKeyId" => (KEY_ID, "the store does not know the access key; correct"),
            "SignatureDoesNotMatch" => {
                ("aws.secret.access.key", "the secret does not match the key; correct")
            }
            "ExpiredToken" | "InvalidToken" | "InvalidTokenId" => {
                ("aws.session.token", "the session token is invalid or has expired; renew")
            }
            _ => return None,
        };
        if self.signs_with_keys {
            return Some((key, format!("{cause} {key}")));
        }
        let fix = "the store rejects the credentials of the machine or the role";
        Some((KEY_ID, fix.into()))
    }

    fn rejection(&self, action: &str, path: &Path, text: &str) -> (&'static str, String) {
        match element(text, "Code") {
            "NoSuchBucket" => (
                BUCKET,
                format!(
                    "the bucket {} does not exist; create it, or correct {BUCKET}",
                    self.bucket
                ),
            ),
            "InvalidObjectState" => ("", ARCHIVED.into()),
            "AuthorizationHeaderMalformed"
            | "InvalidRegion"
            | "IllegalLocationConstraintException" => {
                ("s3.region", "the bucket is in another region than s3.region".into())
            }
            "" if text.contains("redirect") || text.contains("status code: 30") => {
                ("s3.region", "the store redirects the request to another region or address".into())
            }
            code if code.starts_with("KMS") || element(text, "Message").contains("KMS") => (
                "s3.ssea.name",
                "the store cannot encrypt or decrypt the object with its KMS key".into(),
            ),
            "InvalidRequest" if text.contains("checksum") || text.contains("Content-MD5") => {
                ("s3.send.digest", "the bucket requires a checksum".into())
            }
            "" if status(text) == Some("407") => {
                ("s3.proxy.user", "the proxy requires a valid login".into())
            }
            "RequestTimeTooSkewed" => {
                ("", "this machine's clock differs too much from the store's".into())
            }
            "" => (
                "store.url",
                format!("the request for {path} failed; check that store.url is an S3 endpoint"),
            ),
            _ => ("", format!("the store rejected {action} for {path}")),
        }
    }

    pub(super) fn unreachable(&self, reason: &str) -> ConfigError {
        let (key, fix) = match reason.contains("certificate") {
            true => (
                "s3.ssl.truststore.location",
                "check the host in store.url, and s3.ssl.truststore.location",
            ),
            false => ("store.url", "check that the store is running, and store.url or s3.region"),
        };
        ConfigError::new(
            key,
            format!("cannot reach S3 at {}: {}; {fix}", self.url, printable(reason)),
        )
    }
}

/// The error and its sources.
pub(super) fn causes(error: &object_store::Error) -> impl Iterator<Item = &(dyn Error + 'static)> {
    std::iter::successors(Some(error as &dyn Error), |cause| (*cause).source())
}

/// The HTTP status in the message of an error.
pub(super) fn status(text: &str) -> Option<&str> {
    text.split_once("status code: ")?.1.get(..3)
}

/// The status, code and message of the response in the message of an error, or else that whole message.
pub(super) fn details(text: &str) -> String {
    let mut parts =
        vec![status(text).unwrap_or_default(), element(text, "Code"), element(text, "Message")];
    parts.retain(|part| !part.is_empty());
    if parts.is_empty() {
        return printable(text);
    }
    printable(&parts.join(" "))
}

fn element<'a>(xml: &'a str, name: &'a str) -> &'a str {
    elements(xml, name).next().unwrap_or_default()
}

/// Shortens text from the server, and removes its control characters.
pub(super) fn printable(text: &str) -> String {
    text.chars().filter(|it| !it.is_control()).take(300).collect()
}

/// The text of each XML element with this name. It suits elements without children, attributes or entities.
pub(super) fn elements<'a>(xml: &'a str, name: &'a str) -> impl Iterator<Item = &'a str> {
    xml.split('<').filter_map(move |tag| tag.strip_prefix(name)?.strip_prefix('>'))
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
            ("AuthorizationHeaderMalformed", "the region is wrong", "s3.region"),
            (
                "IllegalLocationConstraintException",
                "The eu-central-2 location constraint is incompatible",
                "s3.region",
            ),
            ("SlowDown", &long, ""),
        ] {
            let source = format!(
                "status code: 400: <Error><Code>{code}</Code><Message>{message}</Message></Error>"
            );
            let error = object_store::Error::Generic { store: "S3", source: source.into() };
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

    fn forbidden(keys: &[(&str, &str)], action: &str, code: &str, message: &str) -> String {
        let error = object_store::Error::PermissionDenied {
            path: "a".into(),
            source: format!("status code: 403: <Code>{code}</Code><Message>{message}</Message>")
                .into(),
        };
        let explainer = Explainer::new(&config(keys), "http://store/lake");
        explainer.explain(action, &Path::from("a"), &error).message
    }

    #[test]
    fn a_denial_names_the_missing_permission_and_its_resource() {
        let of_kms = "User: me is not authorized to perform: kms:GenerateDataKey on resource: key";
        let of_s3 =
            "User: KMS-admin is not authorized to perform: s3:PutObject on resource: lake/a";
        for (keys, action, message, advice) in [
            (&[][..], "s3:PutObject", of_kms, "access to KMS is denied"),
            (&[], "s3:PutObject", of_s3, "allow s3:PutObject on arn:aws:s3:::lake/a ("),
            (
                &[("s3.ssea.name", "aws:kms")],
                "s3:PutObject",
                "Access Denied",
                "lake/a. The KMS key",
            ),
            (
                &[("s3.region", "cn-north-1")],
                "s3:ListBucket",
                "",
                "allow s3:ListBucket on arn:aws-cn:s3:::lake (",
            ),
        ] {
            let text = forbidden(keys, action, "AccessDenied", message);
            assert!(text.contains(advice), "{text}");
        }
    }

    #[test]
    fn an_archived_object_has_a_remedy_and_keeps_the_code_that_tiered_storage_looks_for() {
        let text = forbidden(&[], "s3:GetObject", "InvalidObjectState", "Not valid");
        assert!(
            text.ends_with(&format!("{ARCHIVED} (403 InvalidObjectState Not valid)")),
            "{text}"
        );
    }

    #[test]
    fn rejected_credentials_of_the_machine_are_not_blamed_on_a_setting() {
        let advice =
            |keys: &[(&str, &str)]| forbidden(keys, "s3:PutObject", "InvalidAccessKeyId", "");
        assert!(advice(&[]).contains("correct aws.access.key.id"));
        assert!(advice(&[(KEY_ID, "")]).contains("of the machine or the role"));
    }
}
