// Notices about peers: each is given once, and unknown clients do not fill the log.

import assert from 'node:assert/strict'
import { test } from 'node:test'

import type { TransportNotice } from '../../../engine/ports.ts'
import { Notices } from '../../../runtime/transport/peer-notices.ts'
import { HeldClock } from '../../support/clock.ts'

function listen() {
  const clock = new HeldClock()
  const reported: string[] = []
  const notices = new Notices(clock, ({ message }) => reported.push(message))
  const report = (subject: string, message: string, kind: TransportNotice['kind'] = 'failed') =>
    notices.report(subject, { kind, message, address: 'a:1' })
  return { clock, reported, notices, report }
}

test('repeated notices about a peer are suppressed', () => {
  const { reported, notices, report } = listen()
  for (let n = 0; n < 3; n++) report('b', 'refused')
  report('b', 'silent')
  report('b', 'refused')
  report('c', 'refused')
  notices.forget('b')
  report('b', 'refused')
  assert.deepEqual(reported, ['refused', 'silent', 'refused', 'refused'])
})

test('H76: notices about unknown clients are limited to sixty per minute, those about peers are not', async () => {
  const { clock, reported, report } = listen()
  for (let n = 0; n < 1000; n++) report(`evil-${n}`, 'refused')
  assert.equal(reported.length, 60)
  report('b', 'hello', 'connected')
  assert.equal(reported.length, 61)
  await clock.advance(60_000)
  report('evil', 'refused')
  assert.equal(reported.length, 62)
})
