/** Every error that a caller can provoke has the same code, outcome and details on every surface. */
import assert from 'node:assert/strict'
import { before, describe, test } from 'node:test'
import type { ConcordError, ErrorCode, Store } from '../../../runtime/index.ts'
import { fails } from '../../support/outcome.ts'
import { changesOf, listOf } from './reads.ts'
import { assertRefused } from './refusals.ts'
import type { Subject, Surface } from './surfaces.ts'
import { textOfBytes } from './values.ts'

interface Prepared {
  /** A token that may only read keys below `other/`. */
  narrow: string
  /** The revision of a batch with one value of about 2,000 bytes. */
  large: number
  /** The size of that batch. */
  bytes: number
}

type Failure = readonly [
  name: string,
  call: (db: Store, prepared: Prepared) => Promise<unknown>,
  code: ErrorCode,
  details: object | undefined | ((prepared: Prepared) => object),
]

const BY_AUTH = { plugin: 'auth', hook: 'authorize' }
const key = 'errors/k'
const tooMany = Array.from({ length: 501 }, (_, n) => `errors/${n}`)
const tooLarge = textOfBytes(2 ** 20 + 1)
const tooDeep = Array.from({ length: 65 }).reduce<{}>((inner) => [inner], 1)
const second = (value: {}): { key: string; value: {} }[] => [
  { key: 'errors/first', value: 1 },
  { key, value },
]
const puts = (value: {}) => ({
  compare: [],
  success: second(value).map((item) => ({ op: 'put', ...item }) as const),
})

/** Plain HTTP has these, too. It refuses most malformed input by its schemas instead, with `INVALID_REQUEST`. */
const JSON_FAILURES: readonly Failure[] = [
  ['a long key', (db) => db.put('ü'.repeat(513), 1), 'INVALID_KEY', undefined],
  ['a deep value', (db) => db.put(key, tooDeep), 'INVALID_VALUE', { path: `value${'[0]'.repeat(64)}`, key }],
  ['a large value', (db) => db.put(key, tooLarge), 'VALUE_TOO_LARGE', { maxBytes: 2 ** 20, key }],
  [
    'a large value in putMany',
    (db) => db.putMany(second(tooLarge)),
    'VALUE_TOO_LARGE',
    { maxBytes: 2 ** 20, key },
  ],
  ['a large value in txn', (db) => db.txn(puts(tooLarge)), 'VALUE_TOO_LARGE', { maxBytes: 2 ** 20, key }],
  ['too many keys', (db) => db.getMany(tooMany), 'BATCH_TOO_LARGE', { found: 501, limit: 500 }],
  [
    'too many puts',
    (db) => db.putMany(tooMany.map((one) => ({ key: one, value: 1 }))),
    'BATCH_TOO_LARGE',
    { found: 501, limit: 500 },
  ],
  ['an unknown token', (db) => db.get(key, { token: 'wrong' }), 'UNAUTHORIZED', BY_AUTH],
  [
    'a narrow token',
    (db, { narrow }) => db.put(key, 1, { token: narrow }),
    'FORBIDDEN',
    { permission: 'write', key, ...BY_AUTH },
  ],
  [
    'a watch with a narrow token',
    (db, { narrow }) => db.watch({ glob: 'errors/*', token: narrow }).next(),
    'FORBIDDEN',
    { permission: 'read', prefix: 'errors/', ...BY_AUTH },
  ],
  [
    'a reused requestId',
    (db) => db.put(key, 2, { requestId: 'used' }),
    'REQUEST_ID_REUSED',
    { requestId: 'used' },
  ],
  [
    'a duplicate in a unique index',
    (db) => db.put('errors/user/2', { id: 1 }),
    'NOT_UNIQUE',
    { index: 'id', key: 'errors/user/2', other: 'errors/user/1' },
  ],
  [
    'a glob as the pattern of deleteWhere',
    (db) => db.deleteWhere({ pattern: 'e*' }),
    'INVALID_ARGUMENT',
    {
      field: 'pattern',
      expected:
        'a regular expression, but this looks like a glob: use `glob` for a glob, `regex` for a regular expression, or all: true',
    },
  ],
  [
    'a long regex in a query',
    (db) => db.query({ regex: 'k'.repeat(501) }).next(),
    'INVALID_ARGUMENT',
    { field: 'regex', expected: 'at most 500 characters' },
  ],
  [
    'a long regex in a watch',
    (db) => db.watch({ regex: 'k'.repeat(501) }).next(),
    'INVALID_ARGUMENT',
    { field: 'regex', expected: 'at most 500 characters' },
  ],
  [
    'a batch above maxBatchBytes',
    (db, { large }) => changesOf(db, { after: large - 1, maxBatchBytes: 1024 }, 1),
    'COMPACTED',
    ({ large, bytes }) => ({ after: large - 1, oldest: large, bytes, maxBatchBytes: 1024 }),
  ],
]

