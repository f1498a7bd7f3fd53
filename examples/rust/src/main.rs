//! A producer and a consumer for a topic with one partition: see docs/use/languages.md.

use std::process::ExitCode;
use std::time::Duration;

#[allow(dead_code)]
mod pb {
    tonic::include_proto!("quorumlog.v1");
}

type Client = pb::records_client::RecordsClient<tonic::transport::Channel>;
type Outcome = Result<(), Box<dyn std::error::Error>>;

const USAGE: &str =
    "usage: orders HOST:PORT produce TOPIC VALUE... | orders HOST:PORT consume TOPIC OFFSET";

/// Appends all values, or none.
async fn produce(mut client: Client, topic: &str, values: &[String]) -> Outcome {
    let records = values.iter().map(|value| pb::Record {
        value: Some(value.clone().into_bytes()),
        ..Default::default()
    });
    let mut request = tonic::Request::new(pb::ProduceRecordsRequest {
        topic: topic.into(),
        records: records.collect(),
        ..Default::default()
    });
    request.set_timeout(Duration::from_secs(30));
    let response = client.produce(request).await?.into_inner();
    println!("appended at offset {}", response.positions[0].offset);
    Ok(())
}

/// Prints the records from an offset to the end.
async fn consume(mut client: Client, topic: &str, offset: u64) -> Outcome {
    let request = pb::ConsumeRecordsRequest {
        topic: topic.into(),
        start: Some(pb::consume_records_request::Start::Offset(offset)),
        ..Default::default()
    };
    let mut stream = client.consume_stream(request).await?.into_inner();
    while let Some(response) = stream.message().await? {
        for record in &response.records {
            let value = record.value.as_deref().unwrap_or(b"(null)");
            println!("{} {}", record.offset, String::from_utf8_lossy(value));
        }
        if response.next_offset >= response.end_offset {
            break;
        }
    }
    Ok(())
}

async fn run(arguments: &[String]) -> Outcome {
    let [_, server, verb, topic, rest @ ..] = arguments else {
        return Err(USAGE.into());
    };
    let client = Client::connect(format!("http://{server}")).await?;
    // A record can exceed the default limit of 4 MiB.
    let client = client.max_decoding_message_size(20 << 20);
    match (verb.as_str(), rest) {
        ("produce", [_, ..]) => produce(client, topic, rest).await,
        ("consume", [from]) => consume(client, topic, from.parse()?).await,
        _ => Err(USAGE.into()),
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().collect();
    if let Err(error) = run(&arguments).await {
        eprintln!("{error}");
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}
