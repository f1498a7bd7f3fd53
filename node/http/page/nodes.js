// The nodes of the cluster, and the verdict on its health.

import { make } from "./dom.js";
import { bytes, count, plural, span } from "./format.js";
import { facts, heading, pill } from "./parts.js";

/** The leader, if it can be reached: one that has just gone is still named for a moment. */
export function leaderOf(status) {
  return status.nodes.find((node) => node.reachable && node.node_id === status.leader_id && node.role === "leader");
}

export function verdict(status) {
  const away = status.nodes.filter((node) => !node.reachable).length;
  if (!leaderOf(status)) return ["bad", "no leader"];
  if (status.nodes.some((node) => node.alarms.length)) return ["bad", "alarm"];
  const stale = status.nodes.filter((node) => node.stale).length;
  if (stale) return ["warn", plural(stale, "node") + " stale"];
  return away ? ["warn", plural(away, "node") + " unreachable"] : ["good", "healthy"];
}

function role(node, leader) {
  if (!node.reachable) return pill("unreachable", "bad");
  if (node.role === "leader") return pill("leader", "lead");
  if (node.not_voting) return pill("non-voter", "warn");
  if (node.role === "candidate") return pill("candidate", "warn");
  if (!leader) return pill("no leader");
  return node.stale ? pill("stale", "warn") : pill("follower", "good");
}

/** A node's name, as a link to its own page if it has one. */
export function linkTo(node) {
  return node.http_address ? make("a", { href: `${location.protocol}//${node.http_address}/` }, node.node_id) : node.node_id;
}

function card(node, leader) {
  const peer = leader?.peers.find((each) => each.node_id === node.node_id);
  const title = make("h3", linkTo(node), make("small", node.client_address || node.peer_address), role(node, leader));
  if (!node.reachable) return make("div.card.away", title, make("p.dim", node.error));
  return make(node === leader ? "div.card.leads" : "div.card", title,
    node.alarms.map((alarm) => make("p", pill(alarm, "bad"))),
    node.not_voting && make("p.dim", node.not_voting),
    node.stale && make("p.dim", `Reads here are stale: ${node.stale}`),
    facts([
      ["Applied", `${count(node.applied_index)} of ${count(node.commit_index)}`],
      ["Replication lag", !peer ? "–" : peer.lag_unknown ? "unknown" : plural(peer.lag, "entry", "entries")],
      ["Log", `${bytes(node.log_bytes)} in ${plural(node.segments, "segment")}`],
      node.disk_total_bytes && ["Disk", `${bytes(node.disk_free_bytes)} free of ${bytes(node.disk_total_bytes)}`],
      node.certificate_expires_ms && ["Certificate", span(node.certificate_expires_ms - node.clock_ms) + " left"],
      ["Uptime", `${span(node.uptime_ms)}, version ${node.version}`],
    ]));
}

export function nodes(status) {
  const sync = status.sync_policy.replace("SYNC_", "").toLowerCase();
  return [
    heading("Nodes", `term ${count(status.term)}, sync ${sync}`),
    make("div.grid", status.nodes.map((node) => card(node, leaderOf(status)))),
  ];
}
