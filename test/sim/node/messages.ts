/**
 * Applications that publish and subscribe, in the process of every node. Each subscriber must get exactly the applied
 * messages of its channels.
 *
 * A subscription resumes with `after` when its process restarts. It may have a gap only after `onMissed`, and that only
 * if a fault or the retention may have deleted changes.
 */
import { ConcordError } from '../../../core/errors.ts'
import type { OpenNode } from '../../../runtime/lifecycle/embedded-node.ts'
import { Violation } from '../raft/invariants.ts'
import { mayBeGone } from './change-reader.ts'
import { attempt, fail, log, type Member, running, type SimulatedCluster, streamOf } from './cluster.ts'
import type { Message } from './message-checker.ts'
import { passes } from './passing.ts'

const CHANNELS = ['a/1', 'a/2', 'b'] as const
/** As prefixes. The first stands for one channel, and is subscribed to by its name. */
const PATTERNS = ['a/1', 'a/', ''] as const
const END_MS = 60_000

/** The applications are paused and killed with the process of their node. */
export function startMessages(cluster: SimulatedCluster, member: Member, db: OpenNode): void {
  const { messages, counters } = cluster
  const { process } = member.computer
  if (messages === undefined || messages.isOver || process === undefined) return
  const name = `${member.name}.${counters.restarts}`
  const random = streamOf(cluster, `messages:${name}`)
  const sleep = (ms: number): Promise<void> => new Promise((resolve) => void process.clock.after(ms, resolve))
  const check = (step: () => void): void => void (process.isAlive && attempt(cluster, step))

  const publish = async (message: Message): Promise<void> => {
    const text = message.join(' ')
    try {
      const timeoutMs = random.chance(0.2) ? 300 : 10_000
      const { revision } = await stores[timeoutMs].publish(random.pick(CHANNELS), message)
      counters.messagesPublished++
      check(() => messages.acknowledge(text, revision, !mayBeGone(cluster) && counters.restores === 0))
    } catch (error) {
      if (!ConcordError.is(error)) return fail(cluster, error)
      log(cluster, `message ${text}: ${error.code}, ${error.outcome}`)
      if (error.outcome === 'not-applied') check(() => messages.refuse(text))
    }
  }
  // Only the messages of one store share a call.
  const stores = { 300: db.with({ timeoutMs: 300 }), 10_000: db.with({ timeoutMs: 10_000 }) }
  const keepPublishing = async (): Promise<void> => {
    for (let number = 0; !cluster.isHealed; await sleep(random.exponential(150)))
      for (let left = 1 + random.below(4); left > 0; left--) void publish([name, ++number])
  }

  const subscribe = async (prefix: string): Promise<void> => {
    const id = `${member.name} ${prefix}`
    const reader = messages.readers.get(id) ?? { position: undefined }
    messages.readers.set(id, reader)
    const slowMs = random.chance(0.3) ? random.scaled(1, 200) : 0
    const onMessage = (message: Message, { revision }: { readonly revision: number }): unknown => {
      check(() => {
        const expected = messages.next(prefix, reader.position!)
        if (expected?.revision !== revision || expected.text !== message.join(' ')) {
          const found = `${id} gets ${message.join(' ')} at ${revision} after ${reader.position}`
          throw new Violation('subscribers get each message', `${found}, expected ${expected?.revision}`)
        }
        reader.position = revision
        counters.messagesReceived++
      })
      return slowMs > 0 && !cluster.isHealed ? sleep(random.between(0, slowMs)) : undefined
    }
    const onMissed = ({ after, revision }: { readonly after: number; readonly revision: number }): void =>
      check(() => {
        const skipped = messages.next(prefix, reader.position!)?.revision ?? Infinity
        if (!mayBeGone(cluster) || skipped <= after || revision <= after)
          throw new Violation('messages are kept', `${id} has missed those from ${after} to ${revision}`)
        reader.position = revision
        counters.messagesMissed++
      })
    const options = { after: reader.position, onMissed, onError: (error: unknown) => fail(cluster, error) }
    const { floor } = cluster
    const subscription = await db.subscribe(prefix === PATTERNS[0] ? prefix : { prefix }, onMessage, options)
    if (reader.position === undefined && subscription.revision < floor)
      fail(cluster, new Violation('real time', `${id} starts at ${subscription.revision}, below ${floor}`))
    reader.position ??= subscription.revision
  }
  const persist = (prefix: string): Promise<unknown> =>
    subscribe(prefix).catch((error: unknown) =>
      ConcordError.is(error) && error.code !== 'REVISION_UNKNOWN'
        ? sleep(200).then(() => persist(prefix))
        : fail(cluster, error),
    )

  void keepPublishing()
  for (const prefix of PATTERNS) void sleep(random.between(0, 500)).then(() => persist(prefix))
}

/** In a repaired cluster, every subscriber gets the last message. */
export async function endMessages(cluster: SimulatedCluster): Promise<void> {
  const { messages } = cluster
  if (messages === undefined) return
  const behind = (): string[] =>
    running(cluster).flatMap(({ name }) =>
      PATTERNS.flatMap((prefix) => {
        const position = messages.readers.get(`${name} ${prefix}`)?.position
        const isDone = position !== undefined && messages.next(prefix, position) === undefined
        return isDone ? [] : `${name} "${prefix}" at ${position}`
      }),
    )
  if (!(await passes(cluster, END_MS, () => behind().length === 0)))
    throw new Violation('subscribers catch up', behind().join(', '))
  messages.isOver = true
}
