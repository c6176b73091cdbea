//! Answers the Hello with which a peer verifies the broker that it has reached.

use std::convert::Infallible;
use std::future::{Ready, ready};
use std::task::{Context, Poll};

use hyper::body::Incoming;
use ottla_net::BoxFuture;
use tonic::codegen::http;
use tonic::server::{Grpc, NamedService, UnaryService};
use tonic_prost::ProstCodec;

use crate::transport::proto::{HelloReply, HelloRequest, Introduction, membership_server};

/// The membership service of the broker with this id.
#[derive(Clone, Copy)]
pub(super) struct Hello(pub(super) i32);

impl NamedService for Hello {
    const NAME: &'static str = membership_server::SERVICE_NAME;
}

impl UnaryService<HelloRequest> for Hello {
    type Response = HelloReply;
    type Future = Ready<tonic::Result<tonic::Response<HelloReply>>>;

    fn call(&mut self, _: tonic::Request<HelloRequest>) -> Self::Future {
        let me = Introduction {
            broker: self.0,
            ..Default::default()
        };
        ready(Ok(tonic::Response::new(HelloReply {
            me: Some(me),
            ..Default::default()
        })))
    }
}

impl tower::Service<http::Request<Incoming>> for Hello {
    type Response = http::Response<tonic::body::Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Incoming>) -> Self::Future {
        let hello = *self;
        Box::pin(async move { Ok(Grpc::new(ProstCodec::default()).unary(hello, request).await) })
    }
}
