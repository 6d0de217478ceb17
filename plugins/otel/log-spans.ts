/**
 * Shows in a trace where a write has spent its time. Writes are gathered into batches, and each batch becomes one
 * entry of the cluster's log. The entry is committed when a quorum (a majority of the voting nodes) has it on disk.
 * Each step on that way gets a span:
 *
 *   concord.raft.forward     A follower sends the write to the leader.
 *   concord.raft.batch       The leader waits until the entry is committed.
 *   concord.raft.replicate   One follower stores the entry. This span is a child of the batch's span.
 *   concord.raft.fsync       This node writes entries to its own disk.
 *   concord.raft.apply       This node applies the entry to its data.
 *
 * The node emits an event when a step has ended, and this file creates the span shortly afterwards, with times in the
 * past. A step gets a span only if it contains a traced write, which is a write whose call has a recorded span.
 *
 * One step serves many writes, but a span can belong to only one trace. Suppose that the traced writes A, B and C
 * share a batch. The batch's span goes into A's trace, with links to A, B and C. B and C each get a copy in their own
 * trace, with a link to the span in A's trace. The span `forward` is copied in the same way. The spans `replicate`,
 * `fsync` and `apply` appear only in A's trace.
 */
import type { Attributes, Context as TraceContext, Link, SpanContext } from '@opentelemetry/api'
import type { Clock, Context, TelemetryEvents, Timer } from '../../engine/plugin.ts'
import type { Api } from './packages.ts'
import { parseTraceparent } from './propagation.ts'
import { hasProvider, type SpanSource } from './provider.ts'

/** The SDK keeps at most this many links of a span. */
const MAX_LINKS = 128
/**
 * How far the estimate in `#wallMs` may be from the wall clock before it is corrected, in milliseconds. A larger
 * difference means that the machine was suspended, or that the wall clock was set.
 */
const DRIFT_MS = 5

interface Step {
  readonly name: string
  readonly durationMs: number
  /** The traced writes in the step. Each is a W3C `traceparent` string, which has the ids of a trace and of a span. */
  readonly traces: readonly string[]
  readonly attributes: Attributes
  /** True if each write gets a span for this step in its own trace. */
  readonly isInEachTrace: boolean
  /** Called with the ids of the span in the first write's trace, when that span has been created. */
  readonly onSpan?: (span: SpanContext) => void
}

/**
 * Converts a time to OpenTelemetry's format. It is rounded to whole microseconds, because Zipkin rejects a whole
 * report if one time in it has a fraction of a microsecond.
 */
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
  /** The log entries with indexes from `#untracedFrom` to `#untracedTo` are on disk, and contain no traced write. */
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

  /** Subscribes to the node's events. They are ignored while the process has no tracer provider to record spans. */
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

  /**
   * Updates the range of untraced entries after this node has written log entries to disk. The listeners for commit,
   * replication and apply ignore the entries in this range, because those entries get no spans.
   *
   * Suppose that the range is 5 to 7:
   *
   * - After the untraced entries 8 and 9, which adjoin it, the range is 5 to 9.
   * - After the untraced entries 20 and 21, which do not adjoin it, the range is 20 to 21.
   * - After entries that contain a traced write, the range is empty.
   *
   * @param entries the number of entries that were written.
   */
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

  /** Notes the present time as the end of the step, and queues the creation of its spans. */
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
    for (const parent of others) {
      this.#span(name, parent, { startTime, endTime, links: [{ context: span }], attributes: about })
    }
  }

  /** Creates a finished span as a child of `parent`, and returns its ids. */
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

  /**
   * Estimates the wall clock to a fraction of a millisecond, by adding an offset to the finer monotonic clock. Whole
   * milliseconds are too coarse, because an entry is applied within a few microseconds.
   */
  #wallMs(): number {
    const monotonicMs = this.#clock.monotonicMs()
    const wallMs = this.#clock.wallMs()
    if (Math.abs(monotonicMs + this.#wallOffsetMs - wallMs) > DRIFT_MS)
      this.#wallOffsetMs = wallMs - monotonicMs
    return monotonicMs + this.#wallOffsetMs
  }
}

/** How many spans of committed batches are remembered. A follower that acknowledges an older batch gets no span. */
const MAX_BATCHES = 256
/** Maximum number of acknowledgements that wait for the commit of their entry. */
const MAX_EARLY = 256

/** A follower's confirmation that it has the entry `index` on disk. */
interface Acknowledgement extends Pick<
  TelemetryEvents['log.replicate'],
  'follower' | 'index' | 'durationMs'
> {
  /** When the acknowledgement arrived, in milliseconds since 1970. */
  readonly endTime: number
}

/**
 * Pairs each follower's acknowledgement with the span of its batch, which is to be the parent of the follower's span.
 * The batch's span is created only when a quorum has the entry, so there are two cases:
 *
 * - A follower that is part of the quorum acknowledges before the span exists. Its acknowledgement waits in `#early`.
 * - A slower follower acknowledges afterwards, and the span is looked up in `#batches`.
 */
class ReplicationSpans {
  readonly #add: (batch: SpanContext, acknowledged: Acknowledgement) => void
  /** Acknowledgements of entries that are not committed yet. */
  #early: Acknowledgement[] = []
  /** The spans of the latest committed batches, by the index of their entry. */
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
 * Collects the tasks that create spans, and runs them in bursts. Creating a span right after another one is several
 * times faster than creating it between other work of the node.
 */
class DeferredWork {
  readonly #clock: Clock
  #waiting: (() => void)[] = []
  #timer: Timer | undefined

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /** Queues a task for the next burst. Tasks run in the order in which they were added. */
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
