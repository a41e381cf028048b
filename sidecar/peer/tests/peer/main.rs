//! Properties, fuzz targets, and test vectors of other libraries.

mod fuzz;
mod properties;
mod vectors;
