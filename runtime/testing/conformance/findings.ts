/**
 * The findings of `pluginConformance`: which rule of the plugin API is broken, and how, as text for the
 * plugin's author.
 */

/**
 * Names a rule that `pluginConformance` checks:
 * - `definition`: `definePlugin` accepts the definition.
 * - `options`: the schema of the options compiles, describes every option, refuses unknown options, and
 *   accepts its own defaults.
 * - `verbs`: each subcommand begins with the plugin's name, and has a summary.
 * - `routes`: each HTTP route is complete, and the plugin `http` can compile the schemas of its requests.
 * - `lifecycle`: `setup` and the functions for `onReady`, `onDrain` and `onClose` finish in time, and do not
 *   fail.
 * - `window`: no hook function that observes the node throws, returns a promise or is slow.
 * - `exercise`: the test's function `exercise` succeeds.
 * - `left-behind`: no timers, handles, listeners or globals remain after the plugin has closed.
 * - `again`: the plugin can be opened again in the same process.
 * - `shared`: two nodes in one process share none of the plugin's state.
 * - `slice-total`: the slice's `apply` and `change` return a result for every input.
 * - `slice-deterministic`: the same commands always give the same state and the same results.
 * - `slice-snapshot`: the commands also give the same state and results when the state was loaded from a
 *   snapshot.
 * - `slice-stored-values`: a slice with `storedValues` reads no field of a value.
 * - `values`: every `get` of a key returns the same value, and the `read` hook undoes any wrapping by the
 *   `write` hook.
 * - `every-member`: a plugin that transforms values declares `everyMember`.
 * - `beside`: every built-in plugin works beside the plugin.
 * - `client`: whatever works in the node's process also works through a client.
 * - `cluster`: three nodes agree with each other, also after a restart.
 * - `release`: while a release that changes the settings is rolled out or back, every process reads the
 *   values that were written. No process does less than its own config says, such as storing a value
 *   unencrypted.
 */
export type ConformanceRule =
  | 'definition'
  | 'options'
  | 'verbs'
  | 'routes'
  | 'lifecycle'
  | 'window'
  | 'exercise'
  | 'left-behind'
  | 'again'
  | 'shared'
  | 'slice-total'
  | 'slice-deterministic'
  | 'slice-snapshot'
  | 'slice-stored-values'
  | 'values'
  | 'every-member'
  | 'beside'
  | 'client'
  | 'cluster'
  | 'release'

/** One violation of the plugin API. */
export interface Finding {
  /** Which rule is broken. */
  readonly rule: ConformanceRule
  /** What was found, and what to do. */
  readonly message: string
}

/** A check that `pluginConformance` could not make. It does not count as a violation. */
export interface Skipped {
  /** Which one, such as `beside http` or `on three nodes`. */
  readonly check: string
  /** Why, such as a package that is not installed. */
  readonly reason: string
}

/** A call of the plugin that breaks one of the promises of all calls. It does not count as a violation. */
export interface ConformanceWarning {
  /**
   * Names the promise that the call breaks:
   * - `stall`: a blocked event loop only delays a call, and does not make it fail.
   * - `close`: `close()` lets earlier calls finish.
   * - `order`: a call keeps its place among its caller's other calls on the same keys.
   * - `full-store`: the call still works when the store has reached its memory quota.
   */
  readonly promise: 'stall' | 'close' | 'order' | 'full-store'
  /** What was found, and what to do. */
  readonly message: string
}

/** Collects findings, each only once. */
export class Findings {
  readonly all: Finding[] = []

  add(rule: ConformanceRule, message: string): void {
    if (this.all.some((finding) => finding.rule === rule && finding.message === message)) return
    this.all.push({ rule, message })
  }
}
