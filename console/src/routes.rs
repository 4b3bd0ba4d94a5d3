//! Sends a request to its page. Only `POST` starts or changes anything.

use crate::console::Console;
use crate::failure::{Failure, Result};
use crate::layout::Page;
use crate::pages::{
    changes, deleted, download, drills, files, outage, overview, restore, search, size_chart,
};
use crate::pages::{
    completion, job, job_actions, job_contents, job_form, jobs, snapshots, task, unlock, usage, versions,
};
use crate::pages::{findings, machine, notifications, restore_all, settings, setup, store_form, trash};
use crate::query::{Link, Query};
use crate::widgets::{Icon, empty, sentence};
use axum::extract::Request;
use axum::http::{Method, StatusCode, header};
use axum::response::{self, IntoResponse, Redirect, Response};
use maud::{Html, html};

/// Size limit of a submitted form.
const FORM_BYTES_MAX: usize = 128 << 10;

/// Route, content type and content.
const ASSETS: [(&str, &str, &str); 3] = [
    ("console.css", "text/css; charset=utf-8", include_str!("assets/console.css")),
    ("console.js", "text/javascript; charset=utf-8", include_str!("assets/console.js")),
    ("icon.svg", "image/svg+xml", include_str!("assets/icon.svg")),
];

pub(crate) async fn answer(console: &Console, route: &str, request: Request) -> Response {
    let method = request.method().clone();
    let query = match parameters(request).await {
        Ok(query) => query,
        Err(failure) => return failed(console, route, &Query::default(), &failure),
    };
    let response = match method {
        Method::GET | Method::HEAD => Box::pin(get(console, route, &query)).await,
        Method::POST => Box::pin(post(console, route, &query)).await.map(redirect),
        _ => Err(Failure::new(StatusCode::METHOD_NOT_ALLOWED, "the console accepts only GET and POST")),
    };
    response.unwrap_or_else(|failure| failed(console, route, &query, &failure))
}

async fn parameters(request: Request) -> Result<Query> {
    if request.method() != Method::POST {
        return Ok(Query::parse(request.uri().query().unwrap_or_default().as_bytes()));
    }
    let body = axum::body::to_bytes(request.into_body(), FORM_BYTES_MAX).await;
    let refused = |e| Failure::new(StatusCode::PAYLOAD_TOO_LARGE, format!("cannot read the form: {e}"));
    Ok(Query::parse(&body.map_err(refused)?))
}

async fn get(console: &Console, route: &str, query: &Query) -> Result<Response> {
    if let Some((_, kind, content)) = ASSETS.iter().find(|(name, ..)| *name == route) {
        return Ok(([(header::CONTENT_TYPE, *kind)], *content).into_response());
    }
    if let Some(setup) = console.tasks.running().first()
        && route != "task"
        && !console.is_set_up()
    {
        return Ok(redirect(task::link("task", setup)));
    }
    let page = match route {
        "task" => task::page(console, query)?,
        "setup" => setup::page(console, query, ""),
        "store" => store_form::page(console, query, "")?,
        _ if !console.is_set_up() => setup::welcome(),
        "" => overview::page(console, query).await?,
        "machine" => machine::page(console, query).await?,
        "jobs" => jobs::page(console, query)?,
        "job" => job::page(console, query)?,
        "edit-job" => job_form::page(console, query)?,
        "delete-job" => job_actions::confirm_delete(console, query)?,
        "snapshots" => snapshots::page(console, query).await?,
        "files" => files::page(console, query).await?,
        "search" => search::page(console, query).await?,
        "deleted" => deleted::page(console, query).await?,
        "answer" => deleted::confirm(query),
        "usage" => usage::page(console, query).await?,
        "restore" => restore::page(console, query).await?,
        "versions" => versions::page(console, query).await?,
        "changes" => changes::page(console, query).await?,
        "drills" => drills::page(console, query).await?,
        "restore-all" => restore_all::page(console).await?,
        "forget-snapshot" => trash::confirm(console, query).await?,
        "accept-gaps" => job_actions::confirm_accept(query),
        "settings" => settings::stores(console),
        "sheet" => settings::sheet(console, query)?,
        "notifications" => notifications::page(console, query, "")?,
        "outage" => return Ok(fragment(outage::fragment(console, query).await)),
        "job-contents" => return Ok(fragment(job_contents::fragment(console, query).await)),
        "size" => return Ok(fragment(size_chart::fragment(console).await)),
        "complete" => return Ok(fragment(Ok(completion::fragment(query).await))),
        "download" => return download::start(console, query).await,
        _ => return Err(no_such_page()),
    };
    Ok(response::Html(page.render(console.opened(), console.browsed.as_deref()).into_string())
        .into_response())
}

