//! Tests of the installation. Each starts an empty cluster, and removes it again.

mod dockerfile;
mod helm;
mod install;
mod kind;
mod reader;
mod release;
