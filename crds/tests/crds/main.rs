//! Tests of the generated CRDs.

mod deprecated;
mod generated;
