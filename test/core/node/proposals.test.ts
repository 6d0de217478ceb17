/**
 * Callers get the results of their commands, also when the response of the leader arrives after the entry.
 */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { ConcordError } from '../../../core/errors.ts'
import { Proposals } from '../../../core/node/proposals.ts'

function desk() {
  const proposals = new Proposals({ entryBytes: 1024, queueBytes: 1024 * 1024 })
  /** The result, or the code and the outcome of the error. */
  const write = (command: string): Promise<unknown> => {
    const { writer } = proposals
    const start = writer.length
    const done = new Promise((resolve) => {
      writer.bytes(Buffer.from(command))
      const flags = {
        hasRequestId: false,
        map: undefined,
        observer: undefined,
        bytes: 0,
        placed: false,
        settled: false,
      }
      proposals.add(start, { resolve, deadlineMs: 60_000, ...flags })
    })
    return done.catch((error: ConcordError) => `${error.code} ${error.outcome}`)
  }
  return { proposals, write }
}

const resultOf = (revision: number) => ({ revision }) as never

test('H24: a result that was applied before the leader confirmed the entry is the caller’s, if the term is the same', async () => {
  const { proposals, write } = desk()
  const ours = write('a')
  const taken = proposals.take()!
  proposals.settle(7, 3, [resultOf(12)])
  proposals.place(taken, [{ index: 7, term: 3 }])
  assert.deepEqual(await ours, { revision: 12 })
})

test('H24: when another entry is at the index of a command, the command is not applied, and its caller gets no foreign result', async () => {
  for (const theirs of [[resultOf(12)], []]) {
    const { proposals, write } = desk()
    const ours = write('a')
    const taken = proposals.take()!
    proposals.settle(7, 4, theirs)
    proposals.place(taken, [{ index: 7, term: 3 }])
    assert.equal(await ours, 'LEADERSHIP_LOST not-applied')
    assert.equal(proposals.queuedBytes, 0)
  }
})

test('H24: a command whose entry was skipped by a snapshot has an unknown outcome', async () => {
  const { proposals, write } = desk()
  const ours = write('a')
  const taken = proposals.take()!
  proposals.skipTo(9)
  proposals.place(taken, [{ index: 7, term: 3 }])
  assert.match(String(await ours), / unknown$/)
})
