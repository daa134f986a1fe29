//! The planner, on single plans and on synthetic load over time.

mod constraints;
mod group;
mod load;
mod shapes;
mod weights;
