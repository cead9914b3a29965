//! Takes a request from its head to its answer: host, login, body, a free thread, and the work.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::{Bytes, to_bytes};
use axum::extract::Request;
use axum::http::{HeaderMap, Method, header};
use axum::middleware::{Next, from_fn};
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodFilter, get, on};
use tokio::time::timeout;

use crate::call::{Call, Shared};
use crate::guard::{self, PublicUrl};
use crate::problem::{Code, Result};
use crate::route::{Pace, Right, Route, Work, json_response};
use crate::secrets::{Grant, Holder};
use crate::{openapi, pages, routes};

const BODY_BYTES: usize = 1 << 20;
const BODY_TIMEOUT: Duration = Duration::from_secs(10);

/// The body of a login, which anybody may send.
const OPEN_BODY_BYTES: usize = 1 << 10;

pub(crate) fn router(shared: &Arc<Shared>, url: Option<PublicUrl>) -> Router {
    let table = routes::table();
    let document = Bytes::from(openapi::document(&table).to_string());
    let mut router = pages::router()
        .route("/healthz", get("ok\n"))
        .route("/openapi.json", get(([(header::CONTENT_TYPE, "application/json")], document)));
    for route in table.into_iter().map(Arc::new) {
        let method = MethodFilter::try_from(route.method.clone()).expect("a usual method");
        let shared = shared.clone();
        let path = route.path;
        let counted = move |request| async move {
            let response = answer(&shared, &route, request).await.into_response();
            shared.metrics.count(path, response.status().as_u16());
            response
        };
        router = router.route(path, on(method, counted));
    }
    let guarded = move |request: Request, next: Next| {
        let checked = guard::check(request.headers(), url.as_ref());
        async move {
            let mut response = match checked {
                Ok(()) => next.run(request).await,
                Err(problem) => problem.into_response(),
            };
            guard::protect(response.headers_mut());
            response
        }
    };
    let unknown =
        |code: Code, text: &str| std::future::ready(code.because(text).hint("see /openapi.json"));
    router
        .fallback(move || unknown(Code::NotFound, "there is no such path"))
        .method_not_allowed_fallback(move || {
            unknown(Code::WrongMethod, "this path takes another method")
        })
        .layer(from_fn(guarded))
}

async fn answer(shared: &Arc<Shared>, route: &Route, request: Request) -> Result<Response> {
    let mut call = Call {
        cluster: shared.cluster.clone(),
        holder: Holder::default(),
        shared: shared.clone(),
        pattern: route.path,
        path: request.uri().path().to_owned(),
        query: request.uri().query().unwrap_or_default().to_owned(),
        body: Bytes::new(),
        login: login(request.headers()).unwrap_or_default().to_owned(),
        next: Cell::default(),
    };
    let ticket =
        if route.right == Right::Download { call.query.strip_prefix("ticket=") } else { None };
    let with_ticket = ticket.and_then(|it| shared.secrets.holder(it, &Grant::ticket(&call.path)));
    if let Some(holder) = with_ticket.filter(|it| shared.is_valid(it)) {
        call.holder = holder;
    } else if route.right != Right::Open {
        call.holder = shared.holder(&call.login, &Grant::Login).await?;
    }
    if route.right == Right::Write && !call.holder.may_write {
        let hint =
            "use a token from `remuda token new --write`, or start the dashboard with --write";
        return Err(Code::NotAllowed.because("this token or login is read-only").hint(hint));
    }
    call.cluster = shared.cluster_of(&call.holder).await?;
    let (pace, run) = match &route.work {
        Work::Stream(run) => return run(call, request).await,
        Work::Json(pace, run) => (*pace, run.clone()),
    };
    call.body =
        read_body(request, if route.right == Right::Open { OPEN_BODY_BYTES } else { BODY_BYTES })
            .await?;
    let work = move |call: &Call| Ok((run(call)?, call.next.take()));
    let threads = match pace {
        _ if route.right == Right::Open => &shared.login_threads,
        Pace::Scan => &shared.scan_threads,
        Pace::Transfer => &shared.transfer_threads,
        _ => &shared.view_threads,
    };
    let answer = match pace {
        _ if route.right == Right::Write && route.method != Method::GET => {
            call.change(threads.clone(), work).await
        }
        Pace::Cached | Pace::Scan if route.right != Right::Write => {
            let key = format!("{} {}?{}", call.holder.person(), call.path, call.query);
            shared.cache.get(key, threads.run(move || work(&call))).await
        }
        _ => threads.run(move || work(&call)).await,
    };
    Ok(json_response(answer?))
}

async fn read_body(request: Request, limit: usize) -> Result<Bytes> {
    let body = timeout(BODY_TIMEOUT, to_bytes(request.into_body(), limit)).await;
    let body = body.map_err(|_| Code::TooSlow.because("the body did not arrive within 10 s"))?;
    body.map_err(|_| {
        Code::TooLarge.because(format!("the body has more than {limit} bytes, or is cut off"))
    })
}

/// Pages use a header of their own, because a proxy may need `Authorization`.
fn login(headers: &HeaderMap) -> Option<&str> {
    let bearer = || {
        let (scheme, secret) =
            headers.get(header::AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
        scheme.eq_ignore_ascii_case("bearer").then_some(secret.trim())
    };
    headers.get("remuda-login").and_then(|it| it.to_str().ok()).or_else(bearer)
}
