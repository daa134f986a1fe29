//! What each release offered, stored and sent works with the current code. A module is named for the
//! version that introduced what it tests. The changelog gives the commit of each version.
#![cfg(unix)]

mod balancing;
mod http;
mod mixed_pairs;
mod moved_pairs;
mod v0_1_0;
mod v0_1_1;
mod v0_1_10;
mod v0_1_11;
mod v0_1_12;
mod v0_1_13;
mod v0_1_14;
mod v0_1_15;
mod v0_1_16;
mod v0_1_17;
mod v0_1_18;
mod v0_1_19;
mod v0_1_2;
mod v0_1_20;
mod v0_1_21;
mod v0_1_3;
mod v0_1_5;
mod v0_1_6;
mod v0_1_8;
mod v0_1_9;
