//! Sends a message to a target, in the target's format.

use super::mail::certificate_remedy;
use super::message::Message;
use super::target::{Format, Target};
use reqwest::header::CONTENT_TYPE;
use reqwest::redirect::Policy;
use reqwest::{Client, RequestBuilder, Response, Url};
use serde_json::json;
use std::error::Error;
use std::time::Duration;

/// Time limit for one attempt.
const TIMEOUT: Duration = Duration::from_secs(15);
/// How much of an answer is shown.
const ANSWER_BYTES_MAX: usize = 200;
/// How much is read, so that a secret which starts in the part shown is found whole.
const READ_BYTES_MAX: usize = 8 << 10;

const JSON: &str = "application/json";
const TEXT: &str = "text/plain; charset=utf-8";

/// Makes one attempt. The error holds no secret of the target.
pub async fn send(target: &Target, message: &Message) -> Result<(), String> {
    if let Some(mail) = &target.mail {
        return tokio::time::timeout(TIMEOUT, mail.send(message)).await.map_err(|_| too_slow())?;
    }
    let client = client(&target.url).map_err(describe)?;
    let response =
        request(&client, target, message).headers(target.headers.clone()).send().await.map_err(describe)?;
    match response.status() {
        status if status.is_redirection() => Err(format!("HTTP {status}; use the URL that it redirects to")),
        status if !status.is_success() => Err(refusal(target, response).await),
        _ if target.format == Format::Healthchecks => check_ping(response).await,
        _ => Ok(()),
    }
}

fn client(url: &Url) -> reqwest::Result<Client> {
    farshore_proto::tls::share_cryptography();
    let agent = concat!("farshore/", env!("CARGO_PKG_VERSION"));
    // Most redirects turn a POST into a GET, which would succeed without the message.
    let builder = Client::builder().user_agent(agent).timeout(TIMEOUT).redirect(Policy::none());
    // Plain HTTP must work on a machine without CA certificates.
    let builder = if url.scheme() == "http" { builder.tls_certs_only([]) } else { builder };
    match url.host_str() {
        Some("localhost" | "127.0.0.1" | "[::1]") => builder.no_proxy().build(),
        _ => builder.build(),
    }
}

fn request(client: &Client, target: &Target, message: &Message) -> RequestBuilder {
    let post = |url: &Url, kind, body: String| client.post(url.clone()).header(CONTENT_TYPE, kind).body(body);
    let url = &target.url;
    let is_well = message.unresolved() == 0;
    match target.format {
        Format::Json => post(url, JSON, message.json()),
        Format::Slack => post(url, JSON, slack_body(&message.text())),
        // ntfy decodes RFC 2047 in headers, so names go only into the body.
        Format::Ntfy => post(url, TEXT, message.text())
            .header("X-Title", message.title())
            .header("X-Priority", if is_well { "default" } else { "high" })
            .header("X-Tags", if is_well { "white_check_mark" } else { "warning" }),
        Format::Healthchecks if is_well => post(url, TEXT, message.text()),
        Format::Healthchecks => post(&failure_url(url), TEXT, message.text()),
    }
}

/// Slack needs `&`, `<` and `>` escaped. Compatible chats also act on a bare `@channel` and on
/// Markdown links, which a zero-width space prevents.
fn slack_body(text: &str) -> String {
    let text = text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
    let text = text.replace('@', "@\u{200b}").replace("](", "]\u{200b}(");
    json!({"text": text, "mrkdwn": false, "unfurl_links": false, "unfurl_media": false}).to_string()
}

fn failure_url(url: &Url) -> Url {
    let mut failure = url.clone();
    failure.set_path(&format!("{}/fail", url.path().trim_end_matches('/')));
    failure
}

async fn answer(mut response: Response) -> Result<Vec<u8>, String> {
    let mut answer = Vec::new();
    while answer.len() < READ_BYTES_MAX
        && let Some(chunk) = response.chunk().await.map_err(describe)?
    {
        answer.extend_from_slice(&chunk);
    }
    Ok(answer)
}

