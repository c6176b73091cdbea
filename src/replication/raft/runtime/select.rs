//! Waits for the first of several futures, preferring earlier ones.
//!
//! openraft's default nests async blocks, which copies each future and its output once per level.

use std::pin::Pin;
use std::task::{Context, Poll};

use openraft_rt::{Select2, Select4};

macro_rules! first_of {
    ($name:ident -> $output:ident { $($field:ident: $future:ident => $variant:ident,)* }) => {
        pin_project_lite::pin_project! {
            pub(super) struct $name<$($future),*> {
                $(#[pin] pub(super) $field: $future,)*
            }
        }

        impl<$($future: Future),*> Future for $name<$($future),*> {
            type Output = $output<$($future::Output),*>;

            #[inline]
            fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
                let this = self.project();
                $(if let Poll::Ready(output) = this.$field.poll(context) {
                    return Poll::Ready($output::$variant(output));
                })*
                Poll::Pending
            }
        }
    };
}

first_of!(FirstOf2 -> Select2 { a: A => First, b: B => Second, });
first_of!(FirstOf4 -> Select4 { a: A => First, b: B => Second, c: C => Third, d: D => Fourth, });
