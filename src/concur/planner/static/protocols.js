// The list of all protocols that can run the plan. Choosing one shows it everywhere else.

import { $, el } from "./dom.js";
import { estimated, figuresOf, money } from "./format.js";
import { offer, patch } from "./patch.js";
import { clientSites } from "./plan.js";
import { change, nameOf, onChange, set, state } from "./state.js";

const KINDS = ["read", "write"];
const LATENCY = "A region's median, or the mean of those over all clients";
const HEADINGS = [
  ["Protocol"], ["Read ms", LATENCY], ["Write ms", LATENCY],
  ["Survives", "How many regions may fail at once"], ["Bill", "For a month"],
];

function latencies(protocol, site, longest) {
  if (protocol.is_down) return el("td", { colspan: 2, class: "bad" }, "down");
  const figures = figuresOf(protocol, site);
  if (!figures) return el("td", { colspan: 2, class: "muted" }, "no estimate");
  return KINDS.map((kind) => {
    const share = (90 * (figures[kind]?.ms ?? 0)) / longest;
    return el("td", { class: "bar", style: `--share: ${share}%` }, estimated(figures[kind]));
  });
}

function row(protocol, site, longest) {
  const { name, consistency, survives, bill } = protocol;
  const isChosen = name === state.answer.chosen?.name;
  const mark = consistency === "linearizable" ? "" : "†";
  return el("tr", { "data-protocol": name, class: isChosen && "selected" },
    el("th", { scope: "row" },
      el("button", { class: "name", "aria-pressed": String(isChosen), title: `${name}: ${consistency}` }, name + mark)),
    latencies(protocol, site, longest),
    el("td", {}, String(survives?.regions ?? "")),
    el("td", {}, money(bill)));
}

const refusals = (unable) =>
  unable.length > 0 && el("details", {},
    el("summary", {}, `${unable.length} more cannot run this plan`),
    el("ul", {}, unable.map(([name, why]) => el("li", {}, el("b", {}, name), ` ${why}`))));

onChange(({ answer, plan, waiting }) => {
  if (waiting) return;
  const audiences = clientSites(plan).map((site) => [site, nameOf(site)]);
  offer($("audience"), [["", "All clients"], ...audiences], $("audience").value);
  if (!answer?.protocols.length) return patch($("protocols"));
  const site = $("audience").value;
  const all = answer.protocols.flatMap((each) => KINDS.map((kind) => figuresOf(each, site)?.[kind]?.ms ?? 0));
  const longest = Math.max(...all, 1e-6);
  patch($("protocols"),
    el("table", {},
      el("thead", {}, el("tr", {}, HEADINGS.map(([text, title]) => el("th", { title }, text)))),
      el("tbody", {}, answer.protocols.map((each) => row(each, site, longest)))),
    refusals(answer.unable));
});

$("audience").addEventListener("change", () => set({}));
$("protocols").addEventListener("click", ({ target }) => {
  const protocol = target.closest("[data-protocol]")?.dataset.protocol;
  if (protocol) change({ ...state.plan, protocol });
});
