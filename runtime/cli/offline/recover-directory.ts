/**
 * How `concord recover` changes a data directory. It first writes the complete new contents to `recovering/`: a node
 * of a new incarnation, the only founder of a new cluster, with a snapshot of the state at a revision that none of the
 * lost members can have reached. Then they replace the old contents, which are kept in `before-<id>/`.
 *
 * After an interruption at any point, the directory is either unchanged, or has no identity and does not start until
 * the command is run again and finishes the work.
 */
import { rm, stat } from 'node:fs/promises'
import { join } from 'node:path'
import { retryWhileBusy } from '../../../engine/helpers/busy-files.ts'
import { assert } from '../../../core/base/assert.ts'
import type { Machine, Slice } from '../../../core/machine/index.ts'
import { LATER_REVISIONS, snapshotSource, stateHash } from '../../../core/machine/index.ts'
import { idOf } from '../../../engine/helpers/address.ts'
import { beginning, startOfLog } from '../../../engine/node/initial-state.ts'
import { addRemoved, type HardState, type Membership, type SnapshotMeta } from '../../../core/raft/index.ts'
import { nodeDisk } from '../../storage/file/disk.ts'
import { readIdentity } from '../../storage/file/identity-files.ts'
import { identityPath, latestIdentityPath, logDir, snapshotDir } from '../../storage/file/layout.ts'
import { type FileStorage, openFileStorage } from '../../storage/file/storage.ts'
import { systemPorts } from '../../system/system-ports.ts'
import { type Examined, examine } from './examine.ts'

const CHUNK_BYTES = 64 * 1024

export interface Recovered {
  readonly dir: string
  readonly node: string
  readonly clusterId: string
  readonly previousClusterId: string
  readonly index: number
  /** Revision of the store; null when a plugin that its state needs is missing here. */
  readonly revision: number | null
  /** Where the old data is. */
  readonly before: string
}

const buildingDir = (dir: string): string => join(dir, 'recovering')
const beforeDir = (dir: string, clusterId: string): string => join(dir, `before-${clusterId}`)

/** The end of the log in this directory: position and times of the last entry, and the membership at that point. */
export function endOfLog({ content, snapshots, log }: Examined): SnapshotMeta {
  const newest = snapshots.at(-1)
  const { clusterId, founding } = content!.identity
  const start = startOfLog(newest?.meta, beginning(clusterId === '' ? null : founding))
  const entries = (log?.image.entries ?? []).filter(({ index }) => index > start.index)
  const last = entries.at(-1)
  const membership = entries.findLast((entry) => entry.membership !== undefined)?.membership
  const { index, term, clusterTime, wallTime } = last ?? start
  return { index, term, clusterTime, wallTime, membership: membership ?? start.membership }
}

/** The directory must be locked, and `examined` free of problems. */
export async function recoverDirectory(dir: string, examined: Examined): Promise<Recovered> {
  const { content, loaded, log } = examined
  const machine = loaded?.machine
  assert(content !== undefined && log !== undefined, 'identity and log were read before the recovery')
  assert(machine !== undefined && machine !== null, 'the state was read completely before the recovery')
  const building = buildingDir(dir)
  const old = endOfLog(examined)
  machine.revision += LATER_REVISIONS
  const storage = await openFileStorage({ dir: building, name: content.identity.name, ...systemPorts })
  let isWhole = false
  try {
    await write(storage, machine, old, log.image.hardState)
    isWhole = true
  } finally {
    await storage.close(isWhole)
  }
  await verify(building, machine)
  return swap(dir, [...machine.slices.values()])
}

