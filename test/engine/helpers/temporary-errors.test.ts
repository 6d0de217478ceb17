// Which errors each retry loop survives. A change to a cause changes several loops at once: these lists show which.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as retry from '../../../engine/helpers/retry.ts'
import { CAUSES } from '../../../engine/helpers/temporary-errors.ts'
import { ConcordError, ERROR_CODES, type ErrorCode } from '../../../core/errors.ts'
import * as expiry from '../../../engine/node/expiry.ts'
import * as snapshots from '../../../engine/node/snapshots.ts'
import * as missingChanges from '../../../engine/raft-driver/missing-changes.ts'
import { isRepeatable } from '../../../plugins/coordination/renewal.ts'
import { isTemporary } from '../../../plugins/event-stream/mirror/mirror.ts'
import * as failover from '../../../runtime/client/retries.ts'
import * as readSpread from '../../../runtime/client/read-spread.ts'
import * as resumableStream from '../../../runtime/client/resumable-stream.ts'
import * as availability from '../../../runtime/postgres/availability.ts'

const ALL = Object.keys(ERROR_CODES) as ErrorCode[]

/** The codes for which `holds` is true, if the error itself does not say that it is temporary. */
const codesWhere = (holds: (error: ConcordError) => boolean): ErrorCode[] =>
  ALL.filter((code) => holds(new ConcordError(code, '', { outcome: 'not-applied', retryable: false })))

const SETS: readonly (readonly [title: string, found: Iterable<string>, expected: string])[] = [
  [
    'a node repeats its own call',
    retry.TRANSIENT,
    'CONNECTION_LOST LEADERSHIP_LOST NOT_LEADER NOT_READY NO_LEADER OVERLOADED TIMEOUT',
  ],
  [
    'a read requests an expiry again',
    expiry.TRANSIENT,
    'CANNOT_CONNECT CONNECTION_LOST LEADERSHIP_LOST NOT_LEADER NO_LEADER OVERLOADED',
  ],
  [
    'a node survives a failed snapshot',
    codesWhere(snapshots.isTransient),
    'NOT_READY SNAPSHOT_TOO_OLD STOPPED STORAGE_FULL',
  ],
  [
    'a member is asked for missing changes again',
    missingChanges.TRANSIENT,
    'CANNOT_CONNECT CONNECTION_LOST NOT_READY OVERLOADED STOPPED TIMEOUT',
  ],
  ['a client leaves a node', failover.UNAVAILABLE, 'NOT_READY NO_LEADER STOPPED UNSUPPORTED'],
  ['a client sends a lost call again', failover.LOST, 'CONNECTION_LOST LEADERSHIP_LOST STOPPED'],
  ['spread reads leave a node out', readSpread.UNAVAILABLE, 'CANNOT_CONNECT STOPPED UNSUPPORTED'],
  ['a stream resumes', resumableStream.LOST, 'CONNECTION_LOST LEADERSHIP_LOST STOPPED TIMEOUT'],
  [
    'a statement is sent to PostgreSQL again',
    availability.TRANSIENT,
    'CANNOT_CONNECT CONNECTION_LOST STORAGE_FAILED STORAGE_FULL',
  ],
  ['a renewal is repeated', codesWhere(isRepeatable), 'STOPPED TIMEOUT'],
  [
    'a mirror gives up',
    codesWhere((error) => !isTemporary(error)),
    'CANNOT_CONNECT FORBIDDEN INVALID_ARGUMENT INVALID_OPTION UNAUTHORIZED',
  ],
]

for (const [title, found, expected] of SETS) {
  test(`the errors after which ${title}`, () => assert.equal([...found].sort().join(' '), expected))
}

test('a code that is retryable, or has an unknown outcome, has a cause or is listed here', () => {
  const withCause: readonly ErrorCode[] = Object.values(CAUSES).flat()
  const mayPass = ALL.filter((code) => ERROR_CODES[code].retryable || ERROR_CODES[code].outcome === 'unknown')
  // These say nothing about the health of a node, so the caller decides whether to try again.
  assert.equal(
    mayPass
      .filter((code) => !withCause.includes(code))
      .sort()
      .join(' '),
    'ADDRESS_IN_USE CHANGE_REFUSED CONFLICT DIRECTORY_LOCKED INTERNAL LOCK_HELD MEMORY_FULL REQUEST_TABLE_FULL RIGHTS_CHANGED SNAPSHOT_TOO_OLD',
  )
})

test('a renewal and a mirror wait out every cause', () => {
  for (const code of Object.values(CAUSES).flat()) {
    const error = new ConcordError(code, '')
    assert.deepEqual([isRepeatable(error), isTemporary(error)], [true, true], code)
  }
})
