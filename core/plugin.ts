/**
 * The module `concord-kv/plugin`, which has everything of Concord that a third-party plugin may import. The file begins
 * with `optionsSchema` and `definePlugin`. Then it exports the contract, which is the types and functions through which
 * a plugin and its node work together. Last come helpers, which a plugin may use or ignore.
 *
 * These are the four main places in which a plugin can extend a node:
 * - Before a call, with hook functions that it registers in `setup`. They can check or change the call.
 * - After a change, also with hook functions. They observe what has been applied.
 * - In the replicated state machine, with its `slice`: code that applies the plugin's own writes on every member.
 * - Towards its users, with the service that `setup` returns, its `commands` for the command line, and its `methods`,
 *   which run in the caller's process.
 *
 * A type whose name ends in "Tap" describes a hook function. The guide is docs/plugins.md.
 */
// Every export here is public for ever. So a helper that only built-in plugins need is not exported here. It stays in
// core/base/, from which built-in plugins may import directly.
import './base/supported-node.cts'
import { checkDefinition } from './host/definition.ts'
import type { CallRequest } from './api/hook-events.ts'
import type { OptionsOfSchema } from './host/schema-types.ts'
import type { NoOptions, JsonSchema, OptionsSchema, Plugin, PluginDefinition } from './host/contract.ts'

/**
 * Wraps the JSON Schema of a plugin's options, and gives the options their TypeScript types. `Written`
 * describes the options as a user writes them in a config. `Full` describes them as `setup` gets them, with
 * the defaults filled in. If you pass no type arguments, both types are inferred from the schema.
 */
export function optionsSchema<
  Written extends object = never,
  Full = Written,
  const Json extends JsonSchema = JsonSchema,
>(
  json: Json,
): [Written] extends [never]
  ? OptionsSchema<OptionsOfSchema<Json, false>, OptionsOfSchema<Json, true>>
  : OptionsSchema<Written, Full>
export function optionsSchema(json: JsonSchema): OptionsSchema<never, never> | OptionsSchema<object> {
  return Object.freeze({ json })
}

/**
 * Makes a plugin: checks the definition and freezes it. Call it without type arguments.
 *
 * @throws `PLUGIN_INVALID` - the definition is invalid. For example, it has an unknown field, a bad name or version, or
 *   an `apiVersion` that this copy of Concord does not support. Names the field, what was found, what was expected.
 */
export function definePlugin<
  const N extends string,
  Written extends object = NoOptions,
  Full = Written,
  // TypeScript checks `operations` once before it has inferred what `setup` returns, and uses this default for that.
  // oxlint-disable-next-line typescript/no-explicit-any
  S = any,
  Command = never,
  Result = never,
  Settings = unknown,
  Ops = unknown,
>(
  definition: PluginDefinition<N, Written, Full, S, Command, Result, Settings, Ops>,
): Plugin<N, Written, Awaited<S>, Ops> {
  return checkDefinition(definition)
}

// Contract: the definition, and the context that `setup` gets
export { VERSION } from './base/version.ts'
export type * from './host/contract.ts'
export type * from './host/context-types.ts'
export type * from './api/membership-types.ts'
export type { OptionsOfSchema } from './host/schema-types.ts'
export type { MemberFigures, NodeFigures } from './node/figures.ts'
export type { Clock, Entropy, Timer } from './ports.ts'

// Contract: the store and its errors
export { ConcordError, AbortError } from './errors.ts'
export type { ErrorCode, ErrorOptions, Outcome } from './errors.ts'
export type * from './api/store.ts'
export type * from './api/types.ts'
export { parseGuard, withoutGuards } from './store/write/guard.ts'

// Contract: hooks
export type { CompressTap, CompressedBytes, MaybeCompressed, ValueCompressor } from './hooks/compressor.ts'
export type {
  AppliedTap,
  AuthorizeTap,
  HookHandle,
  PluginHooks,
  ReadTap,
  Rewritten,
  ReadTapOptions,
  TapOptions,
  TraceTap,
  WriteTap,
} from './hooks/hooks.ts'
export type {
  Access,
  AppliedBatch,
  Change,
  CallRequest,
  NodeEvents,
  Permission,
  ReadRequest,
  TracedCall,
  Write,
  WriteRequest,
} from './api/hook-events.ts'
/** The earlier name of `CallRequest`. */
export type DoorRequest = CallRequest

