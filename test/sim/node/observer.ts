/**
 * The plugin on every node: it reports to the checks what the node applies, and has a slice that may throw.
 */
import { parseMessageKey } from '../../../engine/helpers/message-keys.ts'
import { MalformedError } from '../../../core/codec/bytes.ts'
import type { AppliedBatch } from '../../../core/api/hook-events.ts'
import type { AnyDefinition } from '../../../engine/plugin-host/definition.ts'
import { type ChangeLog, type WholeState, definePlugin } from '../../../engine/plugin.ts'
import { observeApplied } from '../../support/coordination/observations.ts'
import { observeSchedule } from '../../support/coordination/schedule-observations.ts'
import { Violation } from '../raft/invariants.ts'
import { isPastItsLife } from './call.ts'
import { readChanges } from './change-reader.ts'
import { textOf, type ReportedChange, reportedChangeOf } from './history.ts'
import { checkBadges } from './indexed.ts'
import type { Message } from './message-checker.ts'
import { attempt, type Member, log, type SimulatedCluster } from './cluster.ts'

/** The service of the plugin. */
export interface Observer {
  propose(number: number): Promise<unknown>
  readonly changes: ChangeLog
  readonly state: WholeState
}

export const observerOf = (cluster: SimulatedCluster, member: Member): AnyDefinition =>
  definePlugin({
    name: 'observer',
    version: '1.0.0',
    apiVersion: 1,
    slice: {
      version: 1,
      apply: (space, number: number) => {
        const count = (space.get<number>('count') ?? 0) + 1
        space.put('count', count)
        if (member.hasBug) breakDown(member)
        if (number % 4 === 0) throw new Error('a bug that all nodes have')
        space.put(`number ${count % 5}`, number)
        return count
      },
    },
    setup: (ctx): Observer => {
      ctx.hooks.applied.tap((batch) => attempt(cluster, () => hear(cluster, member.name, batch)))
      ctx.hooks.applied.tap(({ changes }) => member.busyLoop?.chargeFor(changes))
      ctx.keepChanges({ retainBytes: cluster.profile.retainBytes })
      ctx.onReady(() => readChanges(cluster, member, ctx as never))
      ctx.on('leader', (event) => hearOfLeader(cluster, member.name, event))
      return { propose: (number) => ctx.slice.propose(number), changes: ctx.changes, state: ctx.state }
    },
  }) as unknown as AnyDefinition

function breakDown(member: Member): never {
  member.hasBug = false
  member.isBroken = true
  throw new MalformedError('a value that is damaged on one node alone', 0)
}

function hearOfLeader(
  cluster: SimulatedCluster,
  name: string,
  {
    leader,
    term,
    isSelf,
  }: { readonly leader: string | null; readonly term: number; readonly isSelf: boolean },
): void {
  log(cluster, `${name} knows ${leader} as leader of ${term}`)
  if (!isSelf || cluster.leader === `${name} ${term}`) return
  cluster.leader = `${name} ${term}`
  cluster.counters.leaderChanges++
}

/** Records the changes of one entry, revision by revision. */
function hear(cluster: SimulatedCluster, name: string, batch: AppliedBatch): void {
  const { changes, replay, clusterTime } = batch
  if (cluster.coordination) for (const applied of observeApplied(batch)) cluster.coordination.observe(applied)
  if (cluster.coordination) for (const each of observeSchedule(batch)) cluster.schedule.observe(each)
  if (replay) cluster.counters.replayedBatches++
  for (let at = 0; at < changes.length;) {
    const { revision, key: first, value } = changes[at]!
    // A message is a put and a delete, and no part of the history of keys.
    if (parseMessageKey(first) !== undefined) {
      cluster.messages!.apply(revision, first, value as [Message])
      at += 2
      continue
    }
    const sameRevision: ReportedChange[] = []
    for (; changes[at]?.revision === revision; at++) {
      const { type, key, previous, expiresAt } = changes[at]!
      sameRevision.push(reportedChangeOf(changes[at]!))
      if (type !== 'expire') continue
      if (!replay) cluster.counters.expired++
      if (expiresAt === undefined || expiresAt > clusterTime)
        throw new Violation('nothing expires early', `${name}: ${key} at ${clusterTime}`)
      checkExpiry(cluster, textOf(previous))
    }
    cluster.history.report(name, revision, sameRevision)
    checkBadges(cluster, name, revision)
  }
}

/**
 * Cluster time follows the clocks of the leaders, and is no faster; over a restart of all nodes it follows
 * the wall clocks, however different they are, if none was set.
 */
function checkExpiry(cluster: SimulatedCluster, value: string): void {
  const { simulation, profile, counters, lives } = cluster
  const life = lives.get(value)
  const mayBeSet = counters.restarts > profile.nodes && counters['wall-step'] > 0
  if (life === undefined || mayBeSet || isPastItsLife(cluster, value)) return
  const lived = simulation.now - life.fromMs
  throw new Violation('nothing expires early', `${value} after ${lived} of ${life.ttlMs} ms`)
}
