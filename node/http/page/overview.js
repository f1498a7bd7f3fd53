// The first view: nodes, charts, and the top of each list.

import { get } from "./api.js";
import { TRAFFIC, charts } from "./chart.js";
import { make, update } from "./dom.js";
import { eventList } from "./events.js";
import { bytes, count, millis } from "./format.js";
import { GROUP_COLUMNS } from "./groups.js";
import { nodes } from "./nodes.js";
import { heading, link, nothing, table } from "./parts.js";
import { TOPIC_COLUMNS } from "./topics.js";

const TOP = 5;

export function overview() {
  const [cluster, topics, groups, events] = [0, 1, 2, 3].map(() => make("section"));
  const history = charts([
    ...TRAFFIC,
    { title: "Mean latency", lines: { append_ms: "commit", fsync_ms: "fsync" }, format: millis },
    { title: "Stored", lines: { disk_bytes: "log and archive" }, format: bytes, base: 1024 },
  ]);

  async function top(section, noun, title, sort, columns) {
    const response = await get(noun, { sort, limit: TOP });
    const narrow = columns.filter(({ look }) => !look?.includes("wide"));
    update(section,
      heading(title, response.count > 0 && link({ [noun]: true, sort }, "all " + count(response.count))),
      response.count ? table(narrow, response[noun]) : nothing(noun, response));
  }

  return {
    element: make("div", cluster, heading("Last hour", "traffic of the cluster; latency and storage of this node"), history.element, make("div.halves", topics, groups), events),
    showStatus: (status) => update(cluster, nodes(status)),
    refresh: () => Promise.all([
      get("history").then(history.show),
      top(topics, "topics", "Busiest topics", "in", TOPIC_COLUMNS),
      top(groups, "groups", "Groups and queues by lag", "lag", GROUP_COLUMNS),
      get("events", { limit: TOP }).then((response) =>
        update(events, heading("Latest events", link({ events: true }, "all " + count(response.count))), eventList(response.events))),
    ]),
  };
}
