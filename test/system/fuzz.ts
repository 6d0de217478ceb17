/**
 * `npm run fuzz`: invalid bytes for every decoder, a second for each in turn. Input that is neither refused
 * correctly nor read and written back unchanged ends the run, with exit code 1 and the seed.
 */
import { parseArgs } from 'node:util'
import { fuzzOnce as fuzzChanges } from '../engine/change-log/fuzz.ts'
import { fuzzOnce as fuzzCodec } from '../core/codec/fuzz.ts'
import { fuzzOnce as fuzzMachine } from '../core/machine/fuzz.ts'
import { fuzzOnce as fuzzJson } from '../core/codec/json-fuzz.ts'
import { fuzzOnce as fuzzState } from '../core/machine/snapshot-fuzz.ts'
import { fuzzOnce as fuzzCalls } from '../engine/raft-driver/fuzz.ts'
import { fuzzOnce as fuzzBackup } from '../plugins/backup/fuzz.ts'
import { Log } from '../support/machine.ts'
import { notes } from '../core/machine/workload.ts'
import { type Direction, fuzz as fuzzProtocol } from '../runtime/protocol/fuzz.ts'
import { fuzz as fuzzStorage } from '../runtime/storage/fuzz.ts'
import { fuzzOnce as fuzzTransport } from '../runtime/transport/fuzz.ts'
import { seeded } from '../support/seeds.ts'

const TURN_MS = 1000

/** Fuzzes from a seed until `more` returns false; resolves with the number of cases. */
type Fuzzer = (seed: number, more: () => boolean) => Promise<number>

const FUZZERS: Readonly<Record<string, Fuzzer>> = {
  answers: ofProtocol('answers'),
  backup: inTurns(() => fuzzBackup),
  calls: inTurns(() => fuzzCalls),
  changes: inTurns(() => fuzzChanges),
  codec: inTurns(() => fuzzCodec),
  json: inTurns(() => fuzzJson),
  machine: inTurns(() => {
    const log = new Log([notes])
    return (random) => fuzzMachine(log, random)
  }),
  requests: ofProtocol('requests'),
  state: inTurns(() => fuzzState),
  storage: fuzzStorage,
  transport: inTurns(() => fuzzTransport),
}

function ofProtocol(direction: Direction): Fuzzer {
  return async (seed, more) => (await fuzzProtocol(direction, seed, more)).cases
}

/** One that draws all of its cases from one seed. */
function inTurns(start: () => (random: () => number) => unknown): Fuzzer {
  return async (seed, more) => {
    const once = start()
    const random = seeded(seed)
    let cases = 0
    for (; more(); cases++) await once(random)
    return cases
  }
}

const USAGE = `npm run fuzz --
  --seconds N    default 60
  --seed S       default: from the clock
  --only A,B     some of ${Object.keys(FUZZERS).join(', ')}`

const { values } = parseArgs({
  options: {
    seconds: { type: 'string', default: '60' },
    seed: { type: 'string', default: String(Date.now() % 1_000_000_000) },
    only: { type: 'string' },
    help: { type: 'boolean', default: false },
  },
})
if (values.help) {
  console.log(USAGE)
  process.exit(0)
}
const names = values.only?.split(',') ?? Object.keys(FUZZERS)
const endMs = performance.now() + 1000 * Number(values.seconds)
const counts = new Map(names.map((name) => [name, 0]))
for (let seed = Number(values.seed); performance.now() < endMs; seed += 1_000_000) {
  for (const name of names) {
    const untilMs = performance.now() + TURN_MS
    const fuzzer = FUZZERS[name]
    if (fuzzer === undefined) throw new RangeError(`${name}: there are ${Object.keys(FUZZERS).join(', ')}`)
    try {
      const cases = await fuzzer(seed, () => performance.now() < untilMs)
      counts.set(name, counts.get(name)! + cases)
    } catch (error) {
      throw new Error(`--only ${name} --seed ${seed}`, { cause: error })
    }
  }
}
for (const [name, count] of counts) console.log(`${name}: ${count} cases, none wrong`)
