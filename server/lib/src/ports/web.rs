//! Passes a client's plain HTTP request to the JSON gateway or to a page, if the policy for browsers admits it.

use std::sync::Arc;

use futures_core::future::BoxFuture;
use futures_util::FutureExt;
use tonic::codegen::http::{Method, Request, Response, StatusCode};

use super::browsers::BrowserPolicy;
use super::gateway::{self, Gateway};
use super::http::{Surface, plain};
use crate::member::Context;
use crate::service::inspect::Inspect;
use crate::transport::connection::{HttpHandler, HttpReply, Router, redirect};

/// The plain HTTP endpoints of the client port.
pub(super) struct Web {
    context: Arc<Context>,
    inspect: Arc<dyn Inspect>,
    browsers: BrowserPolicy,
    gateway: Option<Arc<Gateway>>,
}

impl Web {
    /// Creates the handler. The gateway passes its calls to `router`.
    pub(super) fn new(context: &Arc<Context>, inspect: Arc<dyn Inspect>, router: Box<dyn Router>) -> Web {
        let gateway = context.config.enable_grpc_gateway.then(|| Arc::new(Gateway::new(context.clone(), router)));
        Web { context: context.clone(), inspect, browsers: BrowserPolicy::of(&context.config), gateway }
    }
}

impl HttpHandler for Web {
    fn page(&self, request: Request<()>) -> BoxFuture<'static, Response<String>> {
        let inspect = Arc::clone(&self.inspect);
        Box::pin(async move { plain(request, Some(&*inspect), Surface::Client).await })
    }

    fn reply(&self, request: Request<()>) -> HttpReply {
        let is_call = request.method() != Method::OPTIONS && gateway::route_of(request.uri().path()).is_some();
        let browser = match self.browsers.admit(&request) {
            Ok(browser) => browser,
            Err(why) => return HttpReply::text(StatusCode::MISDIRECTED_REQUEST.as_u16(), why),
        };
        match (redirect(&request), &self.gateway) {
            (Some(mut response), _) if request.method() != Method::OPTIONS => {
                response.headers_mut().extend(browser.headers);
                HttpReply::now(response)
            }
            (_, Some(_)) if is_call && self.context.lifecycle.is_starting() => {
                HttpReply::text(StatusCode::SERVICE_UNAVAILABLE.as_u16(), "the member is starting\n")
            }
            (_, Some(gateway)) if is_call => gateway.serve(request, browser),
            _ => HttpReply::Page(Box::pin(self.page(request).map(|mut response| {
                response.headers_mut().extend(browser.headers);
                response
            }))),
        }
    }
}
