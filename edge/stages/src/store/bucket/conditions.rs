//! Conditional writes, in the form that the store understands.

use std::io;

use bytes::Bytes;
use http::header::{CONTENT_LENGTH, IF_MATCH, IF_NONE_MATCH};
use http::{HeaderName, Request};
use signing::{SignableRequest, sigv4};

use super::{Action, Bucket, Precondition, TIMEOUT, etag, unavailable};

const GENERATION: &str = "x-goog-generation";
/// Either of these in a response identifies Google Cloud Storage.
const GOOGLE_HEADERS: [&str; 2] = [GENERATION, "x-guploader-uploadid"];

/// The way in which a store is told the version that a write replaces.
#[derive(Clone, Copy, Debug)]
pub(super) enum ConditionForm {
    /// `If-Match`, as HTTP defines it.
    Quoted,
    /// Ceph's gateway compares the header with the bare tag.
    Unquoted,
    /// Google Cloud Storage has no conditions on tags for writes, and numbers an object's versions instead.
    Generation,
}

/// A precondition as it is sent.
pub(super) enum Condition {
    Header(HeaderName, String),
    /// 0 stands for no object.
    Generation(u64),
}

impl Bucket {
    /// Finds the form in which both preconditions fail when they must, and a matching version succeeds.
    pub(super) async fn probe_conditions(&self, key: &str) -> io::Result<ConditionForm> {
        let body = Bytes::from_static(b"probe");
        let written = self.send(key, Action::Put(&body, None)).await?.unwrap_or_default();
        let version = etag(&written);
        let mut forms = vec![ConditionForm::Quoted, ConditionForm::Unquoted];
        if GOOGLE_HEADERS.iter().any(|name| written.headers().contains_key(*name)) {
            forms = vec![ConditionForm::Generation];
        }
        let other = Precondition::Version("00000000000000000000000000000000");
        for form in forms {
            if self.put_if(key, &body, Precondition::Absent, form).await?.is_none()
                && self.put_if(key, &body, other, form).await?.is_none()
                && self.put_if(key, &body, Precondition::Version(&version), form).await?.is_some()
            {
                return Ok(form);
            }
        }
        Err(unavailable("the store does not support If-Match and If-None-Match on writes"))
    }

    /// Waits for the first probe, since a store may ignore a condition in the wrong form.
    pub(super) async fn form(&self) -> io::Result<ConditionForm> {
        let probed =
            async { self.form.subscribe().wait_for(Option::is_some).await.ok().and_then(|form| *form) };
        let form = self.node.host.timeout(TIMEOUT, probed).await;
        form.ok().flatten().ok_or_else(|| unavailable("the store's conditional writes are not tested yet"))
    }

    pub(super) async fn put_if(
        &self,
        key: &str,
        body: &Bytes,
        only_if: Precondition<'_>,
        form: ConditionForm,
    ) -> io::Result<Option<String>> {
        let version =
            if let Precondition::Version(tag) = only_if { Some(tag.trim_matches('"')) } else { None };
        let condition = match (form, version) {
            (ConditionForm::Quoted | ConditionForm::Unquoted, None) => {
                Condition::Header(IF_NONE_MATCH, "*".to_owned())
            }
            (ConditionForm::Quoted, Some(tag)) => Condition::Header(IF_MATCH, format!("\"{tag}\"")),
            (ConditionForm::Unquoted, Some(tag)) => Condition::Header(IF_MATCH, tag.to_owned()),
            (ConditionForm::Generation, None) => Condition::Generation(0),
            (ConditionForm::Generation, Some(tag)) => {
                let Some(number) = self.generation(key, tag).await? else { return Ok(None) };
                Condition::Generation(number)
            }
        };
        Ok(self.send(key, Action::Put(body, Some(&condition))).await?.as_ref().map(etag))
    }

    /// The object's generation, if it has this tag.
    async fn generation(&self, key: &str, tag: &str) -> io::Result<Option<u64>> {
        let current = self.send(key, Action::GetGeneration).await?;
        let Some(current) = current.filter(|one| etag(one).trim_matches('"') == tag) else { return Ok(None) };
        let number = current.headers().get(GENERATION).and_then(|number| number.to_str().ok()?.parse().ok());
        number.map(Some).ok_or_else(|| unavailable("the store sent no generation"))
    }

    /// Google refuses its own headers in a request that has Amazon's signature.
    pub(super) fn sign_for_google(
        &self,
        method: &str,
        key: &str,
        body: Bytes,
        generation: Option<u64>,
        credentials: &rusty_s3::Credentials,
    ) -> Option<Request<Bytes>> {
        let url = self.config.location.0.object_url(key);
        let at = self.node.host.wall();
        let signable = SignableRequest { method, host: url.authority(), target: url.path(), body: &body, at };
        let mut head = Request::builder().method(method).uri(url.as_str()).header(CONTENT_LENGTH, body.len());
        for (name, value) in
            sigv4::sign_google_storage([credentials.key(), credentials.secret()], &signable, generation)
        {
            head = head.header(name, value);
        }
        head.body(body).ok()
    }
}
