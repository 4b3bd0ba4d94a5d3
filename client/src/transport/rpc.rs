//! Erases the types of a call, so that the failover loop is compiled once and not for each RPC.

use super::failover::{FailoverConnection, Failure, Timeout};
use farshore_proto::channel::Channel;
use futures_util::TryFutureExt;
use futures_util::future::BoxFuture;
use std::any::Any;
use tonic::{Response, Status};

struct AnyReply(Box<dyn Any + Send>);

type Ask<'a> = Box<dyn Fn(Channel) -> BoxFuture<'a, Result<Response<AnyReply>, Status>> + Send + 'a>;

impl FailoverConnection {
    /// Like [`Self::call`].
    pub(super) fn send<'a, T: Send + 'static, F>(
        &'a self,
        timeout: Timeout,
        ask: impl Fn(Channel) -> F + Send + 'a,
    ) -> BoxFuture<'a, Result<T, Failure>>
    where
        F: Future<Output = Result<Response<T>, Status>> + Send + 'a,
    {
        let erase = |reply: Response<T>| reply.map(|message| AnyReply(Box::new(message)));
        let sent = self.send_erased(timeout, Box::new(move |channel| Box::pin(ask(channel).map_ok(erase))));
        Box::pin(sent.map_ok(|reply| *reply.0.downcast().expect("`ask` has made this reply")))
    }

    #[inline(never)]
    fn send_erased<'a>(&'a self, timeout: Timeout, ask: Ask<'a>) -> BoxFuture<'a, Result<AnyReply, Failure>> {
        Box::pin(self.call_with_timeout(timeout, ask))
    }
}

/// Makes one call with failover. The request is cloned per attempt; its blobs are shared, not copied.
macro_rules! rpc {
    ($self:ident, $timeout:ident, $client:ident . $method:ident, $request:expr) => {{
        let request = $request;
        $self.connection.send($crate::transport::failover::Timeout::$timeout, move |channel| {
            let request = request.clone();
            async move { $client(channel).$method(request).await }
        })
    }};
}
pub(super) use rpc;
