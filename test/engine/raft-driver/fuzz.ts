// Malformed calls between members, and malformed answers; endless run: `npm run fuzz -- --only calls`.
//
// A valid message of every kind is damaged, in its bytes or in one field. It must be refused with a MalformedError, be
// read as the refusal of the other member, or be decoded. What is decoded must be encoded to bytes that decode to the same.

import assert from 'node:assert/strict'
import { inspect } from 'node:util'
import { MalformedError } from '../../../core/codec/bytes.ts'
import { ConcordError } from '../../../core/errors.ts'
import { decodeHistory, encodeHistory } from '../../../engine/raft-driver/peers/history-message.ts'
import * as join from '../../../engine/raft-driver/peers/join-messages.ts'
import * as answers from '../../../engine/raft-driver/peers/peer-answers.ts'
import { decodeCall, encodeCall, type PeerCall } from '../../../engine/raft-driver/peers/peer-calls.ts'
import { decodeMessage, encodeMessage } from '../../../engine/raft-driver/peers/value-message.ts'
import { damagedBytes, damagedValue, refuses } from '../../support/damage.ts'
import { pick, type Random } from '../../support/seeds.ts'

const node = { name: 'n1', incarnation: 'a', address: 'n1:4100' }
const founding = { id: 'c', by: node, attempt: 1, members: [node, node], foundedAt: 5, awaitsState: true }
const presence = {
  id: 'n1/a',
  term: 2,
  run: 1,
  sequence: 9,
  zone: 'z',
  isLeaving: false,
  chosen: ['n2/b'],
  readyMs: 5,
}
const state = {
  ...{ term: 2, commitIndex: 9, appliedIndex: 9, lastIndex: 9, snapshotIndex: 0, revision: 4, wallMs: 1 },
  ...{ role: 'leader', ready: true, version: '1.0.0', maxApplyVersion: 4, compactedRevision: 0 },
  stateHash: { hash: 'ab', index: 9 },
  urls: { http: 'http://n1' },
  plugins: ['compression', 'http'],
  valuePlugins: ['compression'],
  reports: { autopilot: { zone: 'z' } },
  memory: { quotaBytes: 1, heapQuotaBytes: 1, capacityBytes: 1 },
}
const piece = Buffer.from('piece')
const refusal = new ConcordError('NOT_LEADER', 'not the leader')

const calls: { readonly [Kind in PeerCall['kind']]: Omit<PeerCall & { kind: Kind }, 'kind'> } = {
  place: { id: { term: 3, origin: 2 ** 50, number: 2 ** 50 + 1 }, datas: [piece, piece] },
  findPlaced: { id: { term: 3, origin: 2 ** 50, number: 2 ** 50 + 1 } },
  lag: {},
  read: { level: 'strong' },
  expire: { keys: [{ space: 0, key: 'clé' }] },
  operate: {
    operation: { kind: 'remove', member: 'n2/b' },
    permissions: { space: 9, key: 'epoch', revision: 3 },
  },
  hash: { member: 'n1/a', index: 300, hash: 'ab' },
  state: {},
  presence: { presence },
  askPresence: { chosen: ['n1/a'] },
  settings: { values: { batch: 500 } },
  slice: { name: 'query', version: 1 },
  sliceSettings: { name: 'query', settings: '{}', isForCommand: true },
  retired: { index: 7 },
  changes: { through: 300, offset: 0 },
}

interface Sample {
  readonly value: unknown
  readonly encode: (value: never) => Uint8Array
  readonly decode: (bytes: Uint8Array) => unknown
}

const samplesOf = (encode: Sample['encode'], decode: Sample['decode'], ...values: unknown[]): Sample[] =>
  values.map((value) => ({ value, encode, decode }))

