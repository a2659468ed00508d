//! Tells the binary its optimization level, so that an unoptimized server can warn about its speed.

fn main() {
    let level = std::env::var("OPT_LEVEL").expect("Cargo sets this for build scripts");
    println!("cargo::rustc-env=OPT_LEVEL={level}");
    println!("cargo::rerun-if-changed=build.rs");
}
