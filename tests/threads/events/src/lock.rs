//! The lock that `event_listener` uses here instead of a real one, also inside `async_lock`.
//!
//! An event calls wakers under its lock, and the driver's wakers allow a preemption. If another
//! task then waited for a real lock, it would block Shuttle's only thread. Unlike Shuttle's `Mutex`,
//! this lock adds no steps to a run while it is free.

use std::cell::{Cell, RefCell};

use shuttle::sync::mpsc::{Sender, channel};

thread_local! {
    static IS_LOCKED: Cell<bool> = const { Cell::new(false) };
    static WAITERS: RefCell<Vec<Sender<()>>> = RefCell::default();
}

struct Lock;

critical_section::set_impl!(Lock);

// SAFETY: each event is used only on the real thread of its test, on which one task at a time
// holds this lock. No waker uses an event, so calls do not nest. Shuttle would report a deadlock.
unsafe impl critical_section::Impl for Lock {
    unsafe fn acquire() {
        while IS_LOCKED.replace(true) {
            let (waiter, released) = channel();
            WAITERS.with_borrow_mut(|waiters| waiters.push(waiter));
            released.recv().ok();
        }
    }

    unsafe fn release((): ()) {
        IS_LOCKED.set(false);
        for waiter in WAITERS.take() {
            waiter.send(()).ok();
        }
    }
}
