/**
 * Spans for the steps of a write in the log: forwarding to the leader (`concord.raft.forward`), commit in a batch
 * with other writes (`concord.raft.batch`), storage on the disk of each follower (`concord.raft.replicate`) and of
 * the node itself (`concord.raft.fsync`), and application (`concord.raft.apply`). Each span is created shortly after
 * its step has ended, from an event of the node, and only if a write in it is recorded.
 *
 * One step serves many writes. Its span belongs to the trace of the first write, with links to all of them. Each
 * other write has its own spans for forwarding and batch, with a link to the first one's, so that every trace is
 * complete.
 */
import type { Attributes, Context as TraceContext, Link, SpanContext } from '@opentelemetry/api'
import type { Clock, Context, TelemetryEvents, Timer } from '../../engine/plugin.ts'
import type { Api } from './packages.ts'
import { parseTraceparent } from './propagation.ts'
import { hasProvider, type SpanSource } from './provider.ts'

/** The SDK keeps at most this many links of a span. */
const MAX_LINKS = 128
/**
 * Maximum difference between the wall clock and its estimate, in milliseconds. A larger one means that the two clocks
 * have diverged: the machine was suspended, or the wall clock was set.
 */
const DRIFT_MS = 5

interface Step {
  readonly name: string
  readonly durationMs: number
  readonly traces: readonly string[]
  readonly attributes: Attributes
  /** True if each write gets a span for this step in its own trace. */
  readonly isInEachTrace: boolean
  /** Called with the span context when the span has been created. */
  readonly onSpan?: (span: SpanContext) => void
}

/** In whole microseconds: Zipkin rejects a whole report if one time has a fraction. */
function timeOf(wallMs: number): [seconds: number, nanoseconds: number] {
  const micros = Math.round(wallMs * 1000)
  return [Math.floor(micros / 1e6), (micros % 1e6) * 1000]
}

export class LogSpans {
  readonly #api: Api
  readonly #tracer: SpanSource
  readonly #clock: Clock
  readonly #node: { readonly name: string }
  readonly #replication: ReplicationSpans
  readonly #deferred: DeferredWork
  /** Wall clock minus monotonic clock, in milliseconds. */
  #wallOffsetMs = 0
  /** Entries from `#untracedFrom` to `#untracedTo` are on disk, and contain no recorded write. */
  #untracedFrom = 0
  #untracedTo = -1

