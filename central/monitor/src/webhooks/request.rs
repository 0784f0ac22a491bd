//! Builds, signs and sends the request for one event. Signatures follow the Standard Webhooks specification.

use std::path::Path;
use std::time::Duration;

use base::base64;
use bytes::Bytes;
use central_core::events::QueuedEvent;
use central_core::integrations::signing_keys;
use central_services::secret_source::SecretSource;
use egress::FetchError;
use http::header::{CONTENT_TYPE, RETRY_AFTER};
use http::{Request, StatusCode};
use ring::hmac;
use runtime::Host;
use serde_json::{Value, json};

use super::{WebhookConfig, WebhookFormat, WebhookUrl, Webhooks};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);

/// A delivery failed. The message contains neither the URL's path nor a secret.
#[derive(Debug, thiserror::Error)]
pub(super) enum SendError {
    #[error("{0}")]
    Configuration(String),
    #[error(transparent)]
    Fetch(FetchError),
    #[error("the receiver responded with {status}")]
    Refused { status: StatusCode, retry_after: Option<Duration> },
}

impl Webhooks {
    /// Makes one attempt. Only a status of 2xx is a success; redirects are not followed.
    pub(super) async fn send(&self, endpoint: &WebhookConfig, event: &QueuedEvent) -> Result<(), SendError> {
        let host = &self.mesh.host;
        let url = endpoint.read_url(host).await?;
        let mesh = self.mesh.links.endpoint().identity().mesh.to_string();
        let id = event.id();
        let body = body(endpoint.format, &mesh, event).to_string();
        let timestamp = host.wall().as_millis() / 1_000;
        let mut request = Request::post(url.target)
            .header(CONTENT_TYPE, "application/json")
            .header("webhook-id", &id)
            .header("webhook-timestamp", timestamp);
        if let Some(secret) = &endpoint.secret {
            let signed = sign(host, secret, &format!("{id}.{timestamp}.{body}")).await?;
            request = request.header("webhook-signature", signed);
        }
        let request =
            request.body(Bytes::from(body)).map_err(|error| SendError::Configuration(error.to_string()))?;
        let call = self.mesh.relay.egress().http().request(&url.origin, request);
        let response = call.timeout(REQUEST_TIMEOUT).send().await.map_err(SendError::Fetch)?;
        if response.status().is_success() {
            return Ok(());
        }
        let retry_after = response.headers().get(RETRY_AFTER).and_then(|value| value.to_str().ok());
        let retry_after = retry_after.and_then(|value| upstream::retry_after(value, host.wall()));
        Err(SendError::Refused { status: response.status(), retry_after })
    }
}

impl WebhookConfig {
    /// The problems of `url_file` and `secret_file` that would fail a delivery now. None quotes a file's content.
    pub async fn file_problems(&self, host: &Host) -> Vec<String> {
        let url = self.read_url(host).await.err();
        let secret = match &self.secret {
            Some(secret) => sign(host, secret, "").await.err(),
            None => None,
        };
        let errors = url.into_iter().chain(secret);
        errors.map(|error| format!("webhook {} cannot be delivered: {error}", self.name)).collect()
    }

    async fn read_url(&self, host: &Host) -> Result<WebhookUrl, SendError> {
        match (&self.url, &self.url_file) {
            (Some(url), _) => Ok(url.clone()),
            (None, Some(file)) => read(host, file).await?.trim().parse().map_err(|why| file_error(file, why)),
            (None, None) => Err(SendError::Configuration("the webhook has no URL".to_owned())),
        }
    }
}

async fn sign(host: &Host, secret: &SecretSource, content: &str) -> Result<String, SendError> {
    let secrets = secret.read(host).await.map_err(SendError::Configuration)?;
    signatures(&secrets, content).map_err(|why| SendError::Configuration(format!("{secret}: {why}")))
}