async function write(
  storage: FileStorage,
  machine: Machine,
  old: SnapshotMeta,
  { term, wallMark }: HardState,
): Promise<void> {
  const { identity, log, snapshots } = storage
  const { name, incarnation } = identity
  const { clock, entropy } = systemPorts
  await log.recover(0)
  const address = addressOf(old.membership, name)
  const self = { name, incarnation, address }
  const founding = { id: entropy.id(), by: self, attempt: 1, members: [self], foundedAt: clock.wallMs() }
  await identity.update({ clusterId: founding.id, founding })
  const id = idOf(identity)
  const membership: Membership = {
    voters: [id],
    outgoing: [],
    learners: [],
    members: { [id]: self },
    // Includes the old id of this node: no member of the old cluster may ever join the new one.
    removed: addRemoved(old.membership.removed, Object.keys(old.membership.members)),
  }
  const { appliedIndex, appliedTerm, clusterTime, wallTime } = machine
  const meta = { index: appliedIndex, term: appliedTerm, clusterTime, wallTime, membership }
  const source = snapshotSource(machine)
  const writer = await snapshots.create(meta)
  for (let chunk = source.next(CHUNK_BYTES); chunk !== undefined; chunk = source.next(CHUNK_BYTES)) {
    await writer.write(chunk)
  }
  await writer.commit()
  await log.reset(meta, { term: Math.max(term, appliedTerm), votedFor: null, wallMark })
}

/** The node keeps the address of its old incarnation until it announces another one. */
function addressOf({ members }: Membership, name: string): string {
  return Object.values(members).find((member) => member.name === name)?.address ?? ''
}

/** Reads the new directory back, because it is about to replace the only remaining data. */
async function verify(building: string, machine: Machine): Promise<void> {
  const { loaded, problems } = await examine(building, async () => [...machine.slices.values()])
  if (problems[0] !== undefined) throw problems[0]
  assert(loaded?.state?.hash === stateHash(machine), 'the recovered directory has the intended state')
}

/** Finishes a recovery that was interrupted after the old identity was moved; undefined when there is none. */
export async function resumeRecovery(
  dir: string,
  slices: () => Promise<readonly Slice[]>,
): Promise<Recovered | undefined> {
  const building = buildingDir(dir)
  if (!(await exists(identityPath(dir)))) {
    // Without either identity this is not a data directory, and nothing in it is ours.
    return (await exists(identityPath(building))) ? swap(dir, await slices()) : undefined
  }
  // Left by an attempt that changed nothing, or by one that was interrupted before this last step.
  await retryWhileBusy(() => rm(building, { recursive: true, force: true }))
  return undefined
}

/** The order matters: from the first step to the last the directory has no identity, so no node starts on it. */
export function steps(dir: string, before: string): readonly (readonly [from: string, to: string])[] {
  const building = buildingDir(dir)
  return [
    [identityPath(dir), identityPath(before)],
    [latestIdentityPath(dir), latestIdentityPath(before)],
    [snapshotDir(dir), snapshotDir(before)],
    [snapshotDir(building), snapshotDir(dir)],
    [logDir(dir), logDir(before)],
    [logDir(building), logDir(dir)],
    [latestIdentityPath(building), latestIdentityPath(dir)],
    [identityPath(building), identityPath(dir)],
  ]
}

async function swap(dir: string, slices: readonly Slice[]): Promise<Recovered> {
  const building = buildingDir(dir)
  const fresh = await readIdentity(nodeDisk, building)
  assert(fresh !== undefined, 'the replacement directory is complete')
  const { clusterId } = fresh.identity
  const before = beforeDir(dir, clusterId)
  await nodeDisk.makeDir(before)
  for (const [from, to] of steps(dir, before)) {
    if ((await exists(to)) || !(await exists(from))) continue
    await nodeDisk.rename(from, to)
    for (const each of [dir, before, building]) await nodeDisk.syncDir(each)
  }
  await retryWhileBusy(() => rm(building, { recursive: true, force: true }))
  const [old, examined] = await Promise.all([
    readIdentity(nodeDisk, before),
    examine(dir, async () => slices),
  ])
  const problem = examined.problems[0]
  if (problem !== undefined) throw problem
  return {
    dir,
    node: idOf(fresh.identity),
    clusterId,
    previousClusterId: old!.identity.clusterId,
    index: examined.snapshots.at(-1)!.meta.index,
    revision: examined.loaded?.state?.revision ?? null,
    before,
  }
}

const exists = (path: string): Promise<boolean> =>
  stat(path).then(
    () => true,
    (error: NodeJS.ErrnoException) => {
      if (error.code === 'ENOENT') return false
      throw error
    },
  )
