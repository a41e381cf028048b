// Builds and updates elements. A string always becomes a text node, so foreign text cannot become markup.

const SVG_TAGS = new Set(["svg", "g", "line", "path", "rect", "text", "title"]);

/** An element. `tag` may have classes, as in `p.muted`. Attributes and children that are null or false are left out. */
export function h(tag, ...children) {
  const [name, ...classes] = tag.split(".");
  const namespace = SVG_TAGS.has(name) ? "http://www.w3.org/2000/svg" : "http://www.w3.org/1999/xhtml";
  const element = document.createElementNS(namespace, name);
  if (classes.length) element.setAttribute("class", classes.join(" "));
  const attributes = children[0]?.constructor === Object ? children.shift() : {};
  for (const [key, value] of Object.entries(attributes)) if (isShown(value)) element.setAttribute(key, value);
  element.append(...children.flat(Infinity).filter(isShown));
  return element;
}

const isShown = (value) => value != null && value !== false;

/** Gives `parent` these children with few changes, so that focus, selection and scroll position stay. `data-key` identifies a child. */
export function patch(parent, children) {
  const identity = (node) => `${node.nodeName} ${node.dataset?.key}`;
  const unused = Map.groupBy(parent.childNodes, identity);
  const nodes = children.filter(isShown).map((child) => update(unused.get(identity(child))?.shift(), child));
  for (const node of [...unused.values()].flat()) node.remove();
  if (!nodes.length) return;

  // A node that moves loses focus and selection. So the node that has them stays, and the others move around it.
  const selection = getSelection();
  const held = selection.isCollapsed ? document.activeElement : selection.anchorNode;
  const fixed = Math.max(0, nodes.findIndex((node) => node.contains(held)));
  if (nodes[fixed].parentNode !== parent) parent.prepend(nodes[fixed]);
  for (let i = fixed; i > 0; i--) if (nodes[i].previousSibling !== nodes[i - 1]) nodes[i].before(nodes[i - 1]);
  for (let i = fixed; i < nodes.length - 1; i++) if (nodes[i].nextSibling !== nodes[i + 1]) nodes[i].after(nodes[i + 1]);
}

function update(old, node) {
  if (!old) return node;
  if (old.nodeType === Node.TEXT_NODE) {
    if (old.data !== node.data) old.data = node.data;
    return old;
  }
  // `open` of a <details> belongs to the user.
  for (const name of old.getAttributeNames()) if (name !== "open" && !node.hasAttribute(name)) old.removeAttribute(name);
  for (const { name, value } of node.attributes) if (old.getAttribute(name) !== value) old.setAttribute(name, value);
  patch(old, [...node.childNodes]);
  return old;
}

/** A duration such as `45s`, `12m` or `3h20m`, as `kubectl mycelium status` prints it. */
export function duration(time) {
  const seconds = Math.max(0, Math.round(time));
  const minutes = Math.floor(seconds / 60);
  const hours = Math.floor(minutes / 60);
  if (seconds < 120) return `${seconds}s`;
  if (hours < 3) return `${minutes}m`;
  return hours < 48 ? `${hours}h${minutes % 60}m` : `${Math.floor(hours / 24)}d${hours % 24}h`;
}

export const secondsSince = (time, now) => (new Date(now) - new Date(time)) / 1000;

/** Each state has its own shape, so that none depends on colour. */
export const STATES = {
  failing: { name: "Failing", shape: "M-4-4 4 4M4-4-4 4" },
  warning: { name: "Warning", shape: "M0-4 4.5 4H-4.5Z" },
  suspended: { name: "Suspended", shape: "M-2.5-4V4M2.5-4V4" },
  ok: { name: "OK", shape: "M-4.5 0-1.5 3.5 4.5-3.5" },
  info: { name: "Note", shape: "M0-3.5 3.5 0 0 3.5-3.5 0Z" },
};

export const mark = (state, attributes = {}) => h(`path.mark.${state}`, { d: STATES[state].shape, ...attributes });

export const icon = (state) =>
  h("svg.icon", { viewBox: "-7 -7 14 14", role: "img", "aria-label": STATES[state].name }, mark(state));

export const badge = (state) =>
  h(`span.badge.${state}`, h("span", { "aria-hidden": true }, icon(state)), STATES[state].name);

/** A message, with the parts between backticks as code. */
export const message = (text) => text?.split(/`([^`]+)`/).map((part, index) => (index % 2 ? h("code", part) : part));

export const notice = (state, ...text) => h(`div.notice.${state}`, icon(state), h("div", text));

export const table = (heads, rows) =>
  h("table", h("thead", h("tr", heads.map((head) => h("th", { scope: "col" }, head)))), h("tbody", rows));
