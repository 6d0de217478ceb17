// Malformed backup files; endless run: `npm run fuzz -- --only backup`.
//
// A plain or encrypted file is damaged as it is, or it is written with a damaged header or state, so that its checksums
// agree. Each must be refused as damaged, as too new or for an unknown key, or be read with all its values. A file that was
// damaged after it was written must not be read with other contents.

import assert from 'node:assert/strict'
import { ConcordError } from '../../../core/errors.ts'
import { usersKeys } from '../../../plugins/backup/format/contents.ts'
import type { Header } from '../../../plugins/backup/format/header.ts'
import { Keyring } from '../../../plugins/backup/format/keyring.ts'
import { FileCipher, keyIdOf } from '../../../plugins/backup/format/encryption.ts'
import { readBackup } from '../../../plugins/backup/format/read-file.ts'
import { backupFile } from '../../../plugins/backup/format/write-file.ts'
import { damagedBytes, damagedJson, refuses } from '../../support/damage.ts'
import { c, Log, snapshotBytes } from '../../support/machine.ts'
import type { Random, RandomInteger } from '../../support/seeds.ts'

const KEY = 'k'.repeat(43)
const SALT = '00'.repeat(16)
const REFUSALS: readonly string[] = ['CORRUPTED', 'UNSUPPORTED', 'INVALID_ARGUMENT']

const log = new Log()
log.commit(
  c.put('a', 'one'),
  c.put('b', { list: [1, 2n, new Date(0)] }),
  c.put('clé', null, { ttlMs: 50_000 }),
)
const state = snapshotBytes(log.machine)
const keyring = new Keyring({ key: KEY, oldKeys: [] })
const plain: Header = {
  ...{
    concordBackup: 1,
    node: 'n1',
    version: '1.0.0',
    createdMs: 1,
    revision: 3,
    clusterTime: 1000,
    wallTime: 1,
  },
  ...{
    keys: 3,
    cluster: 'c',
    clusterName: 'prod',
    formerClusters: ['b'],
    stateFormat: 1,
    spaces: { auth: 16 },
  },
}
const encrypted: Header = { ...plain, encryption: { keyId: keyIdOf(KEY), salt: SALT } }

async function* inPieces(bytes: Buffer, below?: RandomInteger): AsyncGenerator<Buffer> {
  for (let at = 0; at < bytes.length;) yield bytes.subarray(at, (at += 1 + (below?.(400) ?? bytes.length)))
}

async function written(header: Header, bytes: Buffer, isEncrypted: boolean): Promise<Buffer> {
  const cipher = isEncrypted ? new FileCipher(KEY, SALT) : undefined
  const pieces: Buffer[] = []
  for await (const piece of backupFile(header, inPieces(bytes), { level: 1, cipher })) pieces.push(piece)
  return Buffer.concat(pieces)
}

async function read(file: Buffer, below: RandomInteger): Promise<unknown> {
  const { header, state: found } = await readBackup(inPieces(file, below), keyring)
  // Listings, restores and retention use these fields without further checks.
  const { spaces, clusterName, formerClusters = [], stateFormat = 1, createdMs } = header
  assert.ok(Object.values(spaces).every(Number.isFinite) && Number.isFinite(stateFormat))
  assert.ok([clusterName ?? '', ...formerClusters].every((text) => typeof text === 'string'))
  assert.ok(new Date(createdMs).toISOString())
  const records: unknown[] = []
  for await (const { key, value, expiresAt } of usersKeys(header, found))
    records.push({ key, value, expiresAt })
  return { header, records }
}

/** Damages one file and reads it. Resolves with true if it was refused. */
export async function fuzzOnce(random: Random): Promise<boolean> {
  const below = (n: number): number => Math.floor(random() * n)
  const isEncrypted = below(2) === 0
  const header = isEncrypted ? encrypted : plain
  const part = (['file', 'header', 'state'] as const)[below(3)]
  const valid = await written(
    part === 'header' ? (JSON.parse(damagedJson(header, below)) as Header) : header,
    part === 'state' ? damagedBytes(state, below) : state,
    isEncrypted,
  )
  const file = part === 'file' ? damagedBytes(valid, below) : valid
  const check = async (): Promise<void> => {
    const found = await read(file, below)
    if (part === 'file') assert.deepEqual(found, await read(valid, below))
  }
  return refuses(file, check, (error) => ConcordError.is(error) && REFUSALS.includes(error.code))
}