// Contract: operations, commands and HTTP routes
export type * from './host/verbs/plugin-command.ts'
export type { CheckResult, ChecksCall } from './host/verbs/plugin-checks.ts'
export { operation } from './host/operations/operation.ts'
export { operationRoute } from './host/routes/operation-route.ts'
export type * from './host/operations/operation.ts'
export {
  API_BASE,
  CONNECT_PATH,
  CONNECT_PROTOCOL,
  accessFor,
  answer,
  isAnswer,
} from './host/routes/routes.ts'
export type {
  AnswerParts,
  OfferedRoute,
  Route,
  RouteAnswer,
  RouteCall,
  RouteExample,
  RouteHeader,
  RoutePermission,
  RouteResponse,
} from './host/routes/routes.ts'
export type {
  IndexRange,
  KeyRange,
  ResponseMemory,
  ResultMemory,
  Scan,
  ScannedRecord,
  StatusReader,
  Touched,
} from './api/operations.ts'

// Contract: replicated state (slices, indexes, the change log, backups)
export type * from './host/restore/whole-state-types.ts'
export type * from './changes/types.ts'
export type * from './host/state/slice.ts'
export type { MemberRange, RestoreDone, StateRecord } from './machine/index.ts'
export { StateParser } from './machine/index.ts'

// Contract: telemetry and tracing
export { untraced } from './base/untraced.ts'
export { callerKey } from './store/caller-key.ts'
export type {
  PluginTelemetry,
  Published,
  RequestCode,
  TelemetryEvent,
  TelemetryEvents,
  TelemetryName,
} from './telemetry.ts'
export type { CallerTrace, FollowedCall, FollowedRequest, RequestStart, Tracer } from './tracing.ts'

// Helpers: checks of input, and hints for messages
export { didYouMeanOption, inShell, numberHint } from './base/hints.ts'
export { missingPackage } from './base/optional-package.ts'
export type { NeededPackage } from './host/needed-package.ts'
export { checkFields, describe, invalidArgument } from './base/arguments.ts'
export type { CheckFieldsOptions, InvalidArgumentOptions } from './base/arguments.ts'
export { optionsCheck } from './base/options.ts'
export type { OptionRule, OptionsShape } from './base/options.ts'

// Helpers: time and streams
export type * from './base/buffered-iterator.ts'
export { addAbortListener, removeAbortListener } from './base/abort-listeners.ts'
export { derivedStream } from './base/derived-stream.ts'
export { Listeners } from './base/listeners.ts'
export { LogThrottle } from './base/log-throttle.ts'
export { OneAtATime } from './base/one-at-a-time.ts'
export { Backoff, TimeSlice, sleep, withDeadline } from './base/time.ts'
export type { WaitOptions } from './base/time.ts'
export { Timetable, type TimetableRefusal } from './base/timetable.ts'
export { notingRevision } from './store/scan/view-revision.ts'

// Helpers: keys, values and text
export { getAsEntry, getManyAsEntries } from './store/entry-reads.ts'
export { isFromReadTap, isTransformRefusal } from './hooks/tap-errors.ts'
export { type ReadHooks, readHooksOf } from './store/read-hooks-of.ts'
export { fromJson, readJson, toJson } from './codec/tagged-json.ts'
export { compareKeys, deepEqualValues, encodeBody, openCompressed } from './codec/index.ts'
export type { Compression } from './codec/index.ts'
export { SELECTOR_LIMITS, compileGlob, compileRegex } from './base/key-patterns.ts'
export type { KeyGlob, KeyRegex, KeyRegexOptions } from './base/key-patterns.ts'
export { DryRun } from './store/write/dry-run.ts'
export { abridge, boundMessage, quote } from './base/quote.ts'
export { escapeLine } from './base/control-characters.ts'
export { decodeText, pemText, UndecodableText } from './base/text.ts'
export { dateIn } from './codec/iso-date.ts'

// Helpers: files
export { retryWhileBusy } from './base/busy-files.ts'
export { isDesktopFile } from './base/desktop-files.ts'
export { volumeSpace } from './base/volume-space.ts'
export { makeDirectory } from './base/make-directory.ts'
export type { DirectoryFunctions } from './base/make-directory.ts'
export type { RecordKind } from './hooks/builtin-records.ts'
