/**
 * Keeps `process.nextTick` fast, which Node.js calls several times for each request. It creates an object with computed
 * keys. If a full garbage collection finds no such object alive, V8 drops its hidden class, and takes a slow path from
 * then on: every request of the process costs a tenth to a fifth more.
 */
import { executionAsyncResource } from 'node:async_hooks'
import type { Clock } from '../../../engine/plugin.ts'

/** The ticks stay fast for as long as the result is kept. */
export function keepTicksFast(clock: Clock): object {
  const holder: { tick?: object } = {}
  // Bun does not use V8, and does not implement the function.
  if (process.versions['bun'] === undefined) clock.endOfTick?.(() => (holder.tick = executionAsyncResource()))
  return holder
}
