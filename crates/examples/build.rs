//! Generates the gRPC server and client of the example `wallet`. A service with a `.proto` file
//! would use `tonic-prost-build` instead, which needs `protoc`.

use tonic_build::manual::{Builder, Method, Service};

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    let service = Service::builder()
        .package("wallet")
        .name("Wallet")
        .method(method("change", "Change", "super::Change"))
        .method(method("get_balance", "GetBalance", "super::Empty"));
    Builder::new().compile(&[service.build()]);
}

fn method(name: &str, route: &str, input: &str) -> Method {
    Method::builder()
        .name(name)
        .route_name(route)
        .input_type(input)
        .output_type("super::Balance")
        .codec_path("tonic_prost::ProstCodec")
        .build()
}
