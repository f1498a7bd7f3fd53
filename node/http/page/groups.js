// Consumer groups and queues: the list, and one of them.

import { Refusal, get, topicPath } from "./api.js";
import { charts } from "./chart.js";
import { make, update } from "./dom.js";
import { eventList } from "./events.js";
import { brief, count, date, span } from "./format.js";
import { command, empty, figures, heading, link, listView, pill, table, topicLink } from "./parts.js";

const state = (group) => pill(group.state, { stopped: "warn", paused: "warn", rebalancing: "warn", stable: "good" }[group.state]);

/** A Kafka group has no lag where it has not committed, and no group has topics before its first consumer. */
function lagOf({ lag, partitions, partitions_without_lag }) {
  if (partitions && !partitions_without_lag) return brief(lag);
  return lag ? "≥ " + brief(lag) : "unknown";
}

export const GROUP_COLUMNS = [
  { title: "Name", sort: "name", look: "text", cell: (group) => link({ group: group.name }, group.name) },
  { title: "Kind", look: "text.wide", cell: (group) => group.kind },
  { title: "State", look: "text", cell: state },
  { title: "Topics", look: "text.wide", cell: (group) => group.topics.map(({ name }, at) => [at > 0 && ", ", topicLink(name)]) },
  { title: "Dead letters", look: "wide", cell: (group) => group.queue ? brief(group.queue.dead) : "–" },
  { title: "Members", sort: "members", cell: (group) => !group.members && group.lag ? pill("none", "warn") : count(group.members) },
  { title: "Lag", sort: "lag", cell: lagOf },
];

const nextRecord = ({ topic, partition, offset }) => link({ topic, partition, offset, order: "oldest" }, count(offset));
const POSITIONS = [
  { title: "Partition", look: "text", cell: (each) => [topicLink(each.topic), " / ", each.partition] },
  { title: "Member", look: "text.wide", cell: (each) => each.member || "–" },
  { title: "Offset", cell: (each) => each.offset === null ? "–" : nextRecord(each) },
  { title: "End", look: "wide", cell: (each) => count(each.end) },
  { title: "Lag", cell: (each) => each.has_lag ? count(each.lag) : "unknown" },
  { title: "Waiting", cell: (each) => each.waiting_since_ms ? span(Date.now() - each.waiting_since_ms) : "–" },
];
const MEMBERS = [
  { title: "Member", look: "text", cell: (each) => each.name },
  { title: "Host", look: "text.wide", cell: (each) => each.host },
  { title: "Joined", cell: (each) => date(each.joined_ms) },
];
const recordLink = ({ topic, partition, offset }) => link({ topic, partition, offset, order: "oldest" }, `${topic} / ${partition} at ${offset}`);
const RUNNING = [
  { title: "Job", look: "text", cell: (each) => each.topic ? recordLink(each) : "–" },
  { title: "Worker", look: "text", cell: (each) => each.member },
  { title: "For", cell: (each) => span(each.held_ms) },
];
const DEAD = [
  { title: "Dead letter", look: "text", cell: recordLink },
  { title: "Key", look: "text.wide", cell: ({ key }) => key?.text ?? key?.hex ?? "–" },
  { title: "Reason", look: "text", cell: (each) => each.dead_reason ?? "–" },
];
const DEAD_MAX = 10;
const JOBS = { ready: "Ready", in_flight: "In flight", delayed: "Delayed", dead: "Dead letters", expired: "Expired" };

export const groupsView = (at, refreshNow) => listView("groups", "Groups and queues", GROUP_COLUMNS, at, refreshNow);

function summary(group) {
  const { members, partitions, queue, dead_letters } = group;
  const jobs = (name) => queue[name] === null ? "unknown" : name in queue ? brief(queue[name]) : "–";
  const rest = !queue ? [["Partitions", count(partitions)]] : Object.entries(JOBS).map(([name, title]) => [title, jobs(name)]);
  return [
    queue?.stop_reason && make("div.notice.warn", `This queue has stopped: ${queue.stop_reason}`),
    queue?.paused && !queue.stop_reason && make("div.notice.warn", "This queue is paused", queue.pause_reason && `: ${queue.pause_reason}`),
    figures([["Kind", group.kind], ["State", state(group)], ["Lag", lagOf(group)], ["Members", count(members)], ...rest]),
    queue && make("p.dim",
      !partitions && "Waiting jobs are counted once the first worker has joined and named the queue's topics. ",
      dead_letters && ["Dead letters go to ", topicLink(dead_letters), ". "],
      !("delayed" in queue) && "The leader has not reported how many jobs are ready, in flight or delayed."),
  ];
}

/** The newest dead letters that were not redriven. They are records, which not every viewer may read. */
async function deadLetters({ name, queue, dead_letters: topic, redriven }) {
  if (!queue?.dead || !topic) return null;
  const isRedriven = ({ partition, offset }) => redriven.some(([number, first, end]) => number === partition && first <= offset && offset < end);
  try {
    const { records } = await get(topicPath(topic) + "/records", { header: `quorumlog-dead-group=${name}` });
    const rows = records.filter((each) => !isRedriven(each)).slice(0, DEAD_MAX).map((each) => ({ ...each, topic }));
    return rows.length > 0 && [heading("Dead letters", "newest first"), table(DEAD, rows)];
  } catch (error) {
    if (!(error instanceof Refusal)) throw error;
    return [heading("Dead letters"), empty(`They cannot be shown: ${error.message}`)];
  }
}

/** A seek would also repeat every job that has succeeded. */
function suggestion({ queue, dead_letters }, name) {
  if (queue?.dead && dead_letters) {
    return [heading("Requeue dead letters", "fix their cause first"), command(["group", "redrive"], [name])];
  }
  return [
    heading("Reset offsets", "this command is a dry run; add --execute to apply it"),
    command(["group", "seek", "--to", "start"], [name]),
  ];
}

export function groupView({ group: name }) {
  const top = make("div"), rest = make("div");
  const history = charts([{ title: "Lag", lines: { lag: "records" }, format: brief }]);
  return {
    element: make("div", make("h1", link({ groups: true }, "Groups"), " / ", name), top, history.element, rest),
    async refresh() {
      const group = await get("group", { name });
      const dead = await deadLetters(group);
      const shown = group.positions.length;
      update(top, summary(group));
      history.element.hidden = lagOf(group) === "unknown";
      history.show(group.history);
      update(rest,
        heading("Partitions", (shown < group.partitions ? `${shown} of ${count(group.partitions)}, ` : "") + "highest lag first"),
        shown ? table(POSITIONS, group.positions) : empty("No partitions to show."),
        group.running?.length > 0 && [heading("Jobs in flight", "longest first"), table(RUNNING, group.running)],
        dead,
        heading("Members"),
        group.consumers.length ? table(MEMBERS, group.consumers) : empty("No consumer is connected."),
        suggestion(group, name),
        heading("Events"),
        eventList(group.events.map((event) => ({ ...event, text: [event.member, event.reason].filter(Boolean).join(": ") }))));
    },
  };
}
