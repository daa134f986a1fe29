/// Wakes the loop from any thread. In your own loop, it might write to a pipe or post an event.
struct LoopWaker(mpsc::SyncSender<()>);

impl Wake for LoopWaker {
    fn wake(self: Arc<Self>) {
        _ = self.0.try_send(()); // if the channel is full, the loop wakes anyway
    }
}
