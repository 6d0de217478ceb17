/**
 * No input is silently ignored. Every call, route and command gets a misplaced option, a repeated one, and an argument
 * of the wrong type, and has to obey or refuse each. The rows of the table come from the declarations, so a new call,
 * route, command or field is covered at once, or fails the test until it has a sample.
 *
 * Two things are allowed everywhere. If a flag has a single value, the last one wins. And some routes ignore names in the
 * query that they do not declare, which test/plugins/http/unknown-query.test.ts covers.
 */
import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { connect } from '../../../runtime/index.ts'
import { atEnd } from '../../support/node.ts'
import { callRows, spaceRows } from './calls.ts'
import { commandRows } from './commands.ts'
import { routeRows } from './routes.ts'
import { openSubject, type Row } from './table.ts'

/** Maps the reason for an exception to the titles of its rows. */
type Exceptions = Readonly<Record<string, RegExp>>

const OF_CALLS: Exceptions = {
  'Array.map and Array.from pass an index, and no option of these calls is a number on its own':
    /^(?:tx\.get|tx\.getEntry|tx\.getMany|db\.resetLimit): a number in place/,
  'the method sets this field of its operation itself, so it is not an option of the method':
    /^db\.(?:(?:limit|resetLimit): key|schedules\.runAndWait: wait) of the wrong type/,
  'the sample has no run to renew, so it makes no write that a guard could refuse':
    /^db\.schedules\.renew: guard/,
  'it resolves even so, and has the error of each message in its result': /^db\.pubsub\.send: guard/,
}

/** Fails with the rows whose input was neither obeyed nor refused, and with the exceptions that no row needs. */
async function check(rows: AsyncIterable<Row> | Iterable<Row>, exceptions: Exceptions = {}): Promise<void> {
  const faults: string[] = []
  const unused = new Set(Object.keys(exceptions))
  let count = 0
  for await (const row of rows) {
    count++
    const fault = await row.fault().catch(String)
    if (fault === undefined) continue
    const reason = Object.keys(exceptions).find((one) => exceptions[one]!.test(row.title))
    if (reason === undefined) faults.push(`${row.title} => ${fault}`)
    else unused.delete(reason)
  }
  assert.ok(count > 0, 'the table has no rows')
  assert.ok(faults.length === 0, `${faults.length} of ${count} rows failed:\n${faults.join('\n')}`)
  assert.deepEqual([...unused], [], 'no row needs these exceptions')
}

describe('a misplaced, repeated or wrongly typed input is obeyed or refused', () => {
  test('by the calls of a node', async (t) => {
    const subject = await openSubject(t)
    await check(callRows(subject.db, subject), OF_CALLS)
  })

  test('by the calls of a client', async (t) => {
    const subject = await openSubject(t)
    const client = await connect(subject.dataDir, { token: subject.token })
    atEnd(t, () => client.close())
    await check(callRows(client, subject), OF_CALLS)
  })

  test("by the calls of a plugin's space", async (t) => check(spaceRows(await openSubject(t))))

  test('by the routes', async (t) => check(routeRows(t, await openSubject(t))))

  test('by the commands', async (t) => check(commandRows(t, await openSubject(t))))
})
