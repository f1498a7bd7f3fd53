// Topics: the list, and one of them.

import { get, topicPath } from "./api.js";
import { TRAFFIC, charts } from "./chart.js";
import { make, update } from "./dom.js";
import { brief, bytes, count, date, plural, rate, span } from "./format.js";
import { GROUP_COLUMNS } from "./groups.js";
import { ROWS, command, empty, facts, figures, heading, link, listView, table, topicLink } from "./parts.js";
import { RecordBrowser } from "./record_browser.js";

function retention(settings) {
  return [
    settings.cleanup === "compact" && "compacted",
    settings.retention_ms && span(settings.retention_ms),
    settings.retention_bytes && bytes(settings.retention_bytes),
    settings.retention_records && plural(settings.retention_records, "record"),
  ].filter(Boolean).join(", ") || "–";
}

/** The node counts offsets, and compaction leaves gaps among them. */
const records = (topic) => (topic.settings.cleanup === "compact" && topic.records ? "≤ " : "") + brief(topic.records);

export const TOPIC_COLUMNS = [
  { title: "Name", sort: "name", look: "text", cell: (topic) => topicLink(topic.name) },
  { title: "Retention", look: "text.wide", cell: (topic) => retention(topic.settings) },
  { title: "Partitions", sort: "partitions", look: "wide", cell: (topic) => count(topic.partition_count) },
  { title: "Records", sort: "records", cell: records },
  { title: "Size", sort: "size", cell: (topic) => bytes(topic.bytes) },
  { title: "In", sort: "in", cell: (topic) => rate(topic.rates.records_in) },
  { title: "Out", sort: "out", look: "wide", cell: (topic) => rate(topic.rates.records_out) },
];
const PARTITIONS = [
  { title: "Partition", look: "text", cell: (each) => each.partition },
  { title: "First offset", cell: (each) => count(each.start_offset) },
  { title: "Next offset", cell: (each) => count(each.next_offset) },
];

export const topicsView = (at, refreshNow) => listView("topics", "Topics", TOPIC_COLUMNS, at, refreshNow);

function settingsOf({ settings, created_ms }) {
  const row = (name, format) => [name, settings[name] ? format(settings[name]) : "not set"];
  const compaction = settings.cleanup === "compact" ? ["min_compaction_lag_ms", "max_compaction_lag_ms", "delete_retention_ms"] : [];
  const isTiered = settings.local_retention_ms || settings.local_retention_bytes;
  return make("div.card", facts([
    row("cleanup", String),
    row("retention_ms", span),
    row("retention_bytes", bytes),
    row("retention_records", count),
    ...(isTiered ? [row("local_retention_ms", span), row("local_retention_bytes", bytes)] : []),
    ...compaction.map((name) => [name, span(settings[name])]),
    row("max_record_bytes", bytes),
    ["created", date(created_ms)],
  ]));
}

const tieredFigures = ({ local_bytes, remote_bytes, backlog_bytes }) => [
  ["Local", bytes(local_bytes)], ["Remote", bytes(remote_bytes)], ["Upload backlog", bytes(backlog_bytes)],
];

export function topicView(at) {
  const name = at.topic, path = topicPath(name);
  const top = make("div"), middle = make("section"), rest = make("div");
  const history = charts(TRAFFIC);
  let browser, shownFor, isClosed = false;

  function showRecords(topic) {
    const state = [topic.may_consume, topic.created_ms, topic.partition_count].join();
    if (state === shownFor) return;
    shownFor = state;
    browser?.stop();
    browser = topic.may_consume ? new RecordBrowser(topic, at) : null;
    middle.replaceChildren(heading("Records"), browser?.element ?? empty("To see records, you need the consume role for this topic. Without TLS, the node needs the setting http.records."));
  }

  return {
    element: make("div", make("h1", link({ topics: true }, "Topics"), " / ", name), top, history.element, middle, rest),
    async refresh() {
      const topic = await get(path);
      const [series, groups] = await Promise.all([get(path + "/history"), get("groups", { topic: name, sort: "lag", limit: ROWS })]);
      if (isClosed) return;
      update(top, figures([
        ["Records", records(topic)], ["Size", bytes(topic.bytes)], ["Partitions", count(topic.partition_count)],
        ["In", rate(topic.rates.records_in)], ["Out", rate(topic.rates.records_out)],
        ...(topic.tiered ? tieredFigures(topic.tiered) : []),
      ]));
      history.show(series);
      showRecords(topic);
      update(rest,
        make("div.halves",
          make("section", heading("Settings"), settingsOf(topic)),
          make("section", heading("Partitions"), table(PARTITIONS, topic.partitions))),
        make("div.halves",
          make("section", heading("Produce a record"), command(["produce"], [name, "VALUE"])),
          make("section", heading("Change a setting", "such as retention=7d"), command(["topic", "alter", "-c", "KEY=VALUE"], [name]))),
        groups.count > 0 && [heading("Consumer groups and queues"), table(GROUP_COLUMNS, groups.groups)]);
    },
    close() {
      isClosed = true;
      browser?.stop();
    },
  };
}
