//! What the log says of a panic.

/// Where nothing unwinds, a panic ends the process before anybody else could say so.
pub(crate) fn tell_panics() {
    if cfg!(panic = "abort") {
        let print = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            print(panic);
            let thread = std::thread::current();
            let name = thread.name().unwrap_or("without a name");
            tracing::error!(thread = name, "a panic ends the process");
        }));
    }
}
