// Steps that the tests of records share.

import assert from "node:assert/strict";

import { eventually } from "./cluster.mjs";

/** Waits until the list has these values. */
export function shows(page, expected) {
  const values = page.locator(".record > summary > :last-child");
  return eventually(async () => assert.deepEqual(await values.allInnerTexts(), expected));
}
