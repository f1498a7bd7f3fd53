// Chooses the view by the address, and refreshes it while the tab is visible.
// A view is { element, refresh(), showStatus?(status), close?() }.

import { Refusal, get, route } from "./api.js";
import { update } from "./dom.js";
import { eventsView } from "./events.js";
import { clock } from "./format.js";
import { groupView, groupsView } from "./groups.js";
import { leaderOf, linkTo, verdict } from "./nodes.js";
import { overview } from "./overview.js";
import { topicView, topicsView } from "./topics.js";

const REFRESH_MS = 2500;
// The parameter that chooses a view, its tab, and the view.
const VIEWS = [
  ["topic", "#topics", topicView],
  ["topics", "#topics", topicsView],
  ["group", "#groups", groupView],
  ["groups", "#groups", groupsView],
  ["events", "#events", eventsView],
];
const NO_LEADER = "No leader is known: the cluster has probably lost quorum. " +
  "Writes wait for a leader; committed records can still be read.";
const STALE = "This node is stale, so the topics, records and groups on this page may be outdated. Open another node's page.";

const byId = (id) => document.getElementById(id);
let view, denial, timer, cluster, others = [], turn = 0;

function showHealth(look, words) {
  byId("health").className = "pill " + look;
  update(byId("health"), words);
  document.title = [look !== "good" && words, cluster, "quorumlog"].filter(Boolean).join(" · ");
}

async function refreshFrame() {
  const [status, viewer] = await Promise.all([get("status"), get("whoami")]);
  cluster = status.cluster;
  others = status.nodes.filter((each) => each.node_id !== viewer.node_id);
  showHealth(...verdict(status));
  update(byId("cluster"), "/ " + cluster);
  update(byId("notes"), leaderOf(status) ? status.stale && STALE : NO_LEADER);
  update(byId("about"), `Read-only · node ${viewer.node_id}`, viewer.client && ` · viewing as ${viewer.client}`,
    ` · updated ${clock(Date.now())} · times in ${Intl.DateTimeFormat().resolvedOptions().timeZone}`);
  view.showStatus?.(status);
}

function goneNotice() {
  const links = others.flatMap((each, at) => [at ? " or " : " Try the page of ", linkTo(each)]);
  return ["This node is not responding. The page shows its last state.", ...links, links.length ? "." : ""];
}

async function refresh() {
  clearTimeout(timer);
  if (document.hidden) return;
  const mine = ++turn;
  // A denied view does not ask again: each denial is a line in the audit log.
  const [frame, content] = await Promise.allSettled([refreshFrame(), denial ? Promise.reject(denial) : view.refresh()]);
  if (mine !== turn) return;
  if (content.reason?.isDenial) denial = content.reason;
  if (frame.reason) showHealth("bad", "unreachable");
  const error = frame.reason ?? content.reason;
  const isGone = frame.reason && !(error instanceof Refusal);
  update(byId("trouble"), isGone ? goneNotice() : error?.message);
  byId("view").classList.toggle("stale", Boolean(error));
  if (!frame.reason?.isDenial) timer = setTimeout(refresh, REFRESH_MS);
}

function navigate() {
  const at = route();
  const [, tab, open] = VIEWS.find(([name]) => name in at) ?? ["", "#", overview];
  for (const each of document.querySelectorAll("nav a")) each.ariaCurrent = each.getAttribute("href") === tab ? "page" : null;
  view?.close?.();
  view = open(at, refresh);
  denial = null;
  update(byId("trouble"));
  byId("view").replaceChildren(view.element);
  refresh();
}

/** Follows the system, unless the viewer has chosen the other theme. */
function setUpTheme() {
  const prefersDark = matchMedia("(prefers-color-scheme: dark)"), root = document.documentElement.dataset;
  const system = () => prefersDark.matches ? "dark" : "light";
  const apply = () => { root.theme = localStorage.getItem("theme") ?? system(); };
  prefersDark.addEventListener("change", apply);
  byId("theme").addEventListener("click", () => {
    root.theme = root.theme === "dark" ? "light" : "dark";
    if (root.theme === system()) localStorage.removeItem("theme");
    else localStorage.setItem("theme", root.theme);
  });
  apply();
}

addEventListener("hashchange", navigate);
document.addEventListener("visibilitychange", refresh);
navigate();
setUpTheme(); // last: a browser may forbid localStorage
