/**
 * The keys of those members of stores that only Concord uses. They are symbols, so that users do not find them on `db`, and
 * registered ones, because two copies of the package may share a node.
 */

// Of every store.
export const INVOKE = Symbol.for('concord.invoke')
export const INVOKE_PLUGIN = Symbol.for('concord.invokePlugin')
export const INVOKE_METHOD = Symbol.for('concord.invokeMethod')
export const IS_BUILTIN_METHOD = Symbol.for('concord.isBuiltinMethod')
export const CALLER_KEY = Symbol.for('concord.callerKey')

// Of a store on a node in this thread.
export const KEY_LOCKS = Symbol.for('concord.keyLocks')
export const CONTEXT = Symbol.for('concord.storeContext')
export const READ_HOOKS = Symbol.for('concord.readHooks')

// Of the node itself.
export const CONTROL = Symbol.for('concord.control')

// Of a client, for the command line.
export const BATCH_LIMIT = Symbol.for('concord.batchLimit')
export const CLUSTER_ID = Symbol.for('concord.clusterId')
export const DESCRIBE_VERBS = Symbol.for('concord.describeVerbs')
export const DISCONNECT = Symbol.for('concord.disconnect')
export const RUN_COMMAND = Symbol.for('concord.runCommand')
