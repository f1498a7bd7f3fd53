// Pieces that several views use.

import { get, href, remember } from "./api.js";
import { make, update } from "./dom.js";
import { count } from "./format.js";

export const ROWS = 50;
const TYPING_MS = 150;

export const pill = (text, look = "") => make("span.pill." + look, text);
export const link = (to, text) => make("a", { href: href(to), title: text }, text);
export const topicLink = (topic) => link({ topic }, topic);
export const heading = (title, note) => make("h2", title, " ", make("small", note));
export const empty = (text) => make("div.card.empty", text);
export const button = (text, onclick) => make("button", { type: "button", onclick }, text);

const shellWord = (word) => /^[\w@%+=:,./-]+$/.test(word) && word[0] !== "=" ? word : `'${word.replaceAll("'", "'\\''")}'`;

/** A CLI command to copy into a POSIX shell. The page itself changes nothing. */
export function command(words, operands) {
  const separator = operands.some((each) => each.startsWith("-")) ? ["--"] : [];
  return make("pre.command", ["quorumlog", ...words, ...separator, ...operands].map(shellWord).join(" "));
}

export function facts(rows) {
  return make("dl", rows.filter(Boolean).map(([name, value]) => [make("dt", name), make("dd", value)]));
}

export function figures(rows) {
  return make("div.card.figures", rows.map(([name, value]) => make("div", make("small", name), make("b", value))));
}

/** A column is { title, cell(row), look, sort }. With `at`, the view's address, the titles sort. */
export function table(columns, rows, at) {
  const title = ({ title, sort, look = "" }) => {
    if (!at || !sort) return make("th." + look, title);
    const direction = sort === "name" ? "ascending" : "descending";
    return make("th." + look, { "aria-sort": sort === (at.sort ?? "name") && direction }, link({ ...at, sort, skip: "" }, title));
  };
  const line = (row) => make("tr", columns.map(({ cell, look = "" }) => make("td." + look, cell(row))));
  return make("div.scroll", make("table", make("thead", make("tr", columns.map(title))), make("tbody", rows.map(line))));
}

export function pager(at, total) {
  const skip = Number(at.skip ?? 0);
  const step = (text, to) => make("a.button", { href: href({ ...at, skip: to > 0 ? to : "" }) }, text);
  return make("div.tools",
    make("span.dim", skip < total && `${count(skip + 1)}–${count(Math.min(total, skip + ROWS))} of ${count(total)}`),
    skip > 0 && step("Previous", Math.min(skip, total) - ROWS),
    skip + ROWS < total && step("Next", skip + ROWS));
}

/** Says why a list of topics or groups has no rows. */
export function nothing(noun, response, filter) {
  if (!response.known) return empty(`To see ${noun}, use a client certificate.`);
  if (filter) return empty(`No ${noun} match this filter.`);
  if (response.applied_index === 0) return empty("Not available yet: this node is waiting for a leader.");
  return empty(`No ${noun} to show.`);
}

/** The view of a long list. The node filters, sorts and cuts it: the page holds ROWS rows. */
export function listView(noun, title, columns, { filter, sort, skip }, refreshNow) {
  const at = { [noun]: true, filter, sort, skip };
  const rows = make("div");
  let typing;
  const input = make("input", {
    type: "search", placeholder: "Filter by name", "aria-label": "Filter by name", maxlength: 249, value: filter,
    oninput() {
      remember(Object.assign(at, { filter: input.value, skip: undefined }));
      clearTimeout(typing);
      typing = setTimeout(refreshNow, TYPING_MS);
    },
  });
  return {
    element: make("div", make("h1", title), make("div.tools", input), rows),
    async refresh() {
      const asked = at.filter;
      const response = await get(noun, { filter: asked, sort, skip: at.skip, limit: ROWS });
      if (asked !== at.filter) return;
      update(rows, response.count ? [table(columns, response[noun], at), pager(at, response.count)] : nothing(noun, response, asked));
    },
  };
}
