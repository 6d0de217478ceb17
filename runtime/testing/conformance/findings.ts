/**
 * The findings of `pluginConformance`: which rule of the plugin API is broken, and how, as text for the
 * plugin's author.
 */

/**
 * The rules for every plugin.
 *
 * `definition`: `definePlugin` accepts it. `options`: the schema compiles, describes every option, refuses unknown ones,
 * and accepts its own defaults. `verbs`: they begin with the plugin's name and have summaries. `routes`: they are complete,
 * and their schemas compile. `lifecycle`: setup, ready, drain and close end in time and do not fail. `window`: no tap
 * throws, returns a promise or is slow. `exercise`: the test's use of the plugin works. `left-behind`: no timers, handles,
 * listeners or globals remain after the close. `again`: the plugin can be opened again in the same process. `shared`: two
 * nodes in one process share no state. `slice-total`: `apply` and `change` have a result for every input. `slice-deterministic`: the
 * same commands give the same state and the same results. `slice-snapshot`: they also do so on a state from a snapshot.
 * `slice-stored-values`: a slice with `storedValues` reads no field of a value. `values`: every `get` gives the same value,
 * and `read` undoes the wrapping of `write`. `every-member`: a plugin that transforms values declares `everyMember`. `beside`:
 * every built-in plugin works beside it. `client`: what works in the node's process works through a client. `cluster`: three
 * nodes agree, also after a restart. `release`: while a release changes the settings, or is rolled back, no process reads another
 * value than was written, or gets less than its config says.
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
   * `stall`: a blocked event loop only delays a call. `close`: `close()` finishes it. `order`: its writes keep their place among
   * those of its caller. `full-store`: it works at the memory quota.
   */
  readonly promise: 'stall' | 'close' | 'order' | 'full-store'
  /** What was found, and what to do. */
  readonly message: string
}

/** Collects findings, each only once. */
export class Findings {
  readonly all: Finding[] = []

  add(rule: ConformanceRule, message: string): void {
    if (this.all.some((known) => known.rule === rule && known.message === message)) return
    this.all.push({ rule, message })
  }
}