const FAILURES: readonly Failure[] = [
  ['an empty key', (db) => db.put('', 1), 'INVALID_KEY', undefined],
  ['a key that is a function', (db) => db.get((() => 1) as never), 'INVALID_KEY', undefined],
  ['an invalid key in a list', (db) => db.getMany([key, '']), 'INVALID_KEY', { index: 1 }],
  [
    'a function as a value',
    (db) => db.put(key, { a: [() => 1] }),
    'INVALID_VALUE',
    { path: 'value.a[0]', key },
  ],
  ['undefined as a value', (db) => db.put(key, undefined as never), 'INVALID_VALUE', { path: 'value', key }],
  [
    'an invalid value in putMany',
    (db) => db.putMany(second({ a: Symbol() })),
    'INVALID_VALUE',
    { path: 'value.a', key },
  ],
  [
    'an invalid value in txn',
    (db) => db.txn(puts({ a: Symbol() })),
    'INVALID_VALUE',
    { path: 'value.a', key },
  ],
  [
    'an invalid value in a txn function',
    (db) => db.txn((tx) => tx.put(key, { a: Symbol() })),
    'INVALID_VALUE',
    { path: 'value.a', key },
  ],
  [
    'a large value in a txn function',
    (db) => db.txn((tx) => tx.put(key, tooLarge)),
    'VALUE_TOO_LARGE',
    { maxBytes: 2 ** 20, key },
  ],
  [
    'an invalid value in putIf',
    (db) => db.putIf(key, { a: Symbol() }, { ifRevision: 1 }),
    'INVALID_VALUE',
    { path: 'value.a', key },
  ],
  [
    'a value above the limit of any store',
    (db) => db.put(key, 'x'.repeat(2 ** 24 + 1)),
    'VALUE_TOO_LARGE',
    { maxBytes: 2 ** 20, key },
  ],
  [
    'an increment of an object in txn',
    (db) => db.txn({ compare: [], success: [{ op: 'increment', key: 'errors/user/1' }] }),
    'INVALID_VALUE',
    { index: 0, reason: 'not-a-number' },
  ],
  ['a negative ttl', (db) => db.put(key, 1, { ttl: -1 }), 'INVALID_TTL', { option: 'ttl', key }],
  ['a touch without ttl', (db) => db.touch(key, 0), 'INVALID_TTL', { option: 'ttl', key }],
  [
    'an invalid ttl in putMany',
    (db) => db.putMany([{ key, value: 1, ttl: -1 }]),
    'INVALID_TTL',
    { option: 'ttl', index: 0 },
  ],
  [
    'an unknown option',
    (db) => db.put(key, 1, { wrong: true } as never),
    'INVALID_OPTION',
    { option: 'wrong', key },
  ],
  [
    'an invalid consistency',
    (db) => db.get(key, { consistency: 'none' as never }),
    'INVALID_OPTION',
    { option: 'consistency', key },
  ],
  [
    'an invalid timeout',
    (db) => db.get(key, { timeoutMs: 0 }),
    'INVALID_OPTION',
    { option: 'timeoutMs', key },
  ],
  [
    'an invalid option of a plugin',
    (db) => db.with({ compress: 1 } as object).put(key, 1),
    'INVALID_OPTION',
    { option: 'compress', plugin: 'compression', hook: 'compress', key },
  ],
  ['putIf without a condition', (db) => db.putIf(key, 1, {} as never), 'INVALID_OPTION', { key }],
  [
    'a condition that is text',
    (db) => db.putIf(key, 1, { condition: 'x' as never }),
    'INVALID_OPTION',
    { option: 'condition', key },
  ],
  [
    'an increment by text',
    (db) => db.increment(key, { by: 'x' as never }),
    'INVALID_OPTION',
    { option: 'by', key },
  ],
  [
    'a prefix that is a number',
    (db) => listOf(db.entries({ prefix: 1 as never })),
    'INVALID_OPTION',
    { option: 'prefix' },
  ],
  ['keys that are text', (db) => db.getMany(key as never), 'INVALID_ARGUMENT', undefined],
  ['an item without a value', (db) => db.putMany([{ key } as never]), 'INVALID_ARGUMENT', { index: 0 }],
  [
    'an unknown operation in txn',
    (db) => db.txn({ compare: [], success: [{ op: 'jump', key }] } as never),
    'INVALID_ARGUMENT',
    { field: 'success', index: 0 },
  ],
  [
    'an unknown field of a query',
    (db) => db.count({ wrong: 1 } as never),
    'INVALID_ARGUMENT',
    { field: 'wrong' },
  ],
  [
    'an undefined field of a query',
    (db) => db.deleteWhere({ glob: undefined } as never),
    'INVALID_ARGUMENT',
    { field: 'glob' },
  ],
  [
    'a call of a plugin that is off',
    (db) => db.backup.list(),
    'PLUGIN_NOT_ENABLED',
    { plugin: 'backup', operation: 'backup.list' },
  ],
]