const samples: readonly Sample[] = [
  ...samplesOf(encodeCall, decodeCall, ...Object.entries(calls).map(([kind, call]) => ({ kind, ...call })), {
    kind: 'operate',
    operation: { kind: 'transfer', to: null },
  }),
  ...samplesOf(answers.encodePlaced, answers.decodePlaced, { index: 300, term: 2 }),
  ...samplesOf(answers.encodeLag, answers.decodeLag, 0.5),
  ...samplesOf(answers.encodePoint, answers.decodePoint, { index: 300, clusterTime: 1.5 }),
  ...samplesOf(answers.encodeAdminResult, answers.decodeAdminResult, { leader: 'n1/a', member: 'n2/b' }),
  ...samplesOf(answers.encodeState, answers.decodeState, state),
  ...samplesOf(answers.encodePresenceAnswer, answers.decodePresence, presence),
  ...samplesOf(answers.encodePresenceAnswer, answers.decodeVerdict, {
    term: 2,
    canVote: true,
    mayGo: false,
    chosen: [],
  }),
  ...samplesOf(answers.encodeObjection, answers.decodeObjection, 'it lacks the slice'),
  ...samplesOf(answers.encodeChanges, answers.decodeChanges, {
    after: 1,
    revision: 2,
    index: 3,
    term: 1,
    sizeBytes: 5,
    clusterTime: 1,
    piece,
  }),
  ...samplesOf(
    answers.encodeRefusal,
    (bytes) => [answers.isUnknownCall(bytes), answers.decodeLag(bytes)],
    refusal,
  ),
  ...samplesOf(
    join.encodeJoinRequest,
    join.decodeJoinRequest,
    { kind: 'who' },
    ...['accept', 'witness', 'founded', 'welcome'].map((kind) => ({ kind, founding, node })),
    { kind: 'join', node, passedOn: true },
  ),
  ...samplesOf(join.encodeAnswer, join.decodeNodeInfo, {
    ...node,
    founding,
    clusterId: 'c',
    canWitness: true,
  }),
  ...samplesOf(join.encodeAnswer, join.decodeJoin, { founding }),
  ...samplesOf(join.encodeError, join.decodeConfirmation, refusal),
  ...samplesOf(encodeHistory, decodeHistory, [
    { id: 'n1/a', entry: { index: 3, term: 1 }, run: 'r', runs: [['q', 'r']] },
    {
      id: 'n2/b',
      entry: { index: 3, term: 1 },
      run: 's',
      runs: [],
      versions: { applyVersion: 7, slices: [['hall', 2]] },
    },
  ]),
  ...samplesOf(
    (value) => encodeMessage('standing', value),
    (bytes) => decodeMessage('standing', bytes),
    'removing',
  ),
]
const corpus = samples.map(({ value, encode }) => Buffer.from(encode(value as never)))

/** Damages one message and decodes it. Resolves with true if it was refused. */
export function fuzzOnce(random: Random): Promise<boolean> {
  const below = (n: number): number => Math.floor(random() * n)
  const { value, encode, decode } = pick(below, samples)
  const ofField = below(2) === 0 ? encodedIfPossible(encode, damagedValue(value, below)) : undefined
  const bytes = ofField ?? damagedBytes(encode(value as never), below, corpus)
  const read = (): void => {
    const found = decode(bytes)
    if (value === refusal) return
    assert.deepEqual(decode(encode(withoutUndefined(found) as never)), found)
    // A node waits until its clock has reached the time of an answer, and expires keys by it.
    assert.ok(Number.isFinite((Object(found) as { clusterTime?: number }).clusterTime ?? 0))
  }
  return refuses(bytes, read, (error) => error instanceof MalformedError || ConcordError.is(error))
}

function encodedIfPossible(encode: Sample['encode'], value: unknown): Uint8Array | undefined {
  // Writers expect finite numbers.
  if (inspect(value, { depth: null }).includes('Infinity')) return undefined
  try {
    return encode(value as never)
  } catch {
    return undefined
  }
}

const withoutUndefined = (value: unknown): unknown =>
  value?.constructor === Object
    ? Object.fromEntries(Object.entries(value).filter(([, one]) => one !== undefined))
    : value
