// A producer and a consumer for a topic with one partition, without packages: see docs/use/languages.md.
// The numbers of the fields are those in records.proto.
import { Message, bytes, call, uint } from "./grpc.mjs";

const USAGE = "usage: orders.mjs HOST:PORT produce TOPIC VALUE... | orders.mjs HOST:PORT consume TOPIC OFFSET";

/** Appends all values, or none. */
async function produce(server, topic, values) {
  const request = Buffer.concat([bytes(1, topic), ...values.map((value) => bytes(2, bytes(1, value)))]);
  for await (const response of call(server, "/quorumlog.v1.Records/Produce", request)) {
    console.log(`appended at offset ${new Message(response.all(1)[0]).uint(2)}`);
  }
}

/** Prints the records from an offset to the end. */
async function consume(server, topic, offset) {
  const request = Buffer.concat([bytes(1, topic), uint(3, offset)]);
  for await (const response of call(server, "/quorumlog.v1.Records/ConsumeStream", request)) {
    for (const record of response.all(1).map((each) => new Message(each))) {
      console.log(`${record.uint(6)} ${record.all(1)[0] ?? "(null)"}`);
    }
    if (response.uint(2) >= response.uint(4)) break; // next_offset has reached end_offset
  }
}

const [server, verb, topic, ...rest] = process.argv.slice(2);
try {
  if (verb === "produce" && rest.length > 0) await produce(server, topic, rest);
  else if (verb === "consume" && /^\d+$/.test(rest[0])) await consume(server, topic, BigInt(rest[0]));
  else throw new Error(USAGE);
} catch (error) {
  console.error(error.message);
  process.exitCode = 1;
}