/** These use an index, or `increment`. */
const REFUSED_IF_ENCRYPTED = ['a duplicate in a unique index', 'an increment of an object in txn']

export function errorTests(subject: Subject, { api }: Surface): void {
  describe('errors', () => {
    const prepared = {} as Prepared
    before(async () => {
      const { direct } = subject
      const grants = [{ prefix: 'other/', permissions: ['read'] }] as const
      prepared.narrow = (await direct.tokens.create({ name: 'narrow', grants })).token
      await direct.indexes.create({ name: 'id', prefix: 'errors/user/', path: 'id', unique: true })
      if (!subject.isEncrypted) await direct.put('errors/user/1', { id: 1 })
      await direct.put(key, 1, { requestId: 'used' })
      prepared.large = (await direct.put('errors/large', 'x'.repeat(2005), { compress: false })).revision
      prepared.bytes = subject.isEncrypted ? subject.storedBytes.get('errors/large')! : 2009
    })

    for (const [name, call, code, details] of api === 'full'
      ? [...JSON_FAILURES, ...FAILURES]
      : JSON_FAILURES) {
      if (subject.isEncrypted && REFUSED_IF_ENCRYPTED.includes(name)) {
        test(`${name}: UNSUPPORTED`, () => assertRefused(call(subject.db, prepared)))
        continue
      }
      test(`${name}: ${code}`, async () => {
        const error = await fails(call(subject.db, prepared))
        // In the node's process the plugin fails to encode it, and reports the limit of the codec.
        if (subject.isEncrypted && name === 'a value above the limit of any store')
          return assert.deepEqual([error.code, error.details?.['key']], [code, key])
        assert.deepEqual(
          [error.code, error.outcome, error.retryable, error.details],
          [code, 'not-applied', false, typeof details === 'function' ? details(prepared) : details],
        )
        // Plain HTTP names the parts of its own requests.
        if (api === 'full') assert.equal(error.message, (await fails(call(subject.direct, prepared))).message)
      })
    }

    // The revision rises without a call, too: the plugin `auth` records the use of tokens.
    test('a future revision: REVISION_UNKNOWN', async () => {
      const watchOn = (db: Store): Promise<ConcordError> => fails(db.watch({ after: 2 ** 40 }).next())
      const [error, direct] = [await watchOn(subject.db), await watchOn(subject.direct)]
      const { revision } = await subject.direct.put('errors/later', 1)
      const { newest } = error.details as { newest: number }
      assert.deepEqual(
        [error.code, error.outcome, error.retryable, error.details],
        ['REVISION_UNKNOWN', 'not-applied', false, { field: 'after', newest }],
      )
      assert.ok(newest >= prepared.large && newest < revision, `found ${newest}`)
      if (api === 'full')
        assert.equal(
          error.message,
          direct.message.replace(new RegExp(`\\b${direct.details!['newest'] as number}\\b`), `${newest}`),
        )
    })
  })
}
