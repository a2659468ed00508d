//! The whole state, for a member that lags.
//!
//! Begin with [`send`], which keeps a `window` of pieces under way; [`receive`] puts them into order (`assembly`), and stores
//! their [`values`].

mod assembly;
pub mod receive;
pub mod send;
pub mod values;
mod window;
