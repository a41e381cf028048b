//! `kubectl mycelium`, started by kubectl as a plugin. The tests change only their own objects.

pub(crate) mod actions;
mod adopt;
mod daily;
mod dashboard;
mod import;
mod logs;
mod status;
mod top;
mod why;

pub(crate) use crate::world::mycelium;
