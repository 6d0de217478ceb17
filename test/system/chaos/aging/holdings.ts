/** What this process holds. Needs Linux and `--expose-gc`, and must be loaded before Concord, which takes the timer functions once. */
import { readdirSync } from 'node:fs'
import { syncBuiltinESMExports } from 'node:module'
import timers from 'node:timers'
import { setTimeout as sleep } from 'node:timers/promises'
import { getHeapSpaceStatistics } from 'node:v8'
import type { Sample } from './growth.ts'

/** Node.js lists only the timers that keep a process alive, and most of Concord's do not. */
const created = new Set<{ readonly _destroyed: boolean }>()

for (const name of ['setTimeout', 'setInterval'] as const) {
  const noting = new Proxy(timers[name], {
    apply(create, self, args) {
      const timer = Reflect.apply(create, self, args)
      created.add(timer)
      return timer
    },
  })
  for (const owner of [timers, globalThis]) Object.assign(owner, { [name]: noting })
}
syncBuiltinESMExports()

export async function holdings(): Promise<Sample> {
  // Finalizers run after a collection, and free more for the next one.
  for (const flavor of ['regular', 'last-resort'] as const) {
    for (const timer of created) if (timer['_destroyed']) created.delete(timer)
    gc!({ type: 'major', execution: 'sync', flavor })
    await sleep(20)
  }
  for (const timer of created) if (timer['_destroyed']) created.delete(timer)
  const spaces = getHeapSpaceStatistics().filter(({ space_name }) => !/code|trusted/.test(space_name))
  return {
    heapBytes: spaces.reduce((sum, space) => sum + space.space_used_size, 0),
    externalBytes: process.memoryUsage().external,
    descriptors: readdirSync('/proc/self/fd').length,
    threads: readdirSync('/proc/self/task').length,
    timers: created.size,
  }
}
