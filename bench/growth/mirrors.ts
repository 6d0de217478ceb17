/**
 * Growth by mirrors: a write counts when every mirror has it. The node has a process of its own; each mirror has a
 * connection of its own, and all of them are in this process.
 */
import { connect } from '../../runtime/index.ts'
import { startCluster } from '../cluster/index.ts'
import { type Case, expect, interleave } from '../measure.ts'
import type { Suite } from '../suite.ts'
import { pick, randomStrings } from '../values.ts'

const COUNTS = [1, 10, 50, 200]
const QUICK_COUNTS = [1, 10]
const BURSTS = [1, 50]

export const growthByMirrors: Suite = async ({ plan, quick }, say) => {
  const counts = quick ? QUICK_COUNTS : COUNTS
  say(`${counts.join(', ')} mirrors`)
  await using stack = new AsyncDisposableStack()
  const [node] = await startCluster(stack, 1, { plugins: { 'event-stream': true } })
  const writer = stack.use(await connect(node!.dir))
  const clients = []
  while (clients.length < counts.at(-1)!) clients.push(stack.use(await connect(node!.dir)))
  const values = randomStrings(100)
  const used = new Map<string, { micros: number; writes: number }>()
  const cases: Case[] = []
  for (const count of counts) {
    const prefix = `flags-${count}/`
    const mirrors = await Promise.all(clients.slice(0, count).map((client) => client.mirror({ prefix })))
    for (const burst of BURSTS) {
      const id = `${count} mirrors: ${burst === 1 ? 'single writes' : `bursts of ${burst} writes`}, fsync`
      const keys = Array.from({ length: burst }, (_, at) => prefix + at)
      const sum = { micros: 0, writes: 0 }
      used.set(id, sum)
      cases.push({
        id,
        callers: 1,
        perCall: burst,
        conditions: { durable: 'fsync', valueBytes: 100 },
        async caller(work) {
          const before = await node!.cpuMicros()
          for (let n = work.next(); n >= 0; n = work.next()) {
            const value = pick(values, (sum.writes += burst))
            const done = await Promise.all(keys.map((key) => writer.put(key, value)))
            const last = Math.max(...done.map(({ revision }) => revision))
            await Promise.all(mirrors.map((mirror) => mirror.reached(last)))
            for (const mirror of mirrors) expect(mirror.get(pick(keys, 0)) === value, id, mirror.revision)
          }
          sum.micros += (await node!.cpuMicros()) - before
        },
      })
    }
  }
  const measured = await interleave(cases, plan)
  const facts = [...used].map(
    ([id, { micros, writes }]) => [`${id}: node's CPU per write, µs`, micros / writes] as const,
  )
  return { measured, ratios: [], facts: Object.fromEntries(facts) }
}
