//! Tracks the body of a miner's response, because a request only counts as answered if the response is complete.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use hyper::body::{Body, Frame, SizeHint};

use crate::axon::gate::BrokenOff;
use crate::axon::serving::{OpenRequest, Outcome};

/// A response body that reports how it ends. The request stays open until the server drops the body.
pub(super) struct TrackedBody {
    body: reqwest::Body,
    status: u16,
    request: OpenRequest,
}

impl TrackedBody {
    pub(super) fn new(body: reqwest::Body, status: u16, request: OpenRequest) -> Self {
        let mut tracked = Self { body, status, request };
        tracked.request.note_status();
        tracked.note_progress();
        tracked
    }

    /// Records progress, and counts the request if its status is an error or its body is complete. Completion is
    /// checked here because the server stops polling a body once it has sent the announced length.
    fn note_progress(&mut self) {
        self.request.note_progress();
        if self.status >= 400 || self.body.size_hint().exact() == Some(0) {
            self.request.finish(Outcome::Status(self.status));
        }
    }
}

impl Body for TrackedBody {
    type Data = Bytes;
    type Error = BrokenOff;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BrokenOff>>> {
        let this = self.get_mut();
        let frame = ready!(Pin::new(&mut this.body).poll_frame(context));
        match &frame {
            Some(Ok(frame)) if frame.is_data() => this.note_progress(),
            Some(Ok(_)) | None => this.request.finish(Outcome::Status(this.status)),
            Some(Err(_)) => this.request.finish(Outcome::Unreachable),
        }
        Poll::Ready(frame.map(|frame| frame.map_err(BrokenOff::from)))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
