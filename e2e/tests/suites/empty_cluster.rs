//! Installation tests. Each test starts an empty cluster, and removes it afterwards.

mod dockerfile;
mod helm;
mod install;
mod kind;
mod reader;
mod release;