/// Carries out a form, and returns the page to show next.
async fn post(console: &Console, route: &str, form: &Query) -> Result<Link> {
    match route {
        "unlock" => unlock::submit(console, form).await,
        "browse" => Ok(machine::browse(console, form)),
        "restore" => restore::start(console, form).await,
        "drills" => drills::start(console, form).await,
        "save-job" => job_form::submit(console, form).await,
        "run-job" => job::start(console, form).await,
        "pause-job" => job_actions::set_paused(console, form, true),
        "resume-job" => job_actions::set_paused(console, form, false),
        "cancel-job" => job_actions::cancel(console, form).await,
        "delete-job" => job_actions::delete(console, form).await,
        "accept-gaps" => {
            Box::pin(job_actions::accept(console, form)).await?;
            job::start(console, form).await
        }
        "answer" => deleted::answer(console, form),
        "setup" => setup::submit(console, form),
        "recover" => setup::recover(console, form),
        "allow-away" => store_form::allow_away(console, form),
        "drop-store" => Ok(setup::drop_store(console, form)),
        "store" => Box::pin(store_form::submit(console, form)).await,
        "notifications" => Box::pin(notifications::add(console, form)).await,
        "drop-target" => Box::pin(notifications::remove(console, form)).await,
        "test-targets" => notifications::test(console),
        "forget-snapshot" => trash::forget(console, form).await,
        "undelete" => trash::undelete(console, form).await,
        "restore-all" => restore_all::start(console, form).await,
        "recover-jobs" => restore_all::recover_jobs(console, form).await,
        "maintain" => findings::maintain(console),
        "finish-setup" => findings::finish_setup(console),
        "install-timer" => findings::install_timer(console, form),
        "identify" => findings::identify(console, form),
        "cancel" => task::cancel(console, form),
        _ => Err(no_such_page()),
    }
}

fn no_such_page() -> Failure {
    Failure::new(StatusCode::NOT_FOUND, "the console has no such page")
}

fn redirect(link: Link) -> Response {
    Redirect::to(&link.to_string()).into_response()
}

fn fragment(rendered: Result<Html>) -> Response {
    match rendered {
        Ok(markup) => response::Html(markup.into_string()).into_response(),
        Err(failure) => {
            let markup = html! { p.notice.error { (failure.title()) ". " (sentence(&failure.message)) } };
            (failure.status, response::Html(markup.into_string())).into_response()
        }
    }
}

fn failed(console: &Console, route: &str, query: &Query, failure: &Failure) -> Response {
    let error = &failure.message;
    let form = match route {
        _ if failure.is_locked => Some(unlock::page(console, route, query, error)),
        "save-job" => Some(job_form::render(console, query, error)),
        "setup" => Some(setup::page(console, query, error)),
        "store" => store_form::page(console, query, error).ok(),
        "notifications" => notifications::page(console, query, error).ok(),
        _ => None,
    };
    let page = form.unwrap_or_else(|| {
        let hint = html! { (sentence(&failure.message)) br; a href="./" { "Go to the overview" } };
        Page::new(
            "error",
            failure.title(),
            html! { section.card.failed { (empty(Icon::Alert, failure.title(), hint)) } },
        )
    });
    (failure.status, response::Html(page.render(console.opened(), console.browsed.as_deref()).into_string()))
        .into_response()
}
