/** The interface of the machine for the running node, the store and the test kit. */
export { apply, type Applied, guardHolds } from './apply.ts'
export type { Command, Compare, Guard, HashTable, Header, Op } from './command.ts'
export {
  appendCommand,
  encodeBatch,
  encodeDelete,
  encodeExpire,
  encodeHashes,
  encodeIncrement,
  encodePut,
  encodeRestore,
  encodeSettings,
  encodeSlice,
  encodeSliceRegister,
  encodeSliceRetire,
  encodeSpace,
  encodeTouch,
  encodeTxn,
  sharedHeader,
} from './encode.ts'
export { encodeInto, encodeUnder } from './command-bytes.ts'
export { bareCommand, largeValuesIn, withValues } from './command-values.ts'
export { callOf, checkSupported, decodeCommand, decodeCommands, restoreIn } from './decode.ts'
export { kindsIn, tracesIn, tracesInAll } from './entry-contents.ts'
export {
  type Keyspace,
  aboutAt,
  bytesAt,
  countKeys,
  dueAt,
  expiresAt,
  find,
  findRecord,
  keyAt,
  openAt,
  openedBytesAt,
  recordAt,
  revisionAt,
  scan,
  valueAt,
} from './keyspace.ts'
export {
  FACTS,
  type Machine,
  USERS,
  collectDue,
  createMachine,
  memoryOf,
  nextDue,
  pluginSpace,
  spaceOf,
  stateHash,
} from './machine.ts'
export {
  type MemoryUse,
  addUse,
  growthBy,
  memoryUse,
  memoryUseOfRecord,
  memoryUseOfSpace,
  noUse,
} from './memory-use.ts'
export { add } from './ops.ts'
export { type RecordedBatch, RecordedReader } from './recorded.ts'
export { Recorder } from './recorder.ts'
export { findRequest } from './requests.ts'
export {
  CONTINUED_REVISIONS_VERSION,
  RESTORED_OBSERVERS_VERSION,
  RESTORE_VERSION,
  type Restored,
  restoring,
  restoringIn,
} from './restore.ts'
export { MAX_REVISION, type RestorePlan, STAGED_PREFIX } from './restore-plan.ts'
export type * from './result.ts'
export { BUFFER_VERSION, DEFAULT_SETTINGS, SETTING_BOUNDS, type Settings, checkSettings } from './settings.ts'
export type { Slice, SliceMeta } from './slice.ts'
export type { SliceFailure, SliceHistory } from './slice-failure.ts'
export { RecordedHistory, type SliceRecord, encodeSliceRecord } from './slice-records.ts'
export type { SliceSpace } from './slice-space.ts'
export { StateParser, type StateRecord } from './read-state.ts'
export { snapshotLoader } from './snapshot-loader.ts'
export { snapshotSource } from './snapshot-source.ts'
export { UnknownCommand, UnsupportedByThisNode } from './unsupported.ts'
export { type Budget, type Reader, createBudget, dropReader } from './read-snapshot.ts'
export { duplicateKeys, indexOf, indexesOf } from './indexes.ts'
export { startOfLast } from './last-keys.ts'
export { type MemberRange, termRanges } from './lookup.ts'
export type { FoundEntries, IndexDefinition, MemberIndex } from './member-index.ts'
export type { RawRecord } from './values.ts'
export { type RecordSink, type View, type ViewOptions, openView, recordOf } from './view.ts'
