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
import { retireCommand } from '../../../core/base/hints.ts'
import { copyArgument } from '../../../core/codec/copy-argument.ts'
import { ConcordError } from '../../../core/errors.ts'
import { type SliceDone, encodeSlice } from '../../../core/machine/index.ts'
import { type Call, OPTIONS } from '../../calls/call-options.ts'
import type { ProposeOptions } from '../context-types.ts'
import { isNonArrayObject } from '../definition-checks.ts'
import { type SpaceParts, spaceOfActiveSlice } from './space-parts.ts'
import { type EncodeCommand, headerOf } from './space-proposals.ts'
import type { SpaceWriter } from './space-writer.ts'

const PROPOSE_OPTIONS: ReadonlySet<string> = new Set([...OPTIONS.write, 'freesMemory', 'version'])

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
    const readySpace = spaceOfActiveSlice(writer.parts, version)
    const isNow = readySpace !== undefined && writer.canProposeNow()
    const isDirect = canProposeDirectly(writer, call)
    // The plugin may change the object after this call, so copy it unless it is encoded before the call returns.
    const command = isNow && isDirect ? body : copyArgument(body)
    const proposeTo = (space: number): void => {
      const encode: EncodeCommand = (bytes, origin, maxBytes) =>
        encodeSlice(bytes, headerOf(space, call, origin), version, command, maxBytes)
      const result = isDirect
        ? writer.proposeAs<SliceDone>(undefined, call, step, encode)
        : writer.propose<SliceDone>(call, step, encode)
      result.then(succeed, (error: unknown) => fail(explainIfRetired(writer.parts, error)))
    }
    if (isNow) proposeTo(readySpace)
    else writer.whenSliceIsReady(version, call, proposeTo).catch(fail)
  } catch (error) {
    fail(error)
  }
  step?.returnedAs(promise)
  return promise
}

function checkCommand(writer: SpaceWriter, options: ProposeOptions | undefined) {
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
  if (authority === undefined || requestId !== undefined || guard !== undefined) return false
  const { admission, writeState } = authority.backend
  return !admission.authorizes && writeState.postponedWrites.isIdle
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

/**
 * Gives a `SLICE_MISSING` error a message that says what to do, and returns other errors unchanged. The slice was
 * active when the command was proposed, so it must have been retired (taken out of the replicated state) since. The
 * error is retryable, because a retry registers the slice again.
 */
function explainIfRetired({ plugin, host }: SpaceParts, error: unknown): unknown {
  if (!ConcordError.is(error) || error.code !== 'SLICE_MISSING') return error
  return new ConcordError(
    'SLICE_MISSING',
    `plugin "${plugin}": its slice was retired before the command could be applied; nothing was applied. ` +
      `Call again to bring the slice back. To remove it for good, run "${retireCommand(plugin, host?.dataDir)}" and turn it off: plugins: { '${plugin}': false }`,
    { retryable: true, details: { ...error.details, plugin }, cause: error },
  )
}
