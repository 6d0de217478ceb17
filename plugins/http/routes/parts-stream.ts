/**
 * Sends a large response in parts, each of which is made when the client has read the one before. Between them the node
 * does its other work: a leader that writes JSON for too long loses its leadership.
 */
import { Readable } from 'node:stream'
import type { Clock } from '../../../core/plugin.ts'

/** Parts are made for this long without a pause. */
const STEP_MS = 2

export function partsStream(parts: Iterable<string>, clock: Clock): Readable {
  return Readable.from(inSteps(parts, clock), { objectMode: false })
}

async function* inSteps(parts: Iterable<string>, clock: Clock): AsyncGenerator<string> {
  let untilMs = clock.monotonicMs() + STEP_MS
  for (const part of parts) {
    yield part
    if (clock.monotonicMs() < untilMs) continue
    await new Promise<void>((resolve) => clock.soon(resolve))
    untilMs = clock.monotonicMs() + STEP_MS
  }
}
