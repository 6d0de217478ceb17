/**
 * Callers get the results of their own commands, also when a new leader or a snapshot replaces the entries.
 */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { ConcordError } from '../../../core/errors.ts'
import { Proposals } from '../../../engine/node/proposals.ts'

function desk() {
  const proposals = new Proposals({ entryBytes: 1024, queueBytes: 1024 * 1024 }, () => 0)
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

const text = (datas: readonly Uint8Array[]): string => Buffer.concat(datas).toString().replaceAll('\x01', '')

test('H24: when another entry is at the index of a command, its caller gets no foreign result, and the command waits for the log again', async () => {
  for (const term of [2, 4]) {
    const { proposals, write } = desk()
    const ours = write('a')
    proposals.place(proposals.take()!, [{ index: 7, term: 3 }])
    void write('b')
    proposals.settle({ index: 7, term }, [resultOf(12)])
    assert.equal(proposals.hasPlacedBefore(4), term === 2)
    proposals.settle({ index: 8, term: 4 }, [])
    const again = proposals.take()!
    assert.equal(text(again.datas), 'ab')
    proposals.place(again, [
      { index: 9, term: 4 },
      { index: 10, term: 4 },
    ])
    proposals.settle({ index: 9, term: 4 }, [resultOf(13)])
    proposals.settle({ index: 10, term: 4 }, [resultOf(14)])
    assert.deepEqual(await ours, { revision: 13 })
    assert.equal(proposals.queuedBytes, 0)
  }
})

test('a lost command is refused if sending it again would put it behind a newer one', async () => {
  const { proposals, write } = desk()
  const ours = write('a')
  proposals.place(proposals.take()!, [{ index: 7, term: 3 }])
  void write('b')
  proposals.take()
  proposals.settle({ index: 7, term: 4 }, [])
  assert.equal(await ours, 'LEADERSHIP_LOST not-applied')
})

test('H24: a command whose entry was skipped by a snapshot has an unknown outcome', async () => {
  const { proposals, write } = desk()
  const ours = write('a')
  const taken = proposals.take()!
  proposals.skipTo({ index: 9, term: 3 })
  proposals.place(taken, [{ index: 7, term: 3 }])
  assert.match(String(await ours), / unknown$/)
})

test('a command that was placed behind a snapshot of a later term waits for the log again', () => {
  const { proposals, write } = desk()
  void write('a')
  proposals.place(proposals.take()!, [{ index: 10, term: 3 }])
  assert.ok(proposals.skipTo({ index: 9, term: 4 }))
  assert.equal(text(proposals.take()!.datas), 'a')
})
