//! Takes a request from its head to its answer: host, login, body, a free thread, and the work.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::{Bytes, to_bytes};
use axum::extract::Request;
use axum::http::{HeaderMap, Method, header};
use axum::middleware::{Next, from_fn};
use axum::response::{AppendHeaders, IntoResponse, Response};
use axum::routing::{MethodFilter, get, on};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

use crate::cache::Cache;
use crate::call::{Call, Shared};
use crate::guard::{self, PublicUrl};
use crate::problem::{Code, Problem, Result};
use crate::route::{Pace, Right, Route};
use crate::secrets::Grant;
use crate::{downloads, openapi, pages, routes};

const BODY_BYTES: usize = 1 << 20;
const BODY_TIMEOUT: Duration = Duration::from_secs(10);

/// The body of a login, which anybody may send.
const OPEN_BODY_BYTES: usize = 1 << 10;

/// The work that runs at once. Together it stays below the client's window of 64 requests.
const VIEWS: usize = 24;
const SCANS: usize = 2;
const DOWNLOADS: usize = 4;

/// The longest wait for a free thread.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(10);

/// The body, and the query of the next page.
type Answer = (Bytes, Option<String>);

struct Server {
    shared: Arc<Shared>,
    cache: Cache<Result<Answer>>,
    views: Arc<Semaphore>,
    scans: Arc<Semaphore>,
    downloads: Arc<Semaphore>,
}

pub(crate) fn router(shared: Shared, url: Option<PublicUrl>) -> Router {
    let [views, scans, downloads] =
        [VIEWS, SCANS, DOWNLOADS].map(|it| Arc::new(Semaphore::new(it)));
    let server =
        Arc::new(Server { shared: Arc::new(shared), cache: Cache::new(), views, scans, downloads });
    let table = routes::table();
    let document = Bytes::from(openapi::document(&table).to_string());
    let mut router = pages::router()
        .route("/healthz", get("ok\n"))
        .route("/openapi.json", get(([(header::CONTENT_TYPE, "application/json")], document)));
    for route in table.into_iter().map(Arc::new) {
        let method = MethodFilter::try_from(route.method.clone()).expect("a usual method");
        let (server, path) = (server.clone(), route.path);
        router = router.route(path, on(method, move |request| server.answer(route, request)));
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
        .route(downloads::PATH, get(move |request| server.download(request)))
        .fallback(move || unknown(Code::NotFound, "there is no such path"))
        .method_not_allowed_fallback(move || {
            unknown(Code::WrongMethod, "this path takes another method")
        })
        .layer(from_fn(guarded))
}

impl Server {
    async fn answer(self: Arc<Self>, route: Arc<Route>, request: Request) -> Result<Response> {
        let mut call = self.call(route.path, &request);
        self.authorize(route.right, &call)?;
        let limit = if route.right == Right::Open { OPEN_BODY_BYTES } else { BODY_BYTES };
        let body = timeout(BODY_TIMEOUT, to_bytes(request.into_body(), limit)).await;
        let body =
            body.map_err(|_| Code::TooSlow.because("the body did not arrive within 10 s"))?;
        call.body = body.map_err(|_| {
            Code::TooLarge.because(format!("the body has more than {limit} bytes, or is cut off"))
        })?;
        let (body, next) = match route.pace {
            Pace::Fresh => self.change_or_read(route, call).await?,
            pace => {
                let threads = if pace == Pace::Scan { &self.scans } else { &self.views };
                self.cache
                    .get(format!("{}?{}", call.path, call.query), work(threads, route, call))
                    .await?
            }
        };
        let link = next.map(|query| (header::LINK, format!("<?{query}>; rel=\"next\"")));
        Ok(([(header::CONTENT_TYPE, "application/json")], AppendHeaders(link), body)
            .into_response())
    }

    async fn change_or_read(&self, route: Arc<Route>, call: Call) -> Result<Answer> {
        let is_change = route.right == Right::Write && route.method != Method::GET;
        let answer = work(&self.views, route, call).await;
        if !is_change {
            return answer;
        }
        self.cache.clear();
        answer.map_err(|problem: Problem| match problem.code {
            Code::Unreachable => Problem { code: Code::OutcomeUnknown, ..problem },
            _ => problem,
        })
    }

    async fn download(self: Arc<Self>, request: Request) -> Result<Response> {
        let call = self.call(downloads::PATH, &request);
        let ticket = call.query.strip_prefix("ticket=").unwrap_or_default();
        if !self.shared.secrets.allows(ticket, &Grant::ticket(&call.path)) {
            self.authorize(Right::Read, &call)?;
        }
        downloads::download(call, thread(&self.downloads).await?).await
    }

    fn call(&self, pattern: &'static str, request: &Request) -> Call {
        Call {
            shared: self.shared.clone(),
            pattern,
            path: request.uri().path().to_owned(),
            query: request.uri().query().unwrap_or_default().to_owned(),
            body: Bytes::new(),
            login: login(request.headers()).unwrap_or_default().to_owned(),
            next: Cell::default(),
        }
    }

    fn authorize(&self, right: Right, call: &Call) -> Result<()> {
        if right != Right::Open && !self.shared.secrets.allows(&call.login, &Grant::Login) {
            let problem = Code::NoLogin.because("the login is missing, wrong or has ended");
            return Err(problem.hint("open a new link: press Enter where `remuda dashboard` runs"));
        } else if right == Right::Write && self.shared.is_read_only {
            return Err(Code::NotAllowed
                .because("this dashboard is read-only")
                .hint("start it with --write"));
        }
        Ok(())
    }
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

async fn thread(threads: &Arc<Semaphore>) -> Result<OwnedSemaphorePermit> {
    let permit = timeout(QUEUE_TIMEOUT, threads.clone().acquire_owned()).await;
    permit
        .ok()
        .and_then(std::result::Result::ok)
        .ok_or_else(|| Code::Busy.because("the server is busy"))
}

/// Runs a route on a blocking thread. The work keeps its permit if the client leaves.
async fn work(threads: &Arc<Semaphore>, route: Arc<Route>, call: Call) -> Result<Answer> {
    let permit = thread(threads).await?;
    let run = move || {
        let _permit = permit;
        Ok(((route.run)(&call)?, call.next.take()))
    };
    tokio::task::spawn_blocking(run).await?
}
