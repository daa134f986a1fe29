//! The contract passes stores that keep it, and names the fault of those that break it.

mod both_modes;
mod broken;
mod example;
mod kept;
mod threads;
