//! Where the line goes that says what a load or a recovery is doing.

use std::sync::OnceLock;

type Handler = Box<dyn Fn(Option<&str>) + Send + Sync>;

static HANDLER: OnceLock<Handler> = OnceLock::new();

/// Sends each line to `handler`, and `None` when the work has ended. Only the first call counts.
pub fn on_activity(handler: impl Fn(Option<&str>) + Send + Sync + 'static) {
    HANDLER.get_or_init(|| Box::new(handler));
}

/// Replaces the line. Call it only within [`during`].
pub(crate) fn report(text: String) {
    HANDLER.get().inspect(|handler| handler(Some(&text)));
}

/// Removes the line when `work` ends or is cancelled.
pub(crate) async fn during<T>(work: impl Future<Output = T>) -> T {
    let _shown = Shown;
    work.await
}

struct Shown;

impl Drop for Shown {
    fn drop(&mut self) {
        HANDLER.get().inspect(|handler| handler(None));
    }
}
