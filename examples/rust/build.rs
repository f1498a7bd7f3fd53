//! Generates the client. `PROTOS` names the folder that holds `records.proto`.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let protos = std::env::var("PROTOS").map_err(|_| "set PROTOS: see docs/use/languages.md")?;
    println!("cargo:rerun-if-env-changed=PROTOS");
    println!("cargo:rerun-if-changed={protos}/records.proto");
    let service = format!("{protos}/records.proto");
    tonic_prost_build::configure()
        .build_server(false)
        .compile_protos(&[service], &[protos])?;
    Ok(())
}
