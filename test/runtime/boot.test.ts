/** Detects a reboot since the last run, on machines that report a boot id, an uptime, or nothing. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { bootId as idOf, isSameBoot, type Machine } from '../../runtime/system/boot.ts'
import { mayHaveLost } from '../../runtime/storage/file/identity.ts'

const hidden = (): never => {
  throw Object.assign(new Error('ENOENT: no such file'), { code: 'ENOENT' })
}

interface Moment extends Machine {
  wallMs(): number
}

const bootId = (moment: Moment): string => idOf(moment, moment)

/** A machine without an id of its boots, as outside Linux: up since `sinceMs`, at `wallMs`. */
const plain = (sinceMs: number, wallMs: number): Moment => ({
  kernelId: hidden,
  uptimeMs: () => wallMs - sinceMs,
  wallMs: () => wallMs,
})

const DAY = 86_400_000
const START = 1_700_000_000_000

/** Of a node that was killed while it ran with a relaxed fsync. */
const isInDoubt = (then: string, now: string): boolean => {
  const run = { id: 'r', bootId: then, fsync: 'interval', closed: false } as const
  return mayHaveLost({ run, dirtyRelaxed: false, hasLog: true, identity: undefined as never }, now, false)
}

test('the kernel’s boot id decides where there is one', () => {
  const linux = (id: string): Moment => ({ ...plain(START, START + DAY), kernelId: () => id })
  assert.equal(isInDoubt(bootId(linux('a')), bootId(linux('a'))), false)
  assert.equal(isInDoubt(bootId(linux('a')), bootId(linux('b'))), true)
  assert.equal(isInDoubt(bootId(plain(START, START + DAY)), bootId(linux('a'))), true)
})

test('without a boot id the boot time decides: a killed process is no reboot', () => {
  const before = bootId(plain(START, START + DAY))
  const later = (sinceMs: number, wallMs: number): boolean =>
    isInDoubt(before, bootId(plain(sinceMs, wallMs)))
  assert.equal(later(START, START + DAY + 10), false)
  assert.equal(
    later(START + 900, START + 2 * DAY),
    false,
    'a difference within the clock resolution is the same boot',
  )
  assert.equal(later(START + DAY + 60_000, START + DAY + 90_000), true)
  assert.equal(later(START, START + 30_000), true, 'a reboot with the wall clock set back')
  assert.equal(
    later(START + 3_600_000, START + 2 * DAY),
    true,
    'after a change of the wall clock the boot is uncertain',
  )
})

test('without a boot id every start is in doubt', () => {
  const mute: Moment = { kernelId: () => '', uptimeMs: hidden, wallMs: () => START }
  assert.equal(bootId(mute), '')
  assert.equal(isInDoubt('', bootId(mute)), true)
  assert.equal(isInDoubt('', bootId(plain(START, START + DAY))), true)
})

test('two calls on this machine give the same boot, with and without a boot id', () => {
  const clock = { wallMs: () => Date.now() }
  assert.ok(isSameBoot(idOf(clock), idOf(clock)))
  const real = { ...clock, uptimeMs: () => process.uptime() * 1000, kernelId: hidden }
  assert.ok(isSameBoot(bootId(real), bootId(real)))
})
