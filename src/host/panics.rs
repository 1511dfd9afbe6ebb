//! Logs panics.

/// Installs a hook that logs each panic, in builds that abort on panic. There the process ends
/// before any other code could report it.
pub fn install_panic_hook() {
    if cfg!(panic = "abort") {
        let previous_hook = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            previous_hook(panic);
            let thread = std::thread::current();
            let name = thread.name().unwrap_or("without a name");
            tracing::error!(thread = name, "a panic ends the process");
        }));
    }
}
