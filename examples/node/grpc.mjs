// As much of gRPC and protobuf as orders.mjs needs. Integers are read as BigInt: offsets have 64 bits.
import http2 from "node:http2";

const [VARINT, FIXED64, BYTES, FIXED32] = [0, 1, 2, 5]; // protobuf's wire types
const PREFIX = 5; // before each message of a call: a flag for compression, and the size

/** Sends one request, and yields each response. Throws unless the call ends with the status OK. */
export async function* call(server, path, request) {
  const session = http2.connect(`http://${server}`);
  session.on("error", () => {}); // the stream reports it, too
  try {
    const headers = { ":method": "POST", ":path": path, "content-type": "application/grpc", te: "trailers" };
    const stream = session.request(headers);
    const metadata = {}; // an early error has its status in the headers
    for (const event of ["response", "trailers"]) stream.on(event, (more) => Object.assign(metadata, more));
    const prefix = Buffer.alloc(PREFIX);
    prefix.writeUInt32BE(request.length, 1);
    stream.end(Buffer.concat([prefix, request]));

    let pending = Buffer.alloc(0);
    for await (const chunk of stream) {
      pending = Buffer.concat([pending, chunk]);
      while (pending.length >= PREFIX) {
        const end = PREFIX + pending.readUInt32BE(1);
        if (pending.length < end) break;
        yield new Message(pending.subarray(PREFIX, end));
        pending = pending.subarray(end);
      }
    }
    if (metadata["grpc-status"] !== "0") {
      throw new Error(decodeURIComponent(metadata["grpc-message"] ?? "the call ended early"));
    }
  } finally {
    session.destroy();
  }
}

// Each of these encodes one field. A message is its fields, one after the other.

export const uint = (number, value) => field(number, VARINT, varint(value));
export const bytes = (number, value) => field(number, BYTES, varint(Buffer.byteLength(value)), Buffer.from(value));

const field = (number, type, ...content) => Buffer.concat([varint(number * 8 + type), ...content]);

function varint(value) {
  const groups = [];
  for (value = BigInt(value); value > 127n; value >>= 7n) groups.push(Number(value & 127n) | 128);
  return Buffer.from([...groups, Number(value)]);
}

/** A decoded message: its fields by number. An absent field has its type's default. */
export class Message {
  #fields = [];

  constructor(buffer) {
    for (const reader = new Reader(buffer); !reader.done; ) {
      const tag = Number(reader.varint());
      (this.#fields[tag >>> 3] ??= []).push(reader.value(tag & 7));
    }
  }

  all = (number) => this.#fields[number] ?? [];
  uint = (number) => this.all(number).at(-1) ?? 0n;
}

class Reader {
  constructor(buffer) {
    this.rest = buffer;
  }

  get done() {
    return this.rest.length === 0;
  }

  value(type) {
    if (type === VARINT) return this.varint();
    if (type === FIXED64) return this.take(8).readBigUInt64LE();
    if (type === BYTES) return this.take(Number(this.varint()));
    if (type === FIXED32) return BigInt(this.take(4).readUInt32LE());
    throw new Error(`unknown wire type ${type}`);
  }

  varint() {
    for (let value = 0n, shift = 0n; ; shift += 7n) {
      const [group] = this.take(1);
      value |= BigInt(group & 127) << shift;
      if (group < 128) return value;
    }
  }

  take(size) {
    if (size > this.rest.length) throw new Error("the message is cut short");
    const taken = this.rest.subarray(0, size);
    this.rest = this.rest.subarray(size);
    return taken;
  }
}
