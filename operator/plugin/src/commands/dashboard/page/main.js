// Reads the address, polls the data, and shows the view.

import { duration, h, notice, patch, secondsSince } from "./dom.js";
import { fleetView } from "./fleet.js";
import { nodeView } from "./node.js";

const POLL_MS = 5000;
const LOADING_POLL_MS = 500;
/** The server answers within four seconds, also if the cluster does not. */
const TIMEOUT_MS = 15000;
/** Age of the list at which several reads in a row are missing. */
const OLD_SECONDS = 30;

const main = document.querySelector("main");
const theme = document.getElementById("theme");

/** `#/NAMESPACE/KIND/NAME` for a node, and `#/?filter=TEXT&health=STATE` for the fleet. */
let route;
/** The last response, with the path that it is for and the time of its arrival. */
let last;
/** Why the last request failed. */
let failure;
/** A token from the address that the server has not accepted yet. */
let newToken;
let fleetAddress = "#/";
let fleetScroll = 0;
let timer;
let request;

function navigate() {
  const token = /^#token=(\w+)$/.exec(location.hash)?.[1];
  if (token) {
    newToken = token;
    history.replaceState(null, "", "#/");
  }
  const left = route?.path;
  if (left === "") {
    fleetScroll = scrollY;
    fleetAddress = `#/?${route.query}`;
  }
  const [, path = "", query] = /^#\/([^?]*)\??(.*)/.exec(location.hash) ?? [];
  route = { path, query: new URLSearchParams(query) };
  render();
  const filter = document.getElementById("filter");
  if (filter) filter.value = route.query.get("filter") ?? "";
  if (left !== undefined && left !== path) {
    const row = [...main.querySelectorAll("tbody a")].find((link) => !path && link.hash === `#/${left}`);
    scrollTo(0, path ? 0 : fleetScroll);
    (row ?? main.querySelector("h1"))?.focus({ preventScroll: !row });
  }
  poll();
}

async function poll() {
  clearTimeout(timer);
  request?.abort();
  if (document.hidden) return;
  const current = (request = new AbortController());
  const { path } = route;
  try {
    const response = await fetch(`data/${path.split("/").map(encodeURIComponent).join("/")}`, {
      headers: { Authorization: `Bearer ${newToken ?? localStorage.token}` },
      signal: AbortSignal.any([current.signal, AbortSignal.timeout(TIMEOUT_MS)]),
    });
    if (newToken) {
      // The storage belongs to this port. Links need no token, and old tabs get that of a new run.
      if (response.ok) localStorage.token = newToken;
      newToken = undefined;
      if (!response.ok) return poll();
    }
    if (response.ok) last = { ...(await response.json()), path, arrival: Date.now() };
    failure = response.ok ? null : ["This page has no valid token.", "Open the URL printed by kubectl mycelium dashboard."];
  } catch {
    if (current.signal.aborted) return;
    failure = ["The dashboard is not responding.", "Start kubectl mycelium dashboard again."];
  }
  const isLoading = Object.values(last?.node ?? {}).some((part) => part?.readAt === null && !part.error);
  timer = setTimeout(poll, isLoading && !failure ? LOADING_POLL_MS : POLL_MS);
  render();
}

function render() {
  renderFreshness();
  if (!last?.fleet.data) return patch(main, [!failure && !last?.fleet.error && h("p.empty", "Loading…")]);
  const scope = [last.context, last.namespace ?? "all namespaces"].filter(Boolean).join(" / ");
  patch(document.getElementById("scope"), [h("span", scope)]);
  const failing = last.fleet.data.filter((row) => row.health === "failing").length;
  document.title = [route.path.split("/")[2] ?? (failing && `${failing} failing`), "Mycelium"].filter(Boolean).join(" · ");
  const node = last.path === route.path ? last.node : undefined;
  patch(main, [route.path ? nodeView(last, route.path, node, main.clientWidth, fleetAddress) : fleetView(last, route.query)]);
}

function renderFreshness() {
  const readAt = last?.fleet.readAt;
  const age = readAt ? secondsSince(readAt, last.now) + secondsSince(last.arrival, Date.now()) : 0;
  let problem = failure;
  if (last?.fleet.error) problem ??= ["The cluster cannot be read.", last.fleet.error];
  if (age > OLD_SECONDS) problem ??= ["The data is out of date.", "Waiting for the cluster to respond."];
  if (last?.operatorOutage) problem ??= ["The operator is down.", last.operatorOutage];
  const [title, text] = problem ?? [];
  const alert = problem && notice("warning", h("strong", title, readAt && " This is the last known state."), h("p", text));
  patch(document.getElementById("alert"), [alert]);
  patch(document.getElementById("age"), [readAt && h("span", `Updated ${duration(age)} ago`)]);
}

main.addEventListener("input", ({ target }) => {
  if (target.value) route.query.set("filter", target.value);
  else route.query.delete("filter");
  history.replaceState(null, "", `#/?${route.query}`);
  render();
});

addEventListener("keydown", (event) => {
  const filter = document.getElementById("filter");
  if (event.key !== "/" || !filter || event.target === filter) return;
  event.preventDefault();
  filter.focus();
});

theme.addEventListener("change", () => {
  document.documentElement.dataset.theme = localStorage.theme = theme.value;
});
document.documentElement.dataset.theme = theme.value = localStorage.theme ?? "system";

history.scrollRestoration = "manual";
addEventListener("hashchange", navigate);
addEventListener("resize", render);
document.addEventListener("visibilitychange", poll);
setInterval(() => document.hidden || renderFreshness(), 1000);
navigate();
