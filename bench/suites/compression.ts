/**
 * The benefit and the cost of compression: for values of several kinds and each algorithm, the remaining size and the
 * CPU time per megabyte; puts of small values with and without the plugin; and the latency of durable puts while ten
 * large values are being compressed.
 */
import * as zlib from 'node:zlib'
import { compressSync } from '../../plugins/compression/algorithms.ts'
import type { Config } from '../../runtime/index.ts'
import { samples } from '../compression/samples.ts'
import { type Latency, latencies } from '../latencies.ts'
import { interleave, threadMicros } from '../measure.ts'
import { operations } from '../operations.ts'
import { compare } from '../ratios.ts'
import { objects, openSubject, strings, type Subject } from '../subject.ts'
import { merge, type Suite, type SuiteResult } from '../suite.ts'

/** The lowest level that compresses, the default, and the highest, with one between them if there is one. */
const LEVELS = { zstd: [1, 3, 9, 22], gzip: [1, 6, 9], brotli: [0, 4, 11] } as const
const READ = {
  zstd: (data: Uint8Array) => zlib.zstdDecompressSync(data),
  gzip: (data: Uint8Array) => zlib.gunzipSync(data),
  brotli: (data: Uint8Array) => zlib.brotliDecompressSync(data),
} as const
/** zlib is gzip with a shorter header. */
type Measured = keyof typeof LEVELS
const MEGABYTE = 1e6
const LARGE_AT_A_TIME = 10
const LARGE_BYTES = 1024 * 1024
const ON: Config = { plugins: { compression: true } }

export const compressionSuite: Suite = async ({ plan, quick }, say) => {
  const results: SuiteResult[] = []
  const facts: Record<string, number> = {}
  for (const [kind, values] of Object.entries(samples())) {
    say(kind)
    for (const [algorithm, levels] of Object.entries(LEVELS) as [Measured, readonly number[]][]) {
      for (const level of levels) {
        const about = `${kind}, ${algorithm} ${level}`
        Object.assign(facts, gainAndCost(about, algorithm, level, values, quick ? 0 : plan.roundMs / 4))
      }
    }
  }
  results.push({ measured: [], ratios: [], facts })

  await using stack = new AsyncDisposableStack()
  // To detect a difference of a hundredth, this needs more rounds than other suites.
  const patient = { ...plan, rounds: quick ? plan.rounds : plan.rounds * 3 }
  for (const records of [strings(100), objects()]) {
    say(`put ${records.kind}, 256 callers`)
    const open = (kind: string, config?: Config): Promise<Subject> =>
      openSubject(stack, 'memory', { ...records, kind: `${records.kind}, ${kind}` }, config)
    const [off, on] = [await open('no plugins'), await open('compression', ON)]
    const cases = [off, on].map((subject) => operations.put(subject, 256))
    const measured = await interleave(cases, patient)
    const compared = { of: cases[1]!.id, against: cases[0]!.id }
    const id = `put ${records.kind}: compression / no plugins`
    results.push({
      measured,
      ratios: compare(measured, [
        { id, ...compared },
        { id: `${id}, CPU`, ...compared, by: 'cpu' },
      ]),
    })
  }
  say('put, while ten values of 1 MiB are being compressed')
  results.push({ measured: [], ratios: [], latencies: await besideLarge(stack, quick ? 100 : 5000) })
  return merge(results)
}

/** Measures the CPU time of this thread, which does all the work here. */
function gainAndCost(
  about: string,
  algorithm: Measured,
  level: number,
  values: readonly Uint8Array[],
  leastMs: number,
): Record<string, number> {
  const small = values.map((value) => compressSync({ algorithm, level }, value))
  const before = sum(values)
  const after = sum(small.map((data, at) => data ?? values[at]!))
  const compressMicros = timeOf(leastMs, () => {
    for (const value of values) compressSync({ algorithm, level }, value)
  })
  const packed = small.filter((data) => data !== undefined)
  const readMicros = timeOf(leastMs, () => {
    for (const data of packed) READ[algorithm](data)
  })
  return {
    [`${about}: % left`]: (after / before) * 100,
    [`${about}: ms per MB written`]: (compressMicros / 1000 / before) * MEGABYTE,
    [`${about}: ms per MB read`]: (readMicros / 1000 / before) * MEGABYTE,
  }
}

const sum = (all: readonly Uint8Array[]): number => all.reduce((bytes, { length }) => bytes + length, 0)

/** CPU time of one run, in microseconds. */
function timeOf(leastMs: number, run: () => void): number {
  const begunAt = threadMicros()
  let runs = 0
  do {
    run()
    runs++
  } while (threadMicros() - begunAt < leastMs * 1000)
  return (threadMicros() - begunAt) / runs
}

/** Latency of one caller's durable puts, alone and while the thread pool compresses large values. */
async function besideLarge(stack: AsyncDisposableStack, calls: number): Promise<Record<string, Latency>> {
  const subject = await openSubject(stack, 'fsync', strings(100), ON)
  const compression = subject.db.plugin('compression')
  const [value] = samples()['JSON, 64 KiB']!
  const large = new Uint8Array(LARGE_BYTES).map((_, at) => value![at % value!.length]! ^ (at >> 16))
  const each = operations.put(subject, 1)
  const alone = await latencies(each, calls)
  let isOver = false
  const busy = Array.from({ length: LARGE_AT_A_TIME }, async () => {
    while (!isOver) await compression.compress(large)
  })
  const beside = await latencies(each, calls)
  isOver = true
  await Promise.all(busy)
  return { [each.id]: alone, [`${each.id}, beside ten values being compressed`]: beside }
}
