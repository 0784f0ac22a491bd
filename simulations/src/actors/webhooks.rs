//! The receiver of central's webhook, on the operator's machine. It refuses the first delivery of every third event.

use base::base64;
use bytes::Bytes;
use http::{Request, Response, StatusCode};
use ring::hmac;
use test_kit::{Body, Handler, HttpOptions, serve_connection};

use super::ConfigOperator;
use crate::deployment::{WEBHOOK_KEY, WEBHOOKS};
use crate::history::{HistoryRecorder, ReceivedEvent};

impl ConfigOperator {
    /// Starts the receiver, which runs until the end of the run.
    pub fn start_webhook_receiver(&self) {
        let this = self.clone();
        self.spawn("webhook receiver", async move {
            let Ok(listener) = this.operator.host().listen(([0, 0, 0, 0], WEBHOOKS).into()).await else {
                return;
            };
            while let Ok((stream, _peer)) = listener.accept().await {
                let recorder = this.recorder.clone();
                let handler = Handler::immediate(move |request| receive(&recorder, request));
                let options = HttpOptions { closes: true, omits_date: true, ..HttpOptions::default() };
                let serving = serve_connection(this.operator.host(), stream, options, handler);
                this.spawn("webhook connection", async move { drop(serving.await) });
            }
        });
    }
}

fn receive(recorder: &HistoryRecorder, request: Request<Bytes>) -> Response<Body> {
    let (head, body) = request.into_parts();
    let header =
        |name: &str| head.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let content = format!(
        "{}.{}.{}",
        header("webhook-id"),
        header("webhook-timestamp"),
        String::from_utf8_lossy(&body)
    );
    let signature = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &WEBHOOK_KEY), content.as_bytes());
    let event = ReceivedEvent {
        at: recorder.now(),
        id: header("webhook-id").to_owned(),
        body: serde_json::from_slice(&body).unwrap_or_default(),
        is_signed: header("webhook-signature") == format!("v1,{}", base64::encode(signature.as_ref())),
        is_accepted: true,
    };
    let is_accepted = recorder.write(|history| {
        let is_repeat = history.webhooks.iter().any(|earlier| earlier.id == event.id);
        let is_accepted = is_repeat || event.number().is_none_or(|number| number % 3 != 1);
        history.webhooks.push(ReceivedEvent { is_accepted, ..event });
        is_accepted
    });
    let mut response = Response::new(Body::default());
    *response.status_mut() =
        if is_accepted { StatusCode::NO_CONTENT } else { StatusCode::SERVICE_UNAVAILABLE };
    response
}
