// One record: a line in the list, which opens to its headers and its value as JSON, text or hex.

import { get, topicPath } from "./api.js";
import { make } from "./dom.js";
import { bytes, count, instant } from "./format.js";
import { button, facts, link } from "./parts.js";

const SHOWN_BYTES = 64 * 1024; // more makes the layout slow
const TOKENS_MAX = 20000, DEPTH_MAX = 40;
const TOMBSTONE = "tombstone (no value)";

const decode = (data) => Uint8Array.from(atob(data.base64), (character) => character.charCodeAt(0));
const hex = (data) => Array.from(data, (byte) => byte.toString(16).padStart(2, "0")).join(" ");
const text = (data) => new TextDecoder().decode(data, { stream: data.length === SHOWN_BYTES });
const isText = (data) => !/[\0-\x08\x0b\x0c\x0e-\x1f\x7f-\x9f\ufffd]/.test(text(data));

function dump(data) {
  const width = innerWidth < 700 ? 8 : 16, lines = [];
  for (let at = 0; at < data.length; at += width) {
    const line = data.subarray(at, at + width);
    const letters = String.fromCharCode(...line).replace(/[^ -~]/g, ".");
    lines.push(`${at.toString(16).padStart(4, "0")}  ${hex(line).padEnd(3 * width)} ${letters}`);
  }
  return lines.join("\n");
}

/** Shows JSON's \uXXXX escapes as the characters that they stand for, except ASCII and invisible ones. */
const unescaped = (json) => json.replace(/\\\\|(?:\\u[0-9a-fA-F]{4})+/g, (escapes) => {
  const characters = JSON.parse(`"${escapes}"`);
  return /[\0-\x9f\p{C}\p{Zl}\p{Zp}]/u.test(characters) ? escapes : characters;
});

/** Indents token by token, since parsing and printing would round 64-bit ids. Null if it is not JSON. */
function indented(source) {
  try {
    JSON.parse(source);
  } catch {
    return null;
  }
  const tokens = source.match(/"(?:[^"\\]|\\.)*"|\{\s*\}|\[\s*\]|[{}[\],:]|[^\s{}[\],:]+/g);
  if (tokens.length > TOKENS_MAX) return null;
  let depth = 0;
  const line = () => "\n" + "  ".repeat(Math.min(depth, DEPTH_MAX));
  return tokens.map((token, at) => {
    switch (token) {
      case "{": case "[": depth += 1; return token + line();
      case "}": case "]": depth -= 1; return line() + token;
      case ",": return token + line();
      case ":": return ": ";
      default: return make(tokens[at + 1] === ":" ? "span.key" : token[0] === '"' ? "span.string" : "span.literal", unescaped(token));
    }
  });
}

function save(data, name) {
  const url = URL.createObjectURL(new Blob([data], { type: "application/octet-stream" }));
  make("a", { href: url, download: name }).click();
  URL.revokeObjectURL(url);
}

function valueOf(value, fileName) {
  const whole = decode(value), data = whole.subarray(0, SHOWN_BYTES), json = indented(text(data));
  const forms = {
    ...(json && { JSON: () => make("pre", json) }),
    Text: () => make("pre", text(data)),
    Hex: () => make("pre.hex", dump(data)),
  };
  const shown = make("div");
  const buttons = Object.keys(forms).map((name) => button(name, () => choose(name)));
  function choose(name) {
    for (const each of buttons) each.setAttribute("aria-pressed", each.textContent === name);
    shown.replaceChildren(forms[name]());
  }
  choose(json ? "JSON" : isText(data) ? "Text" : "Hex");
  const size = (data.length < value.size ? `the first ${bytes(data.length)} of ` : "") + bytes(value.size);
  const saving = whole.length === value.size && button("Save", () => save(whole, fileName));
  return make("div", make("div.tools", buttons, make("span.dim", size), saving), shown);
}

function inline(field) {
  const data = decode(field);
  return make("code", isText(data) ? text(data) : [make("span.dim", "hex "), hex(data)], data.length < field.size && " …");
}

function details(topic, record) {
  const { partition, offset, headers } = record;
  return [
    facts([
      ["Position", link({ topic, partition, offset }, `partition ${partition}, offset ${offset}`)],
      ["Appended", instant(record.append_time_ms)],
      ["Timestamp", instant(record.time_ms)],
      record.encoding === "kafka" && ["Batch", `Kafka, compression: ${record.codec}`],
      record.transaction && ["Transaction", `${record.transaction}: consumers do not see this record`],
      ["Key", record.key ? inline(record.key) : "none"],
      ...headers.map(([name, value]) => [["Header ", make("code", name)], inline(value)]),
      headers.length < record.header_count && ["More headers", count(record.header_count - headers.length)],
    ]),
    record.value ? valueOf(record.value, `${topic}-${partition}-${offset}.bin`) : make("p.dim", TOMBSTONE),
  ];
}

const preview = (data) => (/^\s*[{["]/.test(data.text ?? "") ? unescaped(data.text) : data.text) || make("span.dim", data.hex ?? "empty");

export const recordHeadings = () =>
  make("div.columns.wide", ["Partition / offset", "Time", "Key", "Value"].map((title) => make("span", title)));

export function recordRow(topic, record, onOpen) {
  const body = make("div.record");
  async function ontoggle() {
    body.replaceChildren(row.open ? "Loading …" : "");
    if (!row.open) return;
    onOpen();
    try {
      body.replaceChildren(...details(topic, await get(`${topicPath(topic)}/records/${record.partition}/${record.offset}`)));
    } catch (error) {
      body.textContent = error.message;
    }
  }
  const row = make("details", { ontoggle },
    make("summary",
      make("span", { title: "partition / offset" }, `${record.partition} / ${count(record.offset)}${record.transaction ? ` (${record.transaction})` : ""}`),
      make("small", { title: record.append_time_ms ? "appended" : "the producer's timestamp" }, instant(record.append_time_ms ?? record.time_ms)),
      make("code.key", { title: "key" }, record.key && preview(record.key)),
      make("code", record.value ? preview(record.value) : make("span.dim", record.note ?? TOMBSTONE))),
    body);
  return row;
}