async fn read(host: &Host, file: &Path) -> Result<String, SendError> {
    let bytes = runtime::read_text(host, file).await.map_err(|error| file_error(file, error))?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

fn file_error(file: &Path, why: impl std::fmt::Display) -> SendError {
    SendError::Configuration(format!("{}: {why}", file.display()))
}

fn body(format: WebhookFormat, mesh: &str, event: &QueuedEvent) -> Value {
    let content = &event.content;
    if format == WebhookFormat::Slack {
        // Slack reads these three characters as markup, such as `<!channel>`.
        let text = content.text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
        return json!({"text": format!("[{mesh}] {text}"), "mrkdwn": false});
    }
    json!({
        "id": event.id(),
        "type": content.kind,
        "timestamp": event.at.timestamp().to_string(),
        "mesh": mesh,
        "text": content.text,
        "data": serde_json::from_str::<Value>(&content.data).unwrap_or_default(),
    })
}

/// The header `webhook-signature`: one signature for each secret in `secrets`, which has one on each line.
fn signatures(secrets: &str, content: &str) -> Result<String, &'static str> {
    let keys =
        signing_keys(secrets).ok_or("must have 1 to 4 lines, each `whsec_` and 24 to 64 bytes in Base64")?;
    let tags = keys.iter().map(|key| hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), content.as_bytes()));
    Ok(tags.map(|tag| format!("v1,{}", base64::encode(tag.as_ref()))).collect::<Vec<_>>().join(" "))
}

#[cfg(test)]
mod tests {
    use base::WallMs;
    use central_core::events::EventContent;

    use super::*;

    /// The example that the libraries of Standard Webhooks are tested with.
    const SECRET: &str = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw";
    const CONTENT: &str = "msg_p5jXN8AQM9LWM0D4loKWxJek.1614265330.{\"test\": 2432232314}";
    const SIGNATURE: &str = "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE=";

    #[test]
    fn each_secret_gives_the_standard_signature() {
        assert_eq!(signatures(&format!("{SECRET}\n"), CONTENT).as_deref(), Ok(SIGNATURE));
        let both = signatures(&format!("whsec_{}\r\n{SECRET}", "A".repeat(32)), CONTENT).unwrap();
        assert!(both.starts_with("v1,") && both.ends_with(&format!(" {SIGNATURE}")), "{both}");
        for wrong in ["", "whsec_AAAA", &SECRET[6..], "whsec_!", &[SECRET; 5].join("\n")] {
            assert!(signatures(wrong, CONTENT).is_err(), "{wrong}");
        }
    }

    #[tokio::test]
    async fn a_missing_or_malformed_file_is_found_without_a_delivery() {
        let host = Host::real();
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("key");
        let webhook = WebhookConfig {
            name: "billing".parse().unwrap(),
            url: "https://h.example".parse().ok(),
            url_file: None,
            secret: Some(SecretSource::File(file.clone())),
            format: WebhookFormat::Json,
            events: Vec::new(),
            tenant: None,
        };
        assert_eq!(webhook.file_problems(&host).await.len(), 1);
        runtime::write_atomic(&**host.disk(), &file, Bytes::from_static(b"open sesame")).await.unwrap();
        let problems = webhook.file_problems(&host).await.concat();
        assert!(problems.contains("whsec_") && !problems.contains("sesame"), "{problems}");
        runtime::write_atomic(&**host.disk(), &file, Bytes::from_static(SECRET.as_bytes())).await.unwrap();
        assert!(webhook.file_problems(&host).await.is_empty());
        let no_url = WebhookConfig { url: None, url_file: Some(file), ..webhook };
        assert!(no_url.file_problems(&host).await.concat().contains("is not a URL"));
    }

    #[test]
    fn a_note_is_no_markup_in_slack_and_unchanged_in_json() {
        let content =
            EventContent { kind: "test".into(), text: "<!channel> & co".into(), data: "{\"a\":1}".into() };
        let event = QueuedEvent { number: 3, at: WallMs::from_millis(1_700_000_000_500), content };
        let slack = json!({"text": "[prod] &lt;!channel&gt; &amp; co", "mrkdwn": false});
        assert_eq!(body(WebhookFormat::Slack, "prod", &event), slack);
        let expected = json!({
            "id": "evt_1700000000500_3", "type": "test", "timestamp": "2023-11-14T22:13:20.5Z", "mesh": "prod",
            "text": "<!channel> & co", "data": {"a": 1},
        });
        assert_eq!(body(WebhookFormat::Json, "prod", &event), expected);
    }
}
