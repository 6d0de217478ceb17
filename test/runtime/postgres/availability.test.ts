// When the database counts as unavailable, and what callers and the log are told.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ConcordError } from '../../../core/errors.ts'
import type { Log } from '../../../engine/plugin-host/context-types.ts'
import { Availability } from '../../../runtime/postgres/availability.ts'

const RESET = new ConcordError('CONNECTION_LOST', 'connection reset')

function available(): { readonly availability: Availability; readonly lines: string[] } {
  const lines: string[] = []
  const write = (_fields: object, text: string): void => void lines.push(text)
  const availability = new Availability({ info: write, warn: write } as unknown as Log, 'db:5432/app')
  availability.answered(false)
  return { availability, lines }
}

test('one failed round is no outage; further ones are one outage, which is logged once', () => {
  const { availability, lines } = available()
  availability.failed(RESET, false)
  assert.deepEqual([availability.isAvailable, lines], [true, []])
  for (let round = 0; round < 5; round++) availability.failed(RESET, false)
  assert.equal(availability.isAvailable, false)
  availability.answered(false)
  assert.equal(availability.isAvailable, true)
  assert.deepEqual(lines, [
    'the database is unavailable: writes and consistent reads wait for it (connection reset)',
    'the database answers again',
  ])
})

test('each new reason for failing to connect is logged once, up to a limit for each outage', () => {
  const { availability, lines } = available()
  for (let outage = 0; outage < 2; outage++) {
    for (let round = 0; round < 40; round++)
      availability.failed(new ConcordError('CANNOT_CONNECT', `reason ${round >> 1}`), false)
    assert.deepEqual([lines.length, lines[1]], [8, 'the database is still unavailable (reason 1)'])
    availability.answered(false)
    lines.length = 0
  }
})

test('a round without an answer is an outage after 3 s', () => {
  const { availability } = available()
  availability.asked(1000)
  availability.check(4000)
  assert.deepEqual([availability.isAvailable, availability.unsentError().code], [true, 'TIMEOUT'])
  availability.check(4001)
  assert.deepEqual([availability.isAvailable, availability.unsentError().code], [false, 'NO_LEADER'])
})

test('only a write that was sent has an unknown outcome, and can be repeated if it has a request id', () => {
  const { availability } = available()
  availability.failed(RESET, true)
  const errors = [
    availability.unsentError(),
    availability.unconfirmedError(false),
    availability.unconfirmedError(true),
  ]
  assert.deepEqual(
    errors.map(({ code, outcome, retryable }) => [code, outcome, retryable]),
    [
      ['NO_LEADER', 'not-applied', true],
      ['TIMEOUT', 'unknown', false],
      ['TIMEOUT', 'unknown', true],
    ],
  )
  for (const { message } of errors) assert.match(message, /\(connection reset\)$/)
})
