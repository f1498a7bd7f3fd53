// Searches a topic in short steps, or follows its end.

import { get, query, remember, topicPath } from "./api.js";
import { make } from "./dom.js";
import { count, date, plural } from "./format.js";
import { ROWS, button } from "./parts.js";
import { recordHeadings, recordRow } from "./record.js";

const STEPS = 40; // for one click: a forgotten tab must not read a terabyte
const ROWS_MAX = 500;
const SEARCH_PARTITIONS = 64, TAIL_PARTITIONS = 16; // the node's bounds

function fields(partitions, at) {
  const label = (title, control) => make("label", make("small", title), control);
  const input = (title, name, more) => label(title,
    make("input", { name, value: at[name], autocapitalize: "off", spellcheck: "false", ...more }));
  const select = (title, name, choices) => label(title,
    make("select", { name }, choices.map(([value, text]) => make("option", { value, selected: String(value) === at[name] }, text))));
  const numbers = Array.from({ length: partitions }, (_, number) => [number, number]);
  return [
    select("Partition", "partition", partitions <= SEARCH_PARTITIONS ? [["", "All"], ...numbers] : numbers),
    select("Order", "order", [["", "Newest first"], ["oldest", "Oldest first"]]),
    input("Start at offset", "offset", { inputmode: "numeric", pattern: "[0-9]*" }),
    input("Start at append time", "time", { type: "datetime-local", step: 1, value: at.time_ms && date(Number(at.time_ms)) }),
    input("Key", "key", { placeholder: "user-7 or user-*" }),
    input("Value contains", "value"),
    input("Header", "header", { placeholder: "name or name=value" }),
    input("JSON", "json", { placeholder: "total > 100 and user.city = Oslo", title: "= != < <= > >=, and ~ for contains" }),
  ];
}

export class RecordBrowser {
  #topic; #form; #search; #tail;
  #turn = 0; // rises with each stop: responses of an earlier turn are dropped
  #list = make("div.list", { id: "records" });
  #note = make("span.dim", { role: "status" });
  #problem = make("div.notice.bad", { role: "alert" });
  #more = button("More", () => this.#resume());
  #halt = button("Stop", () => this.stop());
  #live = button("Follow live", () => this.#tail ? this.stop() : this.#follow());

  constructor(topic, at) {
    this.#topic = topic;
    const onsubmit = (event) => {
      event.preventDefault();
      this.#begin();
    };
    this.#form = make("form.card.search", { onsubmit }, fields(topic.partition_count, at),
      make("div.tools", make("button.primary", "Search"), this.#live, this.#halt, this.#note));
    this.element = make("div", this.#form, this.#problem, recordHeadings(), this.#list, make("div.tools", this.#more));
    if ("live" in at) this.#follow();
    else this.#begin();
  }

  /** Ends the search or the tail; the records stay. */
  stop() {
    this.#turn += 1;
    this.#tail?.close();
    this.#tail = null;
    this.#live.setAttribute("aria-pressed", false);
    this.#halt.hidden = true;
    this.#more.hidden = !this.#search || this.#search.cursor === null;
    this.#note.textContent = this.#search ? this.#progress() : "Paused";
  }

  #reset(search, at) {
    this.#search = search;
    this.stop();
    this.#list.replaceChildren();
    this.#problem.textContent = "";
    remember({ topic: this.#topic.name, ...at });
  }

  #begin() {
    const { time, ...asked } = Object.fromEntries(new FormData(this.#form));
    // The field has whole seconds; going backwards, all of that second counts.
    if (time) asked.time_ms = Math.max(0, new Date(time).getTime() + (asked.order ? 0 : 999));
    this.#reset({ asked, found: 0, scanned: 0, unreadable: 0, lost: 0, too_large: 0 }, asked);
    this.#resume();
  }

  async #resume() {
    const search = this.#search, turn = this.#turn, goal = search.found + ROWS;
    this.#more.hidden = true;
    this.#halt.hidden = false;
    this.#problem.textContent = "";
    try {
      for (let steps = 0; steps < STEPS && search.found < goal && search.cursor !== null; steps += 1) {
        this.#note.textContent = "Searching … " + this.#progress();
        const step = await get(topicPath(this.#topic.name) + "/records", { ...search.asked, cursor: search.cursor, limit: goal - search.found });
        if (turn !== this.#turn) return;
        for (const name of ["scanned", "unreadable", "lost", "too_large"]) search[name] += step[name];
        Object.assign(search, { cursor: step.cursor, left: step.left, found: search.found + step.records.length });
        this.#list.append(...this.#rows(step.records));
        while (this.#list.children.length > ROWS_MAX) this.#list.firstChild.remove();
      }
    } catch (error) {
      if (turn !== this.#turn) return;
      this.#problem.textContent = error.message;
    }
    this.stop();
  }

  #progress() {
    const { found, scanned, left, unreadable, lost, too_large } = this.#search;
    if (left === undefined) return "";
    return [
      found === scanned ? plural(found, "record") : `${plural(found, "match", "matches")} in ${plural(scanned, "record")}`,
      left ? `up to ${count(left)} more records to search` : "reached the end",
      unreadable && `${count(unreadable)} could not be decoded`,
      lost && `${count(lost)} lost with an object of tiered storage`,
      too_large && `${count(too_large)} too large for the JSON filter`,
    ].filter(Boolean).join(" · ");
  }

  #follow() {
    const choice = this.#form.elements.partition;
    if (!choice.value && this.#topic.partition_count > TAIL_PARTITIONS) choice.value = "0";
    const partition = choice.value;
    this.#reset(null, { partition, live: true });
    this.#live.setAttribute("aria-pressed", true);
    this.#note.textContent = "Connecting …";
    const tail = this.#tail = new EventSource(`${topicPath(this.#topic.name)}/tail?${query({ partition })}`);
    let skipped = 0;
    const tell = () => {
      this.#note.textContent = "Following new records, without filters" + (skipped ? ` · skipped ${count(skipped)} to keep up` : "");
    };
    const fail = (message) => {
      this.stop();
      this.#problem.textContent = message;
    };
    tail.addEventListener("open", tell);
    tail.addEventListener("records", (event) => {
      const data = JSON.parse(event.data);
      skipped += data.skipped;
      this.#list.prepend(...this.#rows(data.records).reverse());
      while (this.#list.children.length > ROWS_MAX) this.#list.lastChild.remove();
      tell();
    });
    tail.addEventListener("refused", (event) => fail(JSON.parse(event.data).message));
    tail.addEventListener("error", () => {
      if (tail.readyState === EventSource.CLOSED) fail("Cannot follow this topic: too many browsers are following topics on this node, or the topic or your grant was deleted.");
      else this.#note.textContent = "Connection lost, reconnecting …";
    });
  }

  #rows(records) {
    // New records would push an opened one out of sight.
    return records.map((record) => recordRow(this.#topic.name, record, () => this.#tail && this.stop()));
  }
}
