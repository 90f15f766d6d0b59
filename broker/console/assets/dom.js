// Finds elements, and updates them in place.

/**
 * The element that `selector` must match.
 * @template {Element} T
 * @param {ParentNode} root
 * @param {string} selector
 * @param {new () => T} type
 * @returns {T}
 */
export function find(root, selector, type) {
  const element = root.querySelector(selector);
  if (element instanceof type) return element;
  throw new Error(`the page has no ${selector}`);
}

/**
 * Calls `listener` for events in any element that matches `selector`, also in one that is added later.
 * @template {Element} T
 * @param {string} name
 * @param {string} selector
 * @param {new () => T} type
 * @param {(element: T, event: Event) => unknown} listener
 */
export function on(name, selector, type, listener) {
  document.addEventListener(name, (event) => {
    const element = event.target instanceof Element && event.target.closest(selector);
    if (element instanceof type) listener(element, event);
  });
}

/**
 * Creates an element. Strings among `children` become text.
 * @param {string} tag
 * @param {string} className
 * @param {...(string | Node)} children
 */
export function create(tag, className, ...children) {
  const element = Object.assign(document.createElement(tag), { className });
  element.append(...children);
  return element;
}

/**
 * Makes control and bidirectional characters visible, as the server does in pages.
 * @param {string} text
 */
export function reveal(text) {
  return text.replace(/(?![\n\t\u200c-\u200d])[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]/gu, (character) => {
    const code = character.codePointAt(0) ?? 0;
    return `⟨U+${code.toString(16).toUpperCase().padStart(4, "0")}⟩`;
  });
}

/** @param {Element} element Is highlighted briefly, because it is new. */
export function flash(element) {
  if (matchMedia("(prefers-reduced-motion: reduce)").matches) return;
  element.animate({ backgroundColor: ["#8070f040", "transparent"] }, 2000);
}

/** @param {Node} node */
function identity(node) {
  return node instanceof Element ? `${node.nodeName} ${node.getAttribute("data-key") ?? node.id}` : node.nodeName;
}

/**
 * Makes `current` equal to `next` and keeps the nodes that both have, so that focus, selection, scroll position and
 * open branches survive. Siblings are matched by tag and `data-key`, and then by order.
 * @param {Node} current
 * @param {Node} next
 */
export function morph(current, next) {
  if (!(current instanceof Element && next instanceof Element)) {
    if (current.nodeValue !== next.nodeValue) current.nodeValue = next.nodeValue;
    return;
  }
  if (current.isEqualNode(next)) return;
  for (const name of new Set([...current.getAttributeNames(), ...next.getAttributeNames()])) {
    const value = next.getAttribute(name);
    if (name === "open" || value === current.getAttribute(name)) continue;
    if (value === null) current.removeAttribute(name);
    else current.setAttribute(name, value);
  }
  const unmatched = Map.groupBy(current.childNodes, identity);
  const pairs = [...next.childNodes].map((child) => ({ child, kept: unmatched.get(identity(child))?.shift() }));
  for (const node of [...unmatched.values()].flat()) node.remove();
  let position = current.firstChild;
  for (const { child, kept } of pairs) {
    if (kept) morph(kept, child);
    if (kept && kept === position) position = kept.nextSibling;
    else current.insertBefore(kept ?? child, position);
    if (!kept && child instanceof Element && child.hasAttribute("data-flash")) flash(child);
  }
}
