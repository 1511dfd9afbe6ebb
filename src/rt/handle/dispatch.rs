//! Dispatches calls statically to the ring, and dynamically to all other backends.

use std::any::Any;
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};

use pin_project_lite::pin_project;

use crate::backend::Boxed;

/// The implementation behind a handle: the ring's type `R`, or the trait object `D`.
pub(super) enum Backend<R, D: ?Sized> {
    Ring(R),
    Other(Rc<D>),
}

impl<R: Clone + 'static, D: ?Sized> Backend<R, D> {
    /// Stores `backend` inline if it has the ring's type, and otherwise as the trait object from
    /// `erase`.
    pub(super) fn new<B: 'static>(backend: B, erase: impl FnOnce(B) -> Rc<D>) -> Self {
        match (&backend as &dyn Any).downcast_ref::<R>() {
            Some(ring) => Self::Ring(ring.clone()),
            None => Self::Other(erase(backend)),
        }
    }
}

impl<R: Clone, D: ?Sized> Clone for Backend<R, D> {
    #[inline]
    fn clone(&self) -> Self {
        match self {
            Self::Ring(ring) => Self::Ring(ring.clone()),
            Self::Other(other) => Self::Other(Rc::clone(other)),
        }
    }
}

pin_project! {
    /// The future of an operation: inline for the ring, and boxed for any other backend.
    #[project = Projection]
    pub(super) enum BackendFuture<F, T> {
        Ring { #[pin] future: F },
        Other { future: Boxed<T> },
    }
}

impl<T, F: Future<Output = T>> Future for BackendFuture<F, T> {
    type Output = T;

    #[inline]
    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<T> {
        match self.project() {
            Projection::Ring { future } => future.poll(cx),
            Projection::Other { future } => future.as_mut().poll(cx),
        }
    }
}

/// Starts an operation on the hot path, without boxing the ring's future. `$ring` is the trait that
/// has the ring's method.
macro_rules! inline_on_ring {
    ($backend:expr, $ring:ident::$method:ident($($argument:expr),*)) => {
        match $backend {
            Backend::Ring(ring) => BackendFuture::Ring {
                future: $ring::$method(ring, $($argument),*),
            },
            Backend::Other(other) => BackendFuture::Other {
                future: other.$method($($argument),*),
            },
        }
    };
}
pub(super) use inline_on_ring;