  constructor(api: Api, tracer: SpanSource, clock: Clock, node: { readonly name: string }) {
    this.#api = api
    this.#tracer = tracer
    this.#clock = clock
    this.#node = node
    this.#deferred = new DeferredWork(clock)
    this.#replication = new ReplicationSpans((batch, { follower, index, durationMs, endTime }) => {
      const attributes = { 'concord.follower': follower, 'concord.index': index, 'concord.node': node.name }
      const times = { startTime: endTime - durationMs, endTime }
      this.#span('concord.raft.replicate', batch, { ...times, links: [], attributes })
    })
  }

  listen(ctx: Context): void {
    const { telemetry } = ctx
    ctx.onClose(this.#deferred.flush)
    telemetry.on('log.forward', (event) => {
      if (!hasProvider(this.#api)) return
      const { traces, durationMs, leader, isTaken } = event
      const attributes = { 'concord.leader': leader, 'concord.is_taken': isTaken }
      this.#add({ name: 'concord.raft.forward', durationMs, traces, attributes, isInEachTrace: true })
    })
    telemetry.on('log.commit', (event) => {
      if (this.#isUntraced(event.index) || !hasProvider(this.#api)) return
      const { traces, durationMs, index, term, bytes } = event
      const attributes = { 'concord.index': index, 'concord.term': term, 'concord.bytes': bytes }
      this.#add({
        name: 'concord.raft.batch',
        durationMs,
        traces,
        attributes,
        isInEachTrace: true,
        onSpan: (batch) => this.#replication.committed(index, batch),
      })
    })
    telemetry.on('log.replicate', (event) => {
      if (this.#isUntraced(event.index) || !hasProvider(this.#api)) return
      const reached = { ...event, endTime: this.#wallMs() }
      this.#deferred.add(() => this.#replication.acknowledged(reached))
    })
    telemetry.on('log.append', (event) => {
      if (!hasProvider(this.#api)) return
      const { traces, durationMs, entries, lastIndex, bytes } = event
      this.#appended(entries, lastIndex, traces)
      const attributes = { 'concord.index': lastIndex, 'concord.entries': entries, 'concord.bytes': bytes }
      this.#add({ name: 'concord.raft.fsync', durationMs, traces, attributes, isInEachTrace: false })
    })
    telemetry.on('operation.apply', (event) => {
      if (event.replay || this.#isUntraced(event.index) || !hasProvider(this.#api)) return
      const { traces, durationMs, index, commands } = event
      const attributes = { 'concord.index': index, 'concord.commands': commands }
      this.#add({ name: 'concord.raft.apply', durationMs, traces, attributes, isInEachTrace: false })
    })
  }

  /** Finding traces requires reading every command of an entry, so entries without any are remembered. */
  #appended(entries: number, lastIndex: number, traces: readonly string[]): void {
    if (entries === 0) return
    const first = lastIndex - entries + 1
    const isNext = first >= this.#untracedFrom && first <= this.#untracedTo + 1
    if (traces.length > 0) this.#untracedFrom = lastIndex + 1
    else if (!isNext) this.#untracedFrom = first
    this.#untracedTo = lastIndex
  }

  #isUntraced(index: number): boolean {
    return index >= this.#untracedFrom && index <= this.#untracedTo
  }

  #add(step: Step): void {
    if (step.traces.length === 0) return
    const endTime = this.#wallMs()
    this.#deferred.add(() => this.#createSpans(step, endTime))
  }

  #createSpans({ name, durationMs, traces, attributes, isInEachTrace, onSpan }: Step, endTime: number): void {
    const writes = traces.flatMap((trace) => parseTraceparent(trace) ?? [])
    const [first, ...others] = writes
    if (first === undefined) return
    const startTime = endTime - durationMs
    const about = { ...attributes, 'concord.writes': writes.length, 'concord.node': this.#node.name }
    const links = writes.slice(0, MAX_LINKS).map((context) => ({ context }))
    const span = this.#span(name, first, { startTime, endTime, links, attributes: about })
    onSpan?.(span)
    if (!isInEachTrace) return
    for (const other of others) {
      this.#span(name, other, { startTime, endTime, links: [{ context: span }], attributes: about })
    }
  }

  #span(
    name: string,
    parent: SpanContext,
    {
      startTime,
      endTime,
      ...about
    }: { startTime: number; endTime: number; links: Link[]; attributes: Attributes },
  ): SpanContext {
    const { ROOT_CONTEXT, trace } = this.#api
    const within: TraceContext = trace.setSpanContext(ROOT_CONTEXT, parent)
    const span = this.#tracer.startSpan(name, { ...about, startTime: timeOf(startTime) }, within)
    span.end(timeOf(endTime))
    return span.spanContext()
  }

  /** The wall clock with fractions of a millisecond: an entry is applied within a few microseconds. */
  #wallMs(): number {
    const monotonicMs = this.#clock.monotonicMs()
    const wallMs = this.#clock.wallMs()
    if (Math.abs(monotonicMs + this.#wallOffsetMs - wallMs) > DRIFT_MS)
      this.#wallOffsetMs = wallMs - monotonicMs
    return monotonicMs + this.#wallOffsetMs
  }
}

/** Maximum number of batches that are tracked. A follower that is further behind gets no span. */
const MAX_BATCHES = 256
/** Maximum number of acknowledgements that wait for the commit of their entry. */
const MAX_EARLY = 256

interface Acknowledgement extends Pick<
  TelemetryEvents['log.replicate'],
  'follower' | 'index' | 'durationMs'
> {
  /** By the wall clock. */
  readonly endTime: number
}

/**
 * Creates a child span of a batch for each follower, which ends when the follower has the batch on disk. The batch is
 * committed, and its span created, as soon as a quorum has it; slower followers get their spans later.
 */
class ReplicationSpans {
  readonly #add: (batch: SpanContext, acknowledged: Acknowledgement) => void
  /** Acknowledgements of entries that are not committed yet. */
  #early: Acknowledgement[] = []
  /** By the index of the entry. */
  readonly #batches = new Map<number, SpanContext>()

  constructor(add: (batch: SpanContext, acknowledgement: Acknowledgement) => void) {
    this.#add = add
  }

  acknowledged(acknowledgement: Acknowledgement): void {
    const batch = this.#batches.get(acknowledgement.index)
    if (batch !== undefined) return this.#add(batch, acknowledgement)
    this.#early.push(acknowledgement)
    if (this.#early.length > MAX_EARLY) this.#early.shift()
  }

  committed(index: number, batch: SpanContext): void {
    for (const acknowledgement of this.#early)
      if (acknowledgement.index === index) this.#add(batch, acknowledgement)
    this.#early = this.#early.filter((acknowledgement) => acknowledgement.index > index)
    this.#batches.set(index, batch)
    if (this.#batches.size > MAX_BATCHES) this.#batches.delete(this.#batches.keys().next().value!)
  }
}

/** Maximum time for which work waits, in milliseconds. */
const GATHER_MS = 100
/** Maximum number of tasks in a burst. */
const MAX_TASKS = 512

/**
 * Collects work that can wait, and runs it in bursts: creating a span takes several times as long between other work
 * of the node as right after another span.
 */
class DeferredWork {
  readonly #clock: Clock
  #waiting: (() => void)[] = []
  #timer: Timer | undefined

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /** Runs the work in the order in which it was added. */
  add(work: () => void): void {
    this.#waiting.push(work)
    if (this.#waiting.length >= MAX_TASKS) this.flush()
    else this.#timer ??= this.#clock.after(GATHER_MS, this.flush)
  }

  readonly flush = (): void => {
    this.#clock.cancel(this.#timer)
    this.#timer = undefined
    const waiting = this.#waiting
    this.#waiting = []
    for (const work of waiting) work()
  }
}
