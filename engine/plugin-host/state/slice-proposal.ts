/**
 * Takes one command to a plugin's "slice", the code that every node runs to apply the plugin's commands, and returns
 * the slice's answer.
 *
 * Rate limits and cached values are written this way, so it has to be fast. If possible, the command is proposed
 * synchronously, and the caller's next call does not have to queue behind it. The answer has a single promise, which is
 * settled by hand. Passed through async functions, the answer of a command that has waited would take extra microtasks,
 * and later commands in the same log entry would be answered first.
 */
import { invalidArgument } from '../../../core/base/arguments.ts'
import { copyArgument } from '../../../core/codec/copy-argument.ts'
import { ConcordError } from '../../../core/errors.ts'
import { type SliceDone, encodeSlice } from '../../../core/machine/index.ts'
import { type Call, OPTIONS } from '../../calls/call-options.ts'
import type { ProposeOptions } from '../context-types.ts'
import { isNonArrayObject } from '../definition-checks.ts'
import { explainIfRetired, registerSlice, spaceOfActiveSlice } from './slice-registration.ts'
import { type EncodeCommand, headerOf } from './space-proposals.ts'
import type { SpaceWriter } from './space-writers.ts'

const PROPOSE_OPTIONS: ReadonlySet<string> = new Set([...OPTIONS.write, 'freesMemory', 'version'])

interface CheckedCommand {
  readonly version: number
  readonly call: Call
}

/** Resolves with what the slice's `apply` returned. Never throws. */
export function proposeToSlice(writer: SpaceWriter, body: unknown, options?: ProposeOptions) {
  const step = writer.beginStep()
  const { promise, resolve, reject } = Promise.withResolvers<unknown>()
  const succeed = ({ answer }: SliceDone): void => {
    writer.authority?.proposed()
    step?.done()
    resolve(answer)
  }
  const fail = (error: unknown): void => {
    step?.failed()
    reject(error)
  }
  try {
    const { version, call } = checkCommand(writer, options)
    const readySpace = writer.tryWithoutWaiting(spaceOfActiveSlice(writer.parts, version))
    const isDirect = canProposeDirectly(writer, call)
    // The plugin may change the object after this call, so copy it unless it is encoded before the call returns.
    const command = readySpace !== undefined && isDirect ? body : copyArgument(body)
    const proposeTo = (space: number): void => {
      const encode: EncodeCommand = (bytes, origin, maxBytes) =>
        encodeSlice(bytes, headerOf(space, call, origin), version, command, maxBytes)
      const result = isDirect
        ? writer.proposeAs<SliceDone>(undefined, call, step, encode)
        : writer.propose<SliceDone>(call, step, encode)
      result.then(succeed, (error: unknown) => fail(explainIfRetired(writer.parts, error)))
    }
    if (readySpace !== undefined) proposeTo(readySpace)
    else inTurn(writer, { version, call }, proposeTo).catch(fail)
  } catch (error) {
    fail(error)
  }
  step?.returnedAs(promise)
  return promise
}

/** Calls `proposeTo` when the earlier writes have been proposed, and the slice is registered. */
async function inTurn(writer: SpaceWriter, command: CheckedCommand, proposeTo: (space: number) => void) {
  const { version, call } = command
  const earlierCalls = writer.waitForEarlierCalls()
  if (earlierCalls !== undefined) await earlierCalls
  const space = spaceOfActiveSlice(writer.parts, version) ?? registerSlice(writer, version, call)
  // Await even if the slice is active already. A `put` awaits `waitForSpace` at this point, and without the same
  // delay this command could overtake a `put` that was called earlier.
  proposeTo(await writer.afterEarlierWrites(version, space))
}

function checkCommand(writer: SpaceWriter, options: ProposeOptions | undefined): CheckedCommand {
  const { plugin, log, sliceVersion: lowest } = writer.parts
  if (lowest === undefined) throw new ConcordError('PLUGIN_INVALID', `plugin "${plugin}" has no slice`)
  const call: Call & { freesMemory?: true } = writer.checkOptions(callOptionsOf(options), PROPOSE_OPTIONS)
  if (options?.freesMemory === true) call.freesMemory = true
  if (options?.version === undefined) return { version: lowest, call }
  const { version } = options
  const highest = log().machine.slices.get(plugin)!.version
  if (Number.isInteger(version) && version >= lowest && version <= highest) return { version, call }
  throw invalidArgument('version', version, `a version of the slice, from ${lowest} to ${highest}`, {
    code: 'PLUGIN_INVALID',
    prefix: `plugin "${plugin}": propose`,
  })
}

/**
 * Whether proposing the command encodes it at once, and only once. Only these can delay or repeat the encoding: a
 * request id, a guard (a condition that the caller attaches to its writes), a check of permissions, or an earlier
 * write that is postponed.
 */
function canProposeDirectly({ authority }: SpaceWriter, { requestId, guard }: Call): boolean {
  const admission = authority?.backend.admission
  if (admission === undefined || requestId !== undefined || guard !== undefined) return false
  return !admission.authorizes && admission.postponedWrites.isIdle
}

/**
 * Returns the options of a slice's command that `checkOptions` has to see. Returns undefined if there are none besides
 * `freesMemory` and `version`, which `checkCommand` reads itself. That saves a slow merge with the default options.
 */
function callOptionsOf(options: ProposeOptions | undefined): ProposeOptions | undefined {
  if (!isNonArrayObject(options)) return options
  for (const name in options) if (name !== 'freesMemory' && name !== 'version') return options
  return undefined
}
