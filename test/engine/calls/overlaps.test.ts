import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Touched } from '../../../engine/plugin.ts'
import { type Claim, Overlaps } from '../../../engine/calls/order/overlaps.ts'
import { seededIntegers, seeds } from '../../support/seeds.ts'

type Touches = Touched[] | undefined

const covers = (a: Touched, b: Touched) =>
  a.key === undefined ? (b.key ?? b.prefix!).startsWith(a.prefix!) : a.key === b.key
const conflicts = (a: Touched, b: Touched) =>
  a.space === b.space && !(a.isRead && b.isRead) && (covers(a, b) || covers(b, a))
const overlap = (some: Touches, others: Touches) =>
  !some || !others || some.some((a) => others.some((b) => conflicts(a, b)))

for (const seed of seeds(50)) {
  test(`a wait ends exactly when the earlier holds that overlap it are released, seed ${seed}`, () => {
    const below = seededIntegers(seed)
    const touched = (): Touched => ({
      [below(3) === 0 ? 'prefix' : 'key']: Array.from({ length: below(4) }, () => 'ab'[below(2)]).join(''),
      space: [undefined, 'a', 'ab'][below(3)],
      isRead: below(3) === 0,
    })
    const overlaps = new Overlaps()
    const holds = new Map<Claim, Touches>()
    const waits = new Map<Claim, Claim[]>()
    let freed = 0
    for (let step = 0; step < 5000; step++) {
      const touches = below(20) === 0 ? undefined : Array.from({ length: below(4) }, touched)
      const claims = [...holds.keys(), ...waits.keys()]
      if (below(20) < claims.length) {
        const claim = claims[below(claims.length)]!
        holds.delete(claim)
        waits.delete(claim)
        overlaps.release(claim)
      } else if (below(2) === 0) holds.set(overlaps.hold(touches), touches)
      else {
        // Every other wait ignores some of the latest holds.
        const latest = overlaps.latest - below(2) * below(5)
        const blockers = [...holds.keys()].filter(
          (hold) => hold.number <= latest && overlap(holds.get(hold), touches),
        )
        const onFree = (): void => {
          assert.ok(waits.delete(wait!) && !blockers.some((hold) => holds.has(hold)))
          freed++
        }
        const wait: Claim | undefined = overlaps.wait(touches, onFree, latest)
        assert.equal(wait !== undefined, blockers.length > 0)
        if (wait) waits.set(wait, blockers)
      }
      for (const blockers of waits.values()) assert.ok(blockers.some((hold) => holds.has(hold)))
    }
    assert.ok(freed > 100)
  })
}

test('calls that all overlap join a constant number of queues each, and are freed one by one', () => {
  const overlaps = new Overlaps()
  let freed = 0
  const calls = Array.from({ length: 10_000 }, (_, n) => {
    const touches = n % 2 === 0 ? [{ prefix: 'a/' }] : [`a/${n}`]
    return { wait: overlaps.wait(touches, () => freed++), hold: overlaps.hold(touches) }
  })
  for (const [n, { wait, hold }] of calls.entries()) {
    assert.ok((wait?.items?.length ?? 0) + (hold.items?.length ?? 0) <= 4)
    assert.equal(freed, n)
    overlaps.release(hold)
  }
})
