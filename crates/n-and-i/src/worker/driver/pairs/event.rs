//! What the pairs driver waits for.

use std::pin::Pin;
use std::task::{Context, Poll};

use crate::registry::RegistrationError;
use crate::worker::mailbox::Command;

pub(super) enum Event<A> {
    Answer(Result<A, RegistrationError>),
    Timeout,
    Command(Command),
}

pub(super) fn next_event<A, F, S>(
    cx: &mut Context<'_>,
    in_flight: Pin<&mut Option<F>>,
    sleep: Pin<&mut Option<S>>,
) -> Poll<Event<A>>
where
    F: Future<Output = Result<A, RegistrationError>>,
    S: Future<Output = ()>,
{
    if let Some(in_flight) = in_flight.as_pin_mut()
        && let Poll::Ready(answer) = in_flight.poll(cx)
    {
        return Poll::Ready(Event::Answer(answer));
    }
    if let Some(sleep) = sleep.as_pin_mut()
        && sleep.poll(cx).is_ready()
    {
        return Poll::Ready(Event::Timeout);
    }
    Poll::Pending
}