/// The status with its remedy. A server that cannot use the request usually says why.
async fn refusal(target: &Target, response: Response) -> String {
    let status = response.status();
    let remedy = match status.as_u16() {
        400 | 415 | 422 => {
            let said = target.redact(&String::from_utf8_lossy(&answer(response).await.unwrap_or_default()));
            let said = said.replace(char::is_control, " ");
            let said = said[..said.floor_char_boundary(ANSWER_BYTES_MAX)].trim();
            format!(
                " ({said:?}); the server may expect another format: put json=, slack=, ntfy= or healthchecks= before the URL"
            )
        }
        401 | 403 => "; check the token or password in the target".into(),
        404 | 405 | 410 => "; check the path of the URL, and that the webhook still exists".into(),
        _ => String::new(),
    };
    format!("HTTP {status}{remedy}")
}

/// Healthchecks.io answers 200 even to a ping that it ignores.
async fn check_ping(response: Response) -> Result<(), String> {
    match answer(response).await?.trim_ascii() {
        b"OK (not found)" => Err("the service has no check with this URL".into()),
        b"OK (rate limited)" => Err("the service ignored the ping because of its rate limit".into()),
        _ => Ok(()),
    }
}

fn too_slow() -> String {
    format!("no answer within {} s", TIMEOUT.as_secs())
}

/// The root cause of an error.
fn describe(error: reqwest::Error) -> String {
    if error.is_timeout() {
        return too_slow();
    }
    let error = error.without_url();
    let causes = std::iter::successors(Some(&error as &dyn Error), |error| (*error).source());
    causes.last().map(ToString::to_string).unwrap_or_default() + certificate_remedy(&error)
}

#[cfg(test)]
mod tests {
    use super::super::message::{Entry, Phase};
    use super::*;
    use farshore_sdk::health::Code;
    use farshore_sdk::health::{Finding, Subject};
    use serde_json::Value;

    const NAME: &str = "<!channel> & @here [a](b) \"é\"\r\nResolved:\u{202e}x";

    fn built(target: &str, jobs: &[String], phase: Phase) -> (reqwest::Request, String) {
        let failed =
            |job: &String| -> Finding { Subject::Local(job.clone()).finding(Code::JobFailed, "failed", "") };
        let entry = |job| Entry { problem: failed(job), phase, since_ms: 0 };
        let message = Message::new(jobs.iter().map(entry).collect(), 0, None, 0);
        let target: Target = target.parse().unwrap();
        let request = request(&client(&target.url).unwrap(), &target, &message).build().unwrap();
        let body = String::from_utf8(request.body().unwrap().as_bytes().unwrap().into()).unwrap();
        (request, body)
    }

    #[test]
    fn names_stay_text() {
        let built = |format| built(&format!("{format}=http://127.0.0.1/t"), &[NAME.into()], Phase::New);
        let json: Value = serde_json::from_str(&built("json").1).unwrap();
        assert_eq!(json["problems"][0]["subject"], NAME);

        let slack: Value = serde_json::from_str(&built("slack").1).unwrap();
        let escaped = "&lt;!channel&gt; &amp; @\u{200b}here [a]\u{200b}(b) \"é\"  Resolved: x failed";
        assert!(slack["text"].as_str().unwrap().contains(escaped), "{slack}");
        assert_eq!(slack["mrkdwn"], false);

        let (ntfy, body) = built("ntfy");
        assert_eq!(ntfy.headers()["x-title"], "Farshore: a backup failed");
        assert!(body.contains("<!channel> & @here [a](b) \"é\"") && body.lines().count() == 2, "{body}");
    }

    #[test]
    fn a_long_message_is_cut_and_says_so() {
        let jobs: Vec<String> = (0..500).map(|n| format!("{n}{}", "é".repeat(5_000))).collect();
        let (_, body) = built("ntfy=http://127.0.0.1/t", &jobs, Phase::New);
        assert!(body.len() < 2_000 && body.ends_with("é...\nand 496 more"), "{body}");
    }

    #[test]
    fn a_failure_ping_keeps_the_query() {
        let url = |phase| built("healthchecks=http://127.0.0.1/k/?create=1", &["a".into()], phase).0;
        assert_eq!(url(Phase::New).url().as_str(), "http://127.0.0.1/k/fail?create=1");
        assert_eq!(url(Phase::Resolved).url().as_str(), "http://127.0.0.1/k/?create=1");
    }
}
