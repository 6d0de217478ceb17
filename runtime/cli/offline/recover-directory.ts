/**
 * Rewrites a data directory for `concord recover`. A cluster that has lost the majority of its members for good can
 * accept no more writes. Recovery turns one surviving node into the only member of a new cluster with the same data.
 *
 * This directory may hold the last copy of the data, so the old files are not changed in place:
 * 1. `write` builds a complete new data directory in `recovering/`, with a snapshot of the state and an empty log. The
 *    node keeps its name, but gets a new "incarnation", which makes its id differ from that of the old member.
 * 2. `verify` reads the new directory back.
 * 3. `swap` moves the old files to `before-<id of the new cluster>/`, and the new files into their place.
 *
 * A node does not start on this data without the file `identity.json`, which says who the directory belongs to. `swap`
 * moves the old file away first, and moves the new file in last. So after an interruption, no node can start on a
 * mixture of old and new files. Running the command again then finishes the swap.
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
  /** The index of the last log entry that the new snapshot covers. */
  readonly index: number
  /** The store's revision, which grows with each change. Null if a plugin that the state needs is missing here. */
  readonly revision: number | null
  /** Where the old data is. */
  readonly before: string
}

const buildingDir = (dir: string): string => join(dir, 'recovering')
const beforeDir = (dir: string, clusterId: string): string => join(dir, `before-${clusterId}`)

/**
 * Returns the index, term and times of the last log entry in the directory, and the cluster's members at that point.
 * The values come from the first of these that exists:
 * 1. The log entries after the newest snapshot.
 * 2. The newest snapshot.
 * 3. `founding`, the part of the identity that says how the cluster was created.
 */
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

/**
 * Carries out the three steps of a recovery. `examined` has the contents of the directory, including the `machine`,
 * which is the store's state in memory. The directory must be locked, and `examined` must be free of problems.
 */
export async function recoverDirectory(dir: string, examined: Examined): Promise<Recovered> {
  const { content, loaded, log } = examined
  const machine = loaded?.machine
  assert(content !== undefined && log !== undefined, 'identity and log were read before the recovery')
  assert(machine !== undefined && machine !== null, 'the state was read completely before the recovery')
  const building = buildingDir(dir)
  const old = endOfLog(examined)
  // The revision is a counter that grows with each change. The lost members may have got further than this node, and
  // clients may have seen their revisions. Skip far ahead, so that no such number is used again for another change.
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

/**
 * Fills the empty `storage` with the identity of a new cluster, a snapshot of `machine`, and a log that begins after
 * the snapshot.
 *
 * @param old the end of the old log.
 * @param term the number of the latest election, carried over from the old directory.
 * @param wallMark relates this machine's clock to the cluster's time. It is carried over too.
 */
async function write(
  storage: FileStorage,
  machine: Machine,
  old: SnapshotMeta,
  { term, wallMark }: HardState,
): Promise<void> {
  const { identity, log, snapshots } = storage
  const { name, incarnation } = identity
  const { clock, entropy } = systemPorts
  // Open the new, empty log. `recover` is the log's normal first step, and has nothing to do with `concord recover`.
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
    // List the ids of all old members as removed, including this node's old id, so that none can join with its old
    // data. A node that starts with an empty directory has a new id, and can join.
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

/** Returns the address that the node had in the old cluster. The node keeps it until it announces another one. */
function addressOf({ members }: Membership, name: string): string {
  return Object.values(members).find((member) => member.name === name)?.address ?? ''
}

/** Reads the new directory back, because it is about to replace the only remaining data. */
async function verify(building: string, machine: Machine): Promise<void> {
  const { loaded, problems } = await examine(building, async () => [...machine.slices.values()])
  if (problems[0] !== undefined) throw problems[0]
  assert(loaded?.state?.hash === stateHash(machine), 'the recovered directory has the intended state')
}

/**
 * Finishes a recovery that was interrupted during `swap`. Returns undefined if there is nothing to finish.
 *
 * @param slices loads the code with which plugins apply their data, which is needed to check the result.
 */
export async function resumeRecovery(
  dir: string,
  slices: () => Promise<readonly Slice[]>,
): Promise<Recovered | undefined> {
  const building = buildingDir(dir)
  if (!(await exists(identityPath(dir)))) {
    // If `recovering/` has no identity either, `dir` is not a data directory, so touch nothing in it.
    return (await exists(identityPath(building))) ? swap(dir, await slices()) : undefined
  }
  // `identity.json` is in place, so a swap has either not begun or done its last rename. In both cases, a `recovering/`
  // that an interrupted attempt has left is no longer needed.
  await retryWhileBusy(() => rm(building, { recursive: true, force: true }))
  return undefined
}

/**
 * Returns the renames of a swap, in order. The first takes `identity.json` away and the last puts the new one in place,
 * so that no node starts in between. The file at `latestIdentityPath` holds later changes to `identity.json`, so it
 * moves too.
 */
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

/** Moves the old files away and the new files in, and checks the result. Can be run again after an interruption. */
async function swap(dir: string, slices: readonly Slice[]): Promise<Recovered> {
  const building = buildingDir(dir)
  const fresh = await readIdentity(nodeDisk, building)
  assert(fresh !== undefined, 'the replacement directory is complete')
  const { clusterId } = fresh.identity
  const before = beforeDir(dir, clusterId)
  await nodeDisk.makeDir(before)
  for (const [from, to] of steps(dir, before)) {
    // Skip a rename that an interrupted run has already done, or for which there is no file.
    if ((await exists(to)) || !(await exists(from))) continue
    await nodeDisk.rename(from, to)
    for (const folder of [dir, before, building]) await nodeDisk.syncDir(folder)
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
