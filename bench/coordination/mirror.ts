/** Reads of a mirror, compared with those of a `Map` that has the same keys. */
import { open } from '../../runtime/index.ts'
import { type Case, expect, interleave } from '../measure.ts'
import { compare } from '../ratios.ts'
import type { Suite } from '../suite.ts'

const KEYS = Array.from({ length: 500 }, (_, at) => `flags/feature-${at}`)
const common = { callers: 1, perCall: KEYS.length, conditions: { durable: 'memory', valueBytes: 8 } } as const

export const mirrorReads: Suite = async ({ plan }, say) => {
  say('mirror.get')
  await using db = await open({
    storage: 'memory',
    plugins: { 'event-stream': true },
    log: { level: 'silent' },
  })
  await db.putMany(KEYS.map((key, value) => ({ key, value, ttl: 3600 })))
  const mirror = await db.mirror<number>({ prefix: 'flags/' })
  const map = new Map(mirror)
  // Two loops, because a shared one would see both classes at its call of `get`.
  const ofMirror: Case = {
    ...common,
    id: 'mirror.get',
    caller(work) {
      while (work.next() !== -1) {
        for (let at = 0; at < KEYS.length; at++) expect(mirror.get(KEYS[at]!) === at, 'mirror.get', at)
      }
    },
  }
  const ofMap: Case = {
    ...common,
    id: 'Map.get with the keys of the mirror',
    caller(work) {
      while (work.next() !== -1) {
        for (let at = 0; at < KEYS.length; at++) expect(map.get(KEYS[at]!) === at, 'Map.get', at)
      }
    },
  }
  const measured = await interleave([ofMirror, ofMap], plan)
  const ratios = compare(measured, [
    { id: 'mirror.get / Map.get', of: ofMirror.id, against: ofMap.id, by: 'cpu' },
  ])
  return { measured, ratios }
}
